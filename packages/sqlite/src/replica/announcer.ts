/**
 * Sends this node's announcements. An **announcement** is a log entry without a batch of page changes, which requests
 * or releases the node's turn to write (the write token, see write-token.ts). At most one is in flight.
 */
import { invariant } from '../sql/errors.ts';
import { needsParts } from './batch-entry.ts';
import { decodeEnvelope, type Envelope, encodeEnvelope } from './envelope.ts';
import type { WriteToken } from './write-token.ts';

type Token = Pick<WriteToken, 'ownId' | 'onAppend'>;

export interface AppendableLog {
  /** Appends an entry at least once, unless the node stops. */
  readonly append: (entry: Uint8Array) => void;
}

export class Announcer {
  readonly #token: Token;
  readonly #log: AppendableLog;
  /** The announcement in flight, or an entry that takes its place: see `onOwnBatchLost`. */
  #inFlight: Uint8Array | null = null;

  constructor(token: Token, log: AppendableLog) {
    this.#token = token;
    this.#log = log;
  }

  get isInFlight(): boolean {
    return this.#inFlight !== null;
  }

  /** True if the announcement in flight releases the token. */
  get isReleasing(): boolean {
    if (this.#inFlight === null) {
      return false;
    }
    const { wantsToken, batch } = decodeEnvelope(this.#inFlight);
    return !wantsToken && batch.byteLength === 0;
  }

  isPending(entry: Uint8Array): boolean {
    return entry === this.#inFlight;
  }

  /** Appends a request for the token or, without `wantsToken`, a release. */
  send({ wantsToken, wantsLease }: Required<Pick<Envelope, 'wantsToken' | 'wantsLease'>>): void {
    invariant(this.#inFlight === null, 'at most one announcement is in flight');
    this.#inFlight = encodeEnvelope({
      sender: this.#token.ownId,
      wantsToken,
      wantsLease,
      holdsLease: false,
      commitMs: this.#token.onAppend(),
      batch: new Uint8Array(0),
    });
    this.#log.append(this.#inFlight);
  }

  /**
   * Call when the log has accepted another node's batch while this node's `entry` is in flight. All nodes will reject
   * its batch, and treat the entry as a request for the token, so no separate announcement is needed.
   */
  onOwnBatchLost(entry: Uint8Array): void {
    if (this.#inFlight !== null) {
      return;
    }
    const { isHandover, batch } = decodeEnvelope(entry);
    // A handover names another node as its `sender`, and a batch in parts may never be sent completely.
    const servesAsRequest = !isHandover && !needsParts(batch);
    if (servesAsRequest) {
      this.#inFlight = entry;
    }
  }

  /** Call for the applied entries of all nodes that are announcements, or whose batch was rejected. */
  onApplied({ sender, isHandover }: Envelope): void {
    const isOwn = sender === this.#token.ownId && !isHandover;
    if (isOwn) {
      this.#inFlight = null;
    }
  }

  /** Call if the log will never contain `entry`. */
  onRefused(entry: Uint8Array): void {
    if (this.isPending(entry)) {
      this.#inFlight = null;
    }
  }

  /** Stops waiting for the announcement. Call it when entries are skipped by installing a copy. */
  reset(): void {
    this.#inFlight = null;
  }
}
