/**
 * The write token, which determines the node that writes next. Every node derives the same queue of writers from the
 * log, and the head of that queue holds the token:
 *
 * ```text
 *   a batch is accepted         its sender moves to the back if it wants the token again, and leaves otherwise
 *   a batch loses               its sender joins at the back, unless it is already queued
 *   an entry has no batch       its sender joins at the back, or leaves
 * ```
 *
 * The token only avoids wasted work; safety does not depend on it. If a node writes without the token, for example
 * after a restart, the log still accepts only one of two conflicting batches.
 */
import { nowMs } from '../system/pause.ts';
import { randomId } from '../system/random-id.ts';
import type { Envelope } from './envelope.ts';

/** The outcome of the batch in an entry; 'none' if the entry had no batch. */
export type BatchOutcome = 'accepted' | 'lost' | 'none';

export class WriteToken {
  /** Random ID of this process. */
  readonly ownId: string = randomId(8);
  readonly #tokenTimeoutMs: number;
  #waiting: readonly string[] = [];
  /** When the current holder received the token. */
  #sinceMs = 0;
  /** When the last batch of any node was accepted. */
  #writtenMs = 0;
  /** The hold time that the current holder requested, or 0. */
  #extendedMs = 0;

  /** `tokenTimeoutMs` is how long to wait for a holder that has not requested a hold time. */
  constructor(tokenTimeoutMs: number) {
    this.#tokenTimeoutMs = tokenTimeoutMs;
  }

  /** Call for every entry. `requestedMs` is the hold time of its batch, usually 0. */
  observe({ sender, wantsToken }: Omit<Envelope, 'batch'>, outcome: BatchOutcome, requestedMs: number = 0): void {
    // The value comes from another node, through a column that SQLite does not type-check.
    const extendedMs = Number.isFinite(requestedMs) ? Math.min(requestedMs, LIMIT_MAX_MS + COMMIT_MS) : 0;
    const others = this.#waiting.filter((name) => name !== sender);
    const [first] = this.#waiting;
    if (outcome === 'accepted' && extendedMs > 0) {
      this.#waiting = [sender, ...others];
    } else if (outcome === 'accepted') {
      this.#waiting = wantsToken ? [...others, sender] : others;
    } else if (outcome === 'none' && !wantsToken) {
      this.#waiting = others;
    } else if (!this.#waiting.includes(sender)) {
      this.#waiting = [...this.#waiting, sender];
    }
    if (outcome === 'accepted') {
      this.#writtenMs = nowMs();
    }
    // Batches of other nodes do not restart the timer, or a crashed holder would never time out.
    if ((outcome === 'accepted' && sender === first) || this.#waiting[0] !== first) {
      this.#sinceMs = nowMs();
      this.#extendedMs = extendedMs;
    }
  }

  /** Returns 0 if this node may write now. Otherwise returns how long to wait, unless an entry is applied sooner. */
  waitMs(): number {
    while (this.#waiting.length > 0 && !this.isHeld) {
      const limitMs = Math.max(this.#extendedMs, this.#tokenTimeoutMs);
      const waitMs = this.#sinceMs + limitMs - nowMs();
      if (waitMs > 0) {
        return waitMs;
      }
      // The holder has crashed, or failed to release the token.
      this.#waiting = this.#waiting.slice(1);
      this.#sinceMs = Math.max(this.#sinceMs + limitMs, this.#writtenMs);
      this.#extendedMs = 0;
    }
    return 0;
  }

  /** True if this node holds the token, so other nodes are waiting for it. */
  get isHeld(): boolean {
    return this.#waiting[0] === this.ownId;
  }

  /** True if this node holds the token with a hold time that it requested. */
  get isExtended(): boolean {
    return this.isHeld && this.#extendedMs > 0;
  }

  /** True if the log shows that this node wants the token. */
  get isQueued(): boolean {
    return this.#waiting.includes(this.ownId);
  }

  /** Clears the queue. Call it when entries are skipped by installing a copy. */
  reset(): void {
    this.#waiting = [];
  }
}

/** Allowance for replicating and committing one entry. */
export const COMMIT_MS = 500;
/** Upper bound on the duration of an open transaction, and on how long other nodes wait for it. */
export const LIMIT_MAX_MS = 3_600_000;
/** A conservative estimate of the replication throughput for large batches. */
const LARGE_BYTES_PER_MS = 512;
/** Upper bound on the hold time that a node requests after repeated losses. */
const SLOW_MAX_MS = 60_000;

/**
 * Estimates how long a node must hold the token for its next batch to succeed. A batch that executes or replicates for
 * longer than the token timeout would otherwise lose to other writers on every attempt. The first estimate is based on
 * the previous attempt, and it doubles with each further loss.
 */
export class HoldEstimator {
  readonly #tokenTimeoutMs: number;
  #runMs = 0;
  #requiredMs = 0;

  /** `tokenTimeoutMs` is the default hold time. If it is 0, nodes do not wait, and a loss never leads to a request. */
  constructor(tokenTimeoutMs: number) {
    this.#tokenTimeoutMs = tokenTimeoutMs;
  }

  /** The hold time to request before executing the batch, or 0 if the default is enough. */
  get holdMs(): number {
    return this.#requiredMs > 0 ? Math.ceil(COMMIT_MS + this.#requiredMs) : 0;
  }

  recordRun(runMs: number): void {
    this.#runMs = runMs;
  }

  /** Records that the batch is too large for one entry. */
  recordLarge(byteCount: number): void {
    this.#requiredMs = 2 * this.#runMs + byteCount / LARGE_BYTES_PER_MS;
  }

  /** Records that the batch lost, possibly because the token timed out while it was executing. */
  onLost(): void {
    const isSlow = this.#tokenTimeoutMs > 0 && this.#runMs > this.#tokenTimeoutMs / 2;
    const slowMs = Math.max(2 * this.#requiredMs, isSlow ? 2 * this.#runMs : 0);
    this.#requiredMs = Math.max(this.#requiredMs, Math.min(slowMs, SLOW_MAX_MS));
  }

  onConfirmed(): void {
    this.#requiredMs = 0;
  }
}
