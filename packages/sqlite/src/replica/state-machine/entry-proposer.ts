/**
 * Proposes the entries of a `TransactionQueue` to the node, and retries for as long as the queue waits for them. A batch
 * that is too large for one entry is proposed in parts (file/batch/large-batch.ts).
 */
import { BusyError, type ConsensusError, PeerRefusedError } from 'zlayer-consensus';
import type { Timers } from 'zlayer-consensus/ports';
import { releaseBuffer, sleep } from 'zlayer-consensus/toolkit';
import { explainShortage } from '../../sql/descriptor-shortage.ts';
import { isClusterError } from '../../sql/errors.ts';
import { needsParts } from '../batch-entry.ts';
import { decodeEnvelope, encodeEnvelope } from '../envelope.ts';
import type { ApplyOutcome } from '../replica.ts';
import type { TransactionQueue } from '../transaction-queue.ts';
import type { HealthReporter } from './file-health.ts';
import type { StoredDatabase } from './stored-database.ts';

/** The part of a `ConsensusNode` that transactions need. */
export interface Proposer extends HealthReporter {
  /** Aborts when the node stops. Without this signal, calls fail with `STOPPED` even after a fatal error. */
  readonly signal?: AbortSignal | undefined;
  propose(entry: Uint8Array): Promise<ApplyOutcome>;
  /**
   * Starts renewing the write lease (see `LeaseRenewer.start`), or stops if `renewal` is null. Without this method, the
   * write lease is not renewed.
   */
  renewLease?(renewal: Uint8Array | null, limitMs: number): void;
}

/** Maximum number of parts of a large batch in flight. */
const PARTS_MAX = 4;
/** Delay before an entry is proposed again. */
const RETRY_MS = 20;

export class EntryProposer {
  readonly #queue: TransactionQueue;
  readonly #database: Pick<StoredDatabase, 'file' | 'replica'>;
  readonly #timers: Timers;
  #node: Proposer | null = null;

  constructor(queue: TransactionQueue, database: Pick<StoredDatabase, 'file' | 'replica'>, timers: Timers) {
    this.#queue = queue;
    this.#database = database;
    this.#timers = timers;
  }

  /** Null until `connect` is called. */
  get node(): Proposer | null {
    return this.#node;
  }

  connect(node: Proposer): void {
    this.#node = node;
  }

  /** Resolves once the queue no longer waits for `entry`, or once its parts have failed. */
  async propose(entry: Uint8Array): Promise<void> {
    const isLarge = needsParts(decodeEnvelope(entry).batch);
    const finalEntry = isLarge ? await this.#proposeParts(entry) : entry;
    if (finalEntry !== null) {
      await this.#proposeWithRetries(entry, finalEntry, 'final');
    }
  }

  /**
   * Splits a batch that is too large for one entry into parts, and proposes each part. Once all are in the log,
   * resolves with the final entry, which applies them and which the caller must propose. Resolves with null if the
   * batch has failed.
   */
  async #proposeParts(entry: Uint8Array): Promise<Uint8Array | null> {
    const envelope = decodeEnvelope(entry);
    const inFlight: Promise<void>[] = [];
    // Each entry is held back until the next one shows that it is a part. The one that remains is the final entry.
    let heldBack: Uint8Array | null = null;
    try {
      for (const batch of this.#database.replica?.split(envelope.batch) ?? []) {
        if (heldBack !== null) {
          const part = heldBack;
          const proposed = this.#proposeWithRetries(entry, part, 'part').then(() => releaseBuffer(part));
          // `proposed` is awaited later, through `inFlight`. An earlier failure must not be an unhandled rejection.
          proposed.catch(() => undefined);
          inFlight.push(proposed);
        }
        heldBack = encodeEnvelope({ ...envelope, batch });
        releaseBuffer(batch);
        if (inFlight.length === PARTS_MAX) {
          await inFlight.shift();
        }
        if (!this.#queue.isPending(entry)) {
          return null;
        }
      }
      await Promise.all(inFlight);
      return heldBack;
    } catch (error) {
      const reason = explainShortage(error);
      // This code may still be running inside the queue's call of `EntryLog.append`. Let that call return first.
      await new Promise<void>((resolve) => this.#timers.scheduleImmediate(resolve));
      if (this.#database.file?.isUsable) {
        this.#queue.reject(entry, reason);
      } else if (this.#queue.isPending(entry)) {
        this.#queue.requestEntry();
      }
      return null;
    }
  }

  /**
   * Proposes `proposal`, which is either the queue's `entry` itself or one of the entries into which `entry` was split.
   * Repeats until the queue no longer waits for `entry`, or in the case of a part, until a proposal succeeds. Retrying
   * after an unknown outcome is safe, because a duplicate entry has no effect.
   */
  async #proposeWithRetries(entry: Uint8Array, proposal: Uint8Array, kind: 'part' | 'final'): Promise<void> {
    let mayBeInLog = false;
    while (this.#queue.isPending(entry)) {
      try {
        await this.#node?.propose(proposal);
        if (kind === 'part' || !this.#queue.isPending(entry)) {
          return;
        }
      } catch (error) {
        if (!isClusterError(error)) {
          throw error;
        }
        // A proposal fails with `QUORUM_NOT_ENOUGH` if the voters' clocks disagree and neither side has a majority.
        // That lasts until an operator acts, so pass the reason on to the transactions that time out.
        this.#queue.obstacle = error.code === 'QUORUM_NOT_ENOUGH' ? error.message : null;
        if (error.retry === 'unsafe') {
          mayBeInLog = true;
        } else if (!mayBeInLog && isRefusal(error)) {
          this.#queue.reject(entry, error);
        }
      }
      await sleep(this.#timers, RETRY_MS);
    }
  }
}

/** True for the errors that are reported to the caller immediately instead of being retried. */
function isRefusal(error: ConsensusError): boolean {
  const isBeingDeleted = error instanceof BusyError && error.limit === 'deletion';
  const isSuperseded = error instanceof PeerRefusedError && error.reason === 'superseded';
  return isBeingDeleted || isSuperseded || error.code === 'PAYLOAD_TOO_LARGE' || error.code === 'NO_SPACE';
}
