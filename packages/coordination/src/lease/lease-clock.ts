/**
 * Tracks the TTLs of all leases on the leader and proposes the revocation of expired ones (etcd: the lessor).
 *
 * Expiry times are not replicated, so a new leader gives every lease its full TTL again. The old leader confirmed each
 * renewal with a quorum, which means that the holder requested it before the new leader was elected. A lease therefore
 * never expires earlier than its holder expects.
 */
import type { CallOptions, Logger, ProposeOptions, RaftMetrics } from 'zlayer-consensus';
import { KEYS_PER_STEP } from '../core/check-request.ts';
import type { Request, Response } from '../core/requests.ts';
import type { LeaseState } from '../core/state.ts';
import { FailureLog } from '../retry-policy.ts';
import type { CoordinationStateMachine, LeaseTracker } from '../state-machine/coordination-state-machine.ts';
import type { Ports } from '../system/system-ports.ts';
import { SegmentedMap } from './segmented-map.ts';

/** The part of a `ConsensusNode` that leases need. */
export interface LeaseNode {
  metrics(): Pick<RaftMetrics, 'stopped' | 'state' | 'currentTerm'>;
  propose(request: Request, options: ProposeOptions): Promise<Response>;
  ensureLinearizable(options: CallOptions): Promise<unknown>;
}

export interface LeaseClockDeps extends Pick<Ports, 'clock' | 'timers'> {
  readonly node: LeaseNode;
  readonly state: CoordinationStateMachine;
  readonly logger: Pick<Logger, 'warn'>;
}

interface TrackedLease {
  readonly ttlMs: number;
  /** See `RevokeRequest`. */
  readonly period: number;
  /** The time of the grant or of the last renewal. */
  readonly startedAtMs: number;
  /** The term in which a revocation was proposed. It may commit at any time, unless a renewal through the log wins. */
  revokingTerm: number | null;
  /** The term of the revocation whose outcome is awaited. */
  proposedTerm: number | null;
}

/** The interval between expiry checks. A lease can outlive its TTL by this much. */
const CHECK_INTERVAL_MS = 500;
/**
 * The maximum number of revocations in flight. Proposing thousands at once would make the leader reject other writes.
 */
const REVOCATIONS_MAX = 256;

/** The number of leases whose expiry is checked in one turn of the event loop. */
const CHECKS_PER_STEP = 50_000;

/** The leases that have not been read from the state yet: those after this ID, or all. */
interface Unloaded {
  readonly after: bigint | undefined;
}

export class LeaseClock implements LeaseTracker {
  readonly #deps: LeaseClockDeps;
  readonly #failures: FailureLog;
  readonly #loadFailures: FailureLog;
  /** The term in which this node is the leader; otherwise `null`. */
  #term: number | null = null;
  /** When this node noticed that it leads. Every TTL restarts then, without a pass over all leases. */
  #leaderSinceMs = Number.NEGATIVE_INFINITY;
  /** All leases. Every node tracks them, but only the leader's expiry times are used. */
  readonly #leases = new SegmentedMap<bigint, TrackedLease>();
  #unloaded: Unloaded | null = null;
  /** The position of an expiry check that has not reached the last lease yet. */
  #unchecked: Iterator<readonly [bigint, TrackedLease], undefined> | null = null;
  #revocationsInFlight = 0;
  /** True if expired leases were skipped because too many revocations were in flight. */
  #isBehind = false;

  /** Starts the expiry checks, which run until the node stops. */
  constructor(deps: LeaseClockDeps) {
    this.#deps = deps;
    this.#failures = new FailureLog(deps.logger, 'revoking an expired lease');
    this.#loadFailures = new FailureLog(deps.logger, 'loading the leases');
    deps.state.trackLeases(this);
    this.#tick();
  }

  reset(): void {
    this.#leases.clear();
    this.#unloaded = { after: undefined };
    this.#loadMore(this.#unloaded);
  }

  change(lease: bigint, state: LeaseState | undefined): void {
    if (state === undefined) {
      this.#leases.delete(lease);
    } else if (state.period !== this.#leases.get(lease)?.period) {
      this.#restart(lease, state);
    }
  }

