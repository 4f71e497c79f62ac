/**
 * This node's use of the write lease, which makes the writers of other nodes wait. It is unrelated to the leader's
 * lease for reads. `WriteToken` separately tracks who has the lease according to the log, where it may have expired.
 * docs/internals/sqlite.md has a diagram of the states.
 */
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

export interface LeaseRenewals {
  /**
   * Appends `renewal` to the log at intervals, even while this thread is blocked. It stops when `stopRenewing` is
   * called or `limitMs` has passed.
   */
  readonly startRenewing: (renewal: Uint8Array, limitMs: number) => void;
  readonly stopRenewing: () => void;
}

/** Holds the state of the lease, and has it renewed only in the state `inUse`. */
export class WriteLease {
  readonly #writerId: string;
  readonly #renewals: LeaseRenewals;
  readonly #clock: Time['clock'];
  #state: Lease = NO_LEASE;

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
    const wasInUse = this.isInUse;
    this.#state = state;
    if (wasInUse) {
      this.#renewals.stopRenewing();
    }
  }
}
