/** What a node knows: the whole state of the core, changed only inside a step. */

import type { HardState } from './hard-state.ts';
import type { LogId, LogIndex, NodeId } from './ids.ts';
import type { DurableLog } from './log/durable-log.ts';
import type { LogIds } from './log/log-ids.ts';
import type { LogSizes } from './log/log-sizes.ts';
import type { StoredMembership } from './membership/membership.ts';
import type { MembershipState } from './membership/membership-state.ts';
import type { SnapshotMeta } from './message.ts';
import type { Role } from './role/role.ts';

/** What was found in the stores at start. */
export interface InitialState {
  readonly hardState: HardState;
  /** The log's term boundaries: the first LogId of each run of equal terms after `purged`. */
  readonly boundaries: readonly LogId[];
  readonly purged: LogId;
  readonly last: LogId;
  readonly committed: LogId;
  readonly applied: LogId;
  readonly snapshot: LogId;
  /** Of the applied state. */
  readonly membership: StoredMembership;
  /** Found in the log after the applied state, oldest first. */
  readonly logMemberships: readonly StoredMembership[];
  /** `timeMs` of the last entry. */
  readonly lastTimeMs: number;
}

/**
 * ```text
 *   purged <= snapshot <= applied <= commit <= last        durable <= last
 * ```
 * `commit` may be ahead of `durable`: the other voters hold what this disk does not yet.
 * While a snapshot is being installed it counts as applied.
 */
export interface CoreState {
  readonly nodeId: NodeId;
  /** The term never decreases (I2); within one, the vote is given once and not taken back (§5.2). */
  hardState: HardState;
  /** `leader` only with the votes of a quorum in this term (§5.2). */
  role: Role;
  /**
   * The leader of this term, once it was heard of; `null` when it is not heard any more. A leader follows itself (I8).
   */
  leaderId: NodeId | null;
  /** Whom the node followed last in this term, or itself: a term has no other leader. */
  termLeaderId: NodeId | null;
  /** Its last term is at most the current one (I7). */
  readonly log: LogIds;
  readonly sizes: LogSizes;
  readonly durable: DurableLog;
  /** At most the end of the log (I6); goes back when entries are replaced. */
  durableIndex: LogIndex;
  /** Never decreases (I3); at most the end of the log (I6). */
  commitIndex: LogIndex;
  /** Never decreases (I4); at most `commitIndex` (I5). */
  applied: LogId;
  /** The newest one; at most `applied`, and so is what was purged (I5). */
  snapshot: LogId;
  /** The snapshot that is being installed, until the write `seq` is done. */
  installing: { readonly meta: SnapshotMeta; readonly seq: number } | null;
  /** How much of the log is known to equal that of this term's leader: `commitIndex` goes no further on a follower. */
  verifiedIndex: LogIndex;
  /** Has the leader found where this log agrees with its own? Before that it sends nothing that can be committed. */
  isMatched: boolean;
  /** What the last append said is committed, however much of it is here; 0 before any. Nothing is decided by it. */
  leaderCommitIndex: LogIndex;
  /** `timeMs` of the last entry: entries never go back in time. */
  lastTimeMs: number;
  readonly membership: MembershipState;
  /** Until then this node promised to leaders that it helps nobody else to lead. */
  quietUntilMs: number;
  /** When the election timer was last reset, and what was drawn for it (§5.2). */
  electionResetMs: number;
  electionTimeoutMs: number;
  /** The write that makes this node's vote durable, while it is awaited. */
  ownVoteSeq: number | null;
  /** `initialize` waits for this write. */
  initializing: { readonly id: number; readonly seq: number } | null;
  /** A transfer this node started, also after it stepped down for it. */
  transfer: OutgoingTransfer | null;
  tickEnabled: boolean;
  heartbeatEnabled: boolean;
  electEnabled: boolean;
}

/** Leadership on its way to `to`. */
export interface OutgoingTransfer {
  /** `null` when the leader itself decided, because it is being removed. */
  readonly id: number | null;
  readonly to: NodeId;
  readonly deadlineMs: number;
  timeoutNowSent: boolean;
}