  /**
   * Restarts the TTL of leases without a log entry. Returns the leases that were still alive, or `null` if nothing was
   * renewed because that needs the log: this node was not the leader for the whole call, or it still awaits a
   * revocation that it proposed in an earlier term.
   */
  async renew(leases: readonly bigint[], options: CallOptions): Promise<readonly bigint[] | null> {
    const term = this.#leadingTerm();
    if (term === null) {
      return null;
    }
    await this.#deps.node.ensureLinearizable(options);
    if (this.#leadingTerm() !== term) {
      return null;
    }
    // Such a revocation may have waited in the queue of proposals, and be appended in this term. Only a new period
    // makes it fail.
    if (leases.some((lease) => (this.#leases.get(lease)?.proposedTerm ?? term) !== term)) {
      return null;
    }
    return leases.filter((lease) => {
      const tracked = this.#find(lease);
      if (tracked === undefined || tracked.revokingTerm === term) {
        return false;
      }
      this.#restart(lease, tracked);
      return true;
    });
  }

  /** Returns the remaining TTL in milliseconds, or `null` for an unknown lease. */
  leftMs(lease: bigint): number | null {
    // Restart the TTLs first if this node has become the leader since the last check.
    this.#leadingTerm();
    const tracked = this.#find(lease);
    return tracked === undefined ? null : Math.max(0, this.#expiresAtMs(tracked) - this.#deps.clock.nowMs());
  }

  /** Also finds a lease that has not been loaded yet. */
  #find(lease: bigint): TrackedLease | undefined {
    if (this.#unloaded !== null && !this.#leases.has(lease)) {
      this.change(lease, this.#deps.state.lease(lease));
    }
    return this.#leases.get(lease);
  }

  /** Loads the leases in steps. The TTL of each starts when it is loaded, which is never too early. */
  #loadMore(position: Unloaded): void {
    const { node, state, timers } = this.#deps;
    if (position !== this.#unloaded || node.metrics().stopped !== null) {
      return;
    }
    try {
      const leases = state.leases(position.after, KEYS_PER_STEP);
      for (const each of leases) {
        this.change(each.lease, each);
      }
      const next = leases.length < KEYS_PER_STEP ? null : { after: leases.at(-1)?.lease };
      this.#unloaded = next;
      this.#loadFailures.succeeded();
      if (next !== null) {
        timers.scheduleImmediate(() => this.#loadMore(next));
      }
    } catch (error) {
      this.#loadFailures.failed(error);
      timers.setTimer(CHECK_INTERVAL_MS, () => this.#loadMore(position));
    }
  }

  #restart(lease: bigint, { ttlMs, period }: Pick<TrackedLease, 'ttlMs' | 'period'>): void {
    const startedAtMs = this.#deps.clock.nowMs();
    this.#leases.set(lease, { ttlMs, period, startedAtMs, revokingTerm: null, proposedTerm: null });
  }

  #expiresAtMs({ startedAtMs, ttlMs }: TrackedLease): number {
    return Math.max(startedAtMs, this.#leaderSinceMs) + ttlMs;
  }

  #tick(): void {
    const { node, timers } = this.#deps;
    if (node.metrics().stopped !== null) {
      return;
    }
    timers.setTimer(CHECK_INTERVAL_MS, () => this.#tick());
    this.#revokeExpired();
  }

  #revokeExpired(): void {
    this.#isBehind = false;
    const term = this.#leadingTerm();
    if (term === null) {
      this.#unchecked = null;
      return;
    }
    const nowMs = this.#deps.clock.nowMs();
    this.#unchecked ??= this.#leases.entries();
    for (let count = 0; count < CHECKS_PER_STEP; count += 1) {
      if (this.#revocationsInFlight === REVOCATIONS_MAX) {
        this.#isBehind = true;
        return;
      }
      const { value } = this.#unchecked.next();
      if (value === undefined) {
        this.#unchecked = null;
        return;
      }
      const [lease, tracked] = value;
      if (this.#expiresAtMs(tracked) <= nowMs && tracked.proposedTerm !== term) {
        void this.#revoke(lease, tracked, term);
      }
    }
    this.#deps.timers.scheduleImmediate(() => this.#unchecked && this.#revokeExpired());
  }

  /** Returns the term if this node is the leader, and restarts all TTLs when that term is new. */
  #leadingTerm(): number | null {
    const { state, currentTerm } = this.#deps.node.metrics();
    const term = state === 'leader' ? currentTerm : null;
    if (term !== null && term !== this.#term) {
      this.#leaderSinceMs = this.#deps.clock.nowMs();
    }
    this.#term = term;
    return term;
  }

  async #revoke(lease: bigint, tracked: TrackedLease, term: number): Promise<void> {
    tracked.revokingTerm = term;
    tracked.proposedTerm = term;
    this.#revocationsInFlight += 1;
    try {
      // Never forward this: another leader has restarted the TTL.
      await this.#deps.node.propose({ type: 'revoke', lease, period: tracked.period }, { forward: false });
      this.#failures.succeeded();
    } catch (error) {
      // The next check proposes it again, if the lease still exists and this node is still the leader.
      this.#failures.failed(error);
      this.#isBehind = false;
    }
    if (tracked.proposedTerm === term) {
      tracked.proposedTerm = null;
    }
    this.#revocationsInFlight -= 1;
    if (this.#isBehind && this.#revocationsInFlight === 0) {
      this.#revokeExpired();
    }
  }
}
