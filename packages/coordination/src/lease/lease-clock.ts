/**
 * Counts the time of all leases on the node that leads, and proposes the end of those whose time is over.
 *
 * What a leader has counted is lost with it: the next one gives each lease its full TTL again. A renewal that the old
 * leader answered for was asked for before the new one was elected, because a quorum still followed the old one then.
 * So no lease ends before its holder expects it.
 */
import type { CallOptions, ProposeOptions, RaftMetrics } from 'zlayer-consensus';
import type { Request, Response } from '../core/requests.ts';
import type { LeaseState } from '../core/state.ts';
import type { CoordinationStateMachine, LeaseTracker } from '../state-machine/coordination-state-machine.ts';
import type { Ports } from '../system/system-ports.ts';

/** The part of a `ConsensusNode` that leases need. */
export interface LeaseNode {
  metrics(): Pick<RaftMetrics, 'stopped' | 'state' | 'currentTerm'>;
  propose(request: Request, options: ProposeOptions): Promise<Response>;
  ensureLinearizable(options: CallOptions): Promise<unknown>;
}

export interface LeaseClockParts extends Pick<Ports, 'clock' | 'timers'> {
  readonly node: LeaseNode;
  readonly state: CoordinationStateMachine;
}

interface CountedLease {
  readonly ttlMs: number;
  /** See `RevokeRequest`. */
  readonly period: number;
  readonly endsMs: number;
  /** Its end was proposed, and may come at any time: only another period saves the lease. */
  isEnding: boolean;
  isProposed: boolean;
}

/** How often a leader looks for leases whose time is over: they end as much later. */
const LOOK_INTERVAL_MS = 500;
/** Under way at once; others follow when these are applied. All together would have the leader refuse everybody else. */
const ENDS_MAX = 256;

export class LeaseClock implements LeaseTracker {
  readonly #parts: LeaseClockParts;
  /** In which this node leads. */
  #term: number | null = null;
  /** All there are, on every node; but only a leader's times matter. */
  readonly #counted = new Map<bigint, CountedLease>();
  #endsUnderWay = 0;
  /** Some whose time is over were left for later. */
  #isBehind = false;

  /** Counts until the node stops. */
  constructor(parts: LeaseClockParts) {
    this.#parts = parts;
    parts.state.trackLeases(this);
    this.#look();
  }

  reset(leases: readonly LeaseState[]): void {
    this.#counted.clear();
    for (const state of leases) {
      this.#begin(state.lease, state);
    }
  }

  change(lease: bigint, state: LeaseState | undefined): void {
    if (state === undefined) {
      this.#counted.delete(lease);
    } else if (state.period !== this.#counted.get(lease)?.period) {
      this.#begin(lease, state);
    }
  }

  /**
   * Lets the time of leases begin anew, without an entry. Returns those that had not ended, or `null` if this node did
   * not lead all the time: then nobody may rely on what it counts.
   */
  async renew(leases: readonly bigint[], options: CallOptions): Promise<readonly bigint[] | null> {
    const term = this.#leadingTerm();
    if (term === null) {
      return null;
    }
    await this.#parts.node.ensureLinearizable(options);
    if (this.#leadingTerm() !== term) {
      return null;
    }
    return leases.filter((lease) => {
      const counted = this.#counted.get(lease);
      if (counted === undefined || counted.isEnding) {
        return false;
      }
      this.#begin(lease, counted);
      return true;
    });
  }

  /** How long the lease has until it ends, if nobody renews it; `null` if there is none. */
  leftMs(lease: bigint): number | null {
    // It may have begun to lead since the last look.
    this.#leadingTerm();
    const counted = this.#counted.get(lease);
    return counted === undefined ? null : Math.max(0, counted.endsMs - this.#parts.clock.nowMs());
  }

  #begin(lease: bigint, { ttlMs, period }: Pick<CountedLease, 'ttlMs' | 'period'>): void {
    const endsMs = this.#parts.clock.nowMs() + ttlMs;
    this.#counted.set(lease, { ttlMs, period, endsMs, isEnding: false, isProposed: false });
  }

  #look(): void {
    const { node, timers } = this.#parts;
    if (node.metrics().stopped !== null) {
      return;
    }
    timers.setTimer(LOOK_INTERVAL_MS, () => this.#look());
    this.#endThoseOver();
  }

  #endThoseOver(): void {
    this.#isBehind = false;
    if (this.#leadingTerm() === null) {
      return;
    }
    const nowMs = this.#parts.clock.nowMs();
    for (const [lease, counted] of this.#counted) {
      if (counted.endsMs <= nowMs && !counted.isProposed) {
        if (this.#endsUnderWay === ENDS_MAX) {
          this.#isBehind = true;
          return;
        }
        void this.#end(lease, counted);
      }
    }
  }

  /** A node that begins to lead begins to count. */
  #leadingTerm(): number | null {
    const { state, currentTerm } = this.#parts.node.metrics();
    const term = state === 'leader' ? currentTerm : null;
    if (term !== null && term !== this.#term) {
      for (const [lease, counted] of this.#counted) {
        this.#begin(lease, counted);
      }
    }
    this.#term = term;
    return term;
  }

  async #end(lease: bigint, counted: CountedLease): Promise<void> {
    counted.isEnding = true;
    counted.isProposed = true;
    this.#endsUnderWay += 1;
    try {
      // Never through another leader, who has counted from a later time on.
      await this.#parts.node.propose({ type: 'revoke', lease, period: counted.period }, { forward: false });
    } catch {
      // Proposed again with the next look, as long as the lease is there and this node leads.
      this.#isBehind = false;
    }
    counted.isProposed = false;
    this.#endsUnderWay -= 1;
    if (this.#isBehind && this.#endsUnderWay === 0) {
      this.#endThoseOver();
    }
  }
}
