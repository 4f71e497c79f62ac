/** What only a leader remembers. All of it is lost with the leadership. */
import type { LogIndex, NodeId, Term } from '../ids.ts';
import type { MembershipChange } from '../membership/change.ts';
import type { Progress } from './progress.ts';
import type { ReadQueue } from './read-queue.ts';
import type { Rounds } from './rounds.ts';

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
