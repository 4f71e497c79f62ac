/** What only a leader remembers. All of it is lost with the leadership. */
import type { LogIndex, NodeId, Term } from '../ids.ts';
import type { MembershipChange } from '../membership/membership.ts';
import type { Progress } from './progress.ts';

/** A change that waits for this leader's first commit. */
export interface QueuedChange {
  readonly id: number;
  readonly change: MembershipChange;
  readonly retain: boolean;
  readonly needsMajority?: boolean;
}

/** A wall clock is stored as its offset from this node's monotonic clock. */
export interface LogTime {
  /** The clock that the log follows: the median of the voters' clocks, without a jump forward that is held back. */
  aheadMs: number;
  /** How far the median has jumped away from the cluster clock; negative if backwards, 0 if no jump is held back. */
  heldJumpMs: number;
  /** How many voters' clocks the median was last taken from. */
  clockCount: number;
  /** The log's time, which never decreases, as of the monotonic time `atMs`. */
  timeMs: number;
  atMs: number;
}

export interface Leader {
  /** Equals the current term (I8). */
  readonly term: Term;
  /** The blank entry that this leader appended first; committing it commits all before it (§8). */
  readonly blankIndex: LogIndex;
  /** Has every other member of the effective membership, and removed ones until they are dropped. */
  readonly progress: Map<NodeId, Progress>;
  /** Numbered from 1 in each leadership. */
  readonly rounds: Rounds;
  /** Holds at most `maxPendingReads`, with at most one round open. */
  readonly reads: ReadQueue;
  /** Greater than every epoch in `progress`; starts at 1. */
  nextEpoch: number;
  readonly time: LogTime;
  /** The voters already reported as far from the median, until their clocks come back. */
  readonly wrongClocks: Set<NodeId>;
  /** At most one heartbeat interval ahead. */
  nextHeartbeatMs: number;
  /** When the first entries that are held back from a spare peer are due; `Infinity` if there are none. */
  deferredUntilMs: number;
  /** Up to where the log is purged once those entries are sent. */
  postponedPurgeIndex: LogIndex | null;
  /** Set whenever the commit index may be able to advance; cleared when that is checked. */
  isCommitDirty: boolean;
  /** A peer may not know the commit index. Cleared when notices are sent. */
  isNoticeDue: boolean;
  /** The one change in progress, until its last entry commits; `id` is `null` if it was inherited. */
  change: { readonly id: number | null } | null;
  /** At most 16, and added to only before the blank entry is committed. */
  readonly queuedChanges: QueuedChange[];
  /** A take-over request was sent in this term, so no lease is safe. Never reset. */
  isLeaseRevoked: boolean;
}

/** When the latest heartbeat rounds were sent: an answer to a round proves leadership at that time. */

const KEPT = 64;

export class Rounds {
  #current = 0;
  readonly #sentMs: number[] = new Array<number>(KEPT).fill(Number.NEGATIVE_INFINITY);

  get current(): number {
    return this.#current;
  }

  start(nowMs: number): number {
    this.#current += 1;
    this.#sentMs[this.#current % KEPT] = nowMs;
    return this.#current;
  }

  /** `-Infinity` for a round too old to be remembered, or never started. */
  sentMs(round: number): number {
    if (round <= this.#current - KEPT || round < 1 || round > this.#current) {
      return Number.NEGATIVE_INFINITY;
    }
    return this.#sentMs[round % KEPT] ?? Number.NEGATIVE_INFINITY;
  }
}

/** Reads that wait for a heartbeat round: all that arrive while one is under way share the next one (thesis §6.4). */

/** Reads whose round is under way. */
export interface OpenReads {
  readonly ids: readonly number[];
  readonly round: number;
  readonly readIndex: LogIndex;
  readonly deadlineMs: number;
}

export class ReadQueue {
  /**
   * The peers that first formed a quorum after the last full round. Reads ask only them, or everybody if `null`. This
   * affects only speed: a read always needs a quorum of the effective membership.
   */
  witnesses: readonly NodeId[] | null = null;
  /** When to ask everybody, if the witnesses have not answered the current round. */
  askAllMs: number = Number.POSITIVE_INFINITY;
  #waiting: number[] = [];
  #open: OpenReads | null = null;

  get size(): number {
    return this.#waiting.length + (this.#open?.ids.length ?? 0);
  }

  get open(): OpenReads | null {
    return this.#open;
  }

  get hasWaiting(): boolean {
    return this.#waiting.length > 0;
  }

  add(id: number): void {
    this.#waiting.push(id);
  }

  /** Binds all waiting reads to a round that starts now. */
  bind(round: number, readIndex: LogIndex, deadlineMs: number): void {
    this.#open = { ids: this.#waiting, round, readIndex, deadlineMs };
    this.#waiting = [];
  }

  /** The round is decided, one way or the other. */
  closeRound(): readonly number[] {
    const ids = this.#open?.ids ?? [];
    this.#open = null;
    this.askAllMs = Number.POSITIVE_INFINITY;
    return ids;
  }

  /** All reads, e.g. because leadership is lost. */
  drain(): readonly number[] {
    const ids = [...this.closeRound(), ...this.#waiting];
    this.#waiting = [];
    return ids;
  }
}
