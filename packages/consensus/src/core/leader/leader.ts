/** The volatile state of a leader (figure 2). It is discarded when the leader steps down. */

import type { LogIndex, NodeId, Term } from '../ids.ts';
import type { Membership, MembershipChange } from '../membership/membership.ts';
import type { ClockSplit } from '../rejection.ts';
import type { Progress } from './progress.ts';

/** A membership change that waits until the leader has committed its blank entry. */
export interface QueuedChange {
  readonly id: number;
  readonly change: MembershipChange;
  readonly retain: boolean;
  readonly needsMajority?: boolean;
}

/**
 * The leader's state for entry timestamps (see `log-time.ts`). Clocks are stored as offsets from the monotonic clock.
 */
export interface LogTime {
  /** The clock that timestamps follow: the median of the voters' clocks, excluding a forward jump that is held back. */
  aheadMs: number;
  /** How far the median has jumped away from the cluster clock; negative if backwards, 0 if no jump is held back. */
  heldJumpMs: number;
  /** While this is set, the leader appends no request. It then has no cluster clock, and so holds back no jump. */
  split: ClockSplit | null;
  /** The number of clocks from which the median was last computed. */
  clockCount: number;
  /** The log time, which never decreases, as of the monotonic time `atMs`. */
  timeMs: number;
  atMs: number;
}

export interface Leader {
  /** Equals the current term (I8). */
  readonly term: Term;
  /** The index of this leader's blank entry. Committing it commits all earlier entries (§5.4.2, §8). */
  readonly blankIndex: LogIndex;
  /** One item for every other member of the effective membership, and for removed members until they are dropped. */
  readonly progress: Map<NodeId, Progress>;
  /** The heartbeat rounds, numbered from 1 in each term. */
  readonly rounds: Rounds;
  /** The pending ReadIndex requests: at most `maxPendingReads`, with at most one round in flight. */
  readonly reads: ReadQueue;
  /** Greater than every epoch in `progress`; starts at 1. */
  nextEpoch: number;
  readonly time: LogTime;
  /** The voters that were reported as `clock-wrong` and whose clocks have not yet returned to the median. */
  readonly wrongClocks: Set<NodeId>;
  /** When the next heartbeat round is due; at most one heartbeat interval ahead. */
  nextHeartbeatMs: number;
  /** When the earliest deferred append is due; `Infinity` if no append is deferred. */
  deferredUntilMs: number;
  /** The index up to which the log is purged once the deferred entries have been sent. */
  postponedPurgeIndex: LogIndex | null;
  /** True if the commit index may be able to advance. Cleared by `commitAcknowledged`. */
  isCommitDirty: boolean;
  /** True if a peer may not have received the latest commit index. Cleared by `sendCommitNotices`. */
  isNoticeDue: boolean;
  /**
   * The membership change in progress, until its last entry commits. `id` is `null` if an earlier leader started it.
   */
  change: { readonly id: number | null } | null;
  /** Changes requested before the blank entry was committed; at most `MAX_QUEUED_CHANGES`. */
  readonly queuedChanges: QueuedChange[];
  /** A change of the voters that is not appended until they respond to heartbeat round `round`; see `confirmChange`. */
  unconfirmedChange: {
    readonly id: number;
    readonly membership: Membership;
    readonly round: number;
    readonly deadlineMs: number;
  } | null;
  /**
   * True once TimeoutNow was sent in this term. The target may then win at any time, so no lease is safe. Never reset.
   */
  isLeaseRevoked: boolean;
}

const RETAINED_ROUNDS = 64;

/** The send times of recent heartbeat rounds. A quorum of responses to a round proves leadership at its send time. */
export class Rounds {
  #current = 0;
  readonly #sentMs: number[] = new Array<number>(RETAINED_ROUNDS).fill(Number.NEGATIVE_INFINITY);

  get current(): number {
    return this.#current;
  }

  start(nowMs: number): number {
    this.#current += 1;
    this.#sentMs[this.#current % RETAINED_ROUNDS] = nowMs;
    return this.#current;
  }

  /** Returns when `round` was sent; `-Infinity` if it has not started or is too old to be retained. */
  sentMs(round: number): number {
    const hasStarted = round >= 1 && round <= this.#current;
    const isTooOld = round <= this.#current - RETAINED_ROUNDS;
    if (!hasStarted || isTooOld) {
      return Number.NEGATIVE_INFINITY;
    }
    return this.#sentMs[round % RETAINED_ROUNDS] ?? Number.NEGATIVE_INFINITY;
  }
}

/** The reads whose heartbeat round is in flight. */
export interface OpenReads {
  readonly ids: readonly number[];
  readonly round: number;
  readonly readIndex: LogIndex;
  readonly deadlineMs: number;
}

/** Pending ReadIndex requests. All reads that arrive during one heartbeat round share the next round (thesis §6.4). */
export class ReadQueue {
  /**
   * The peers that first formed a quorum after the last full round. Read rounds go only to these peers, or to all peers
   * if `null`. This affects only speed: a read always needs a quorum of the effective membership.
   */
  preferredPeers: readonly NodeId[] | null = null;
  /** When to send a heartbeat to all peers, if the preferred peers have not acknowledged the current round. */
  broadcastAtMs: number = Number.POSITIVE_INFINITY;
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

  /** Ends the round in flight, whether it succeeded or timed out, and returns the IDs of its reads. */
  closeRound(): readonly number[] {
    const ids = this.#open?.ids ?? [];
    this.#open = null;
    this.broadcastAtMs = Number.POSITIVE_INFINITY;
    return ids;
  }

  /** Removes all reads and returns their IDs. */
  drain(): readonly number[] {
    const ids = [...this.closeRound(), ...this.#waiting];
    this.#waiting = [];
    return ids;
  }
}
