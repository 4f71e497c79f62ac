/**
 * This node's use of the write lease, which makes the writers of other nodes wait. It is unrelated to the leader's
 * lease for reads. `WriteToken` separately tracks who has the lease according to the log, where it may have expired.
 * docs/internals/sqlite.md has a diagram of the states.
 */
import type { LogIndex } from 'zlayer-consensus';
import type { Time } from '../system/pause.ts';
import { encodeEnvelope } from './envelope.ts';
import { RENEWAL_INTERVAL_MS } from './write-token.ts';

/**
 * - `taken`: an entry that only takes the lease, or that adds the pages of an import, has just been confirmed.
 * - `kept`: the lease came with a commit of this node, or from another node. It is not renewed, and may have expired.
 *   `sinceMs` is when this node appended that commit, or its request for the write token.
 * - `inUse`: a transaction runs under the lease, or awaits its outcome. The lease is renewed for at most `limitMs`.
 */
export type Lease =
  | { readonly type: 'none' | 'taken' }
  | { readonly type: 'kept'; readonly sinceMs: number }
  | { readonly type: 'inUse'; readonly sinceMs: number; readonly limitMs: number };

const NO_LEASE: Lease = { type: 'none' };

/**
 * A commit that keeps the lease for a transaction which has yet to arrive **offers** it to the other nodes: the consensus
 * thread releases the lease as soon as the log has any other new entry, even while the application is blocked.
 */
export interface LeaseOffer {
  readonly writerId: string;
  /** The index of the commit, if the log gets no other entry first. It also identifies the offer. */
  readonly index: LogIndex;
  /** One word of shared memory, which holds `index` until the offer is claimed. */
  readonly word: BigInt64Array;
}

/**
 * Returns true for only the first thread that calls it. The consensus thread claims an offer to release the lease, and
 * the writer to use it, so no transaction begins under a released lease.
 */
export function claim({ word, index }: LeaseOffer): boolean {
  return Atomics.compareExchange(word, 0, BigInt(index), 0n) === BigInt(index);
}

export interface LeaseRenewals {
  /**
   * Appends `renewal` to the log at intervals, even while this thread is blocked. It stops when `stopRenewing` is
   * called or `limitMs` has passed.
   */
  readonly startRenewing: (renewal: Uint8Array, limitMs: number) => void;
  readonly stopRenewing: () => void;
  /** Stops the renewals too. A release follows the entries that were appended before this call. */
  readonly offer: (offer: LeaseOffer) => void;
}

/** Holds the state of the lease, and has it renewed only in the state `inUse`. */
export class WriteLease {
  readonly #writerId: string;
  readonly #renewals: LeaseRenewals;
  readonly #clock: Time['clock'];
  #state: Lease = NO_LEASE;
  #word: BigInt64Array | null = null;
  #offer: LeaseOffer | null = null;

  constructor(writerId: string, renewals: LeaseRenewals, clock: Time['clock']) {
    this.#writerId = writerId;
    this.#renewals = renewals;
    this.#clock = clock;
  }

  get state(): Lease {
    return this.#state;
  }

  get isInUse(): boolean {
    return this.#state.type === 'inUse';
  }

  /** True from `offer` until `takeBack`, even if the lease has been released. */
  get isOffered(): boolean {
    return this.#offer !== null;
  }

  /** Call right after appending the commit that keeps the lease. */
  offer(index: LogIndex): void {
    this.#word ??= new BigInt64Array(new SharedArrayBuffer(BigInt64Array.BYTES_PER_ELEMENT));
    Atomics.store(this.#word, 0, BigInt(index));
    this.#offer = { writerId: this.#writerId, index, word: this.#word };
    this.#renewals.offer(this.#offer);
  }

  /** Withdraws the offer, if there is one. If the lease has been released, this ends it and returns false. */
  takeBack(): boolean {
    const isReleased = this.#offer !== null && !claim(this.#offer);
    this.#offer = null;
    if (isReleased) {
      this.end();
    }
    return !isReleased;
  }

  take(): void {
    this.#becomeUnused({ type: 'taken' });
  }

  keep(sinceMs: number): void {
    this.#becomeUnused({ type: 'kept', sinceMs });
  }

  /** Call when a transaction starts under the lease. The renewals continue until `end`, or for `limitMs`. */
  use(limitMs: number): void {
    const state = this.#state;
    const nowMs = this.#clock.nowMs();
    // Restarting the renewals for each of many short transactions would wake the consensus thread each time.
    const hasRecentlyStarted = state.type === 'inUse' && nowMs - state.sinceMs < RENEWAL_INTERVAL_MS;
    if (hasRecentlyStarted && state.limitMs === limitMs) {
      return;
    }
    this.#state = { type: 'inUse', sinceMs: nowMs, limitMs };
    const renewal = { sender: this.#writerId, wantsToken: true, holdsLease: true, batch: new Uint8Array(0) };
    this.#renewals.startRenewing(encodeEnvelope(renewal), limitMs);
  }

  /** Stops relying on the lease. This appends no entry, so the other nodes do not learn of it. */
  end(): void {
    this.#becomeUnused(NO_LEASE);
  }

  #becomeUnused(state: Lease): void {
    const isRenewed = this.isInUse && !this.isOffered;
    this.#state = state;
    if (isRenewed) {
      this.#renewals.stopRenewing();
    }
  }
}
