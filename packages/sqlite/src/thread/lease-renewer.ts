/**
 * Renews this node's write lease (see replica/write-token.ts). It runs on the consensus thread, so the lease survives a
 * statement that blocks the application's thread, and ends soon after the process does.
 */
import { ConsensusError, type ConsensusNode, type Logger, type NodeId } from 'zlayer-consensus';
import { decodeEnvelope, encodeEnvelope } from '../replica/envelope.ts';
import { RENEWAL_INTERVAL_MS } from '../replica/write-token.ts';
import { after, nowMs } from '../system/pause.ts';

/** A transaction that holds the lease for this long is logged, and shown by `health`. */
const LONG_HOLD_MS = 2000;
/** Bounds the number of renewals in flight, and how long a release can delay shutdown. */
const PROPOSE_TIMEOUT_MS = 1000;

/** A warning that a transaction of this node has blocked the writes of all nodes for two seconds or more. */
export interface LongLeaseWarning {
  readonly code: 'LONG_WRITE_LEASE';
  readonly message: string;
}

interface Hold {
  readonly renewal: Uint8Array;
  readonly sinceMs: number;
  readonly limitMs: number;
  isLogged: boolean;
}

type Proposer = Pick<ConsensusNode<Uint8Array, unknown>, 'propose'>;

export class LeaseRenewer {
  readonly #node: Proposer;
  readonly #nodeId: NodeId;
  readonly #logger: Logger;
  #hold: Hold | null = null;
  #cancelTimer: (() => void) | null = null;

  constructor(node: Proposer, nodeId: NodeId, logger: Logger) {
    this.#node = node;
    this.#nodeId = nodeId;
    this.#logger = logger;
  }

  /** How long the current transaction has held the lease, or 0. */
  get heldMs(): number {
    return this.#hold === null ? 0 : Math.round(nowMs() - this.#hold.sinceMs);
  }

  get warning(): LongLeaseWarning | null {
    if (this.heldMs < LONG_HOLD_MS) {
      return null;
    }
    const message =
      `a transaction of node ${this.#nodeId} has held the write lease for ${this.heldMs} ms of at most ` +
      `${this.#hold?.limitMs} ms, and the writes of all nodes wait for it`;
    return { code: 'LONG_WRITE_LEASE', message };
  }

  /** Proposes the entry `renewal` at intervals, until `stop` or for `limitMs`. A short transaction needs none. */
  start(renewal: Uint8Array, limitMs: number): void {
    this.stop();
    this.#hold = { renewal, sinceMs: nowMs(), limitMs, isLogged: false };
    this.#schedule(this.#hold);
  }

  stop(): void {
    if (this.#hold?.isLogged) {
      const fields = { nodeId: this.#nodeId, heldMs: this.heldMs };
      this.#logger.info(fields, `node ${this.#nodeId} no longer holds the write lease, after ${this.heldMs} ms`);
    }
    this.#cancelTimer?.();
    this.#hold = null;
  }

  /** Releases the lease before a shutdown, so that the other nodes need not wait for it to expire. */
  async release(): Promise<void> {
    const hold = this.#hold;
    this.stop();
    if (hold !== null) {
      await this.#propose(encodeEnvelope({ ...decodeEnvelope(hold.renewal), wantsToken: false, holdsLease: false }));
    }
  }

  #schedule(hold: Hold): void {
    this.#cancelTimer = after(RENEWAL_INTERVAL_MS, () => {
      if (this.heldMs >= hold.limitMs) {
        this.stop();
        return;
      }
      const { warning } = this;
      if (warning !== null && !hold.isLogged) {
        hold.isLogged = true;
        this.#logger.warn({ nodeId: this.#nodeId, heldMs: this.heldMs }, warning.message);
      }
      // Not awaited: a proposal resolves only once the application's thread has applied it.
      void this.#propose(hold.renewal);
      this.#schedule(hold);
    });
  }

  /** A failure is expected while there is no leader or the application is blocked. At worst, the lease expires. */
  async #propose(entry: Uint8Array): Promise<void> {
    try {
      await this.#node.propose(entry, { timeoutMs: PROPOSE_TIMEOUT_MS });
    } catch (error) {
      const level = ConsensusError.is(error) ? 'debug' : 'error';
      this.#logger[level]({ nodeId: this.#nodeId }, `an entry for the write lease was not confirmed: ${error}`);
    }
  }
}
