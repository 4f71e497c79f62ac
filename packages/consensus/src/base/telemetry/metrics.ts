/** The status of a node, as returned by `metrics()`. */

import type { LogId, LogIndex, NodeId, Term } from '../../core/ids.ts';
import type { ProgressState } from '../../core/leader/progress.ts';
import type { StoredMembership } from '../../core/membership/membership.ts';
import type { RoleName } from '../../core/role/role.ts';
import type { ConsensusError } from '../errors.ts';

/** The leader's view of one peer's replication progress. */
export interface ReplicationStatus {
  /** The last entry that the peer holds durably; 0 = none. */
  readonly matchIndex: LogIndex;
  readonly state: ProgressState;
  /** The time since the peer's last response, in ms. */
  readonly contactAgeMs: number;
  readonly isReachable: boolean;
  /** True if the peer may have lost entries that it acknowledged, and has not received all of them again. */
  readonly isRecovering: boolean;
}

/** The timers and effects of an application (`zlayer-consensus/app`), as of the last entry that the node has applied. */
export interface AppStatus {
  readonly pendingTimers: number;
  /** When the earliest timer is due, in ms since 1970 by the log's time; `null` if there is none. */
  readonly nextTimerMs: number | null;
  /** True if the command of the earliest timer has `graceMs`, so that the timer may wait past `nextTimerMs`. */
  readonly nextTimerHasGrace: boolean;
  /** One of the timers that the leader cannot fire, with the reason; `null` if none is known. */
  readonly failingTimer: { readonly key: string; readonly command: string; readonly error: string } | null;
  /**
   * When the next attempt of an effect is due, in ms since 1970 by the log's time; `null` if no effect that can run
   * is pending or failing.
   */
  readonly nextEffectMs: number | null;
  /** When the leader next looks for expired idempotency keys, in ms since 1970 by the log's time; `null` without keys. */
  readonly nextKeyExpiryMs: number | null;
  /** `null` unless this is a restored copy that runs no timers and no effects. `effects.resume` ends a `releasable` hold. */
  readonly hold: 'releasable' | 'permanent' | null;
  /**
   * Every effect that is defined or has been emitted, sorted by name. They are followed by `command:NAME` for each command
   * that has dead letters, because it has failed for a timer, or as `onResult` or `onDead`.
   */
  readonly effects: readonly EffectStatus[];
}

/** The number of effects with one name, by stage. */
export interface EffectStatus {
  readonly name: string;
  /** The effects that are waiting or running, and have not failed yet. */
  readonly pending: number;
  /** The effects that have failed at least once, and will be retried. */
  readonly failing: number;
  /** The effects that are no longer retried (dead letters), and wait for an operator. */
  readonly dead: number;
}

/** The number of effects in one queue of an effect that has `queueOf`, by stage. */
export interface EffectQueueStatus extends Omit<EffectStatus, 'name'> {
  /** The name of the effect. */
  readonly effect: string;
  /** The first 200 characters of what `queueOf` has returned, or `(none)` if it has failed. */
  readonly queue: string;
}

/** The status of a node at one moment: openraft's `RaftMetrics`, with additional fields. */
export interface RaftMetrics {
  /** The reason why the node stopped, or `null` while it runs. */
  readonly stopped: ConsensusError | null;
  readonly id: NodeId;
  readonly clusterId: string | null;
  readonly instanceId: string;
  readonly currentTerm: Term;
  readonly votedFor: NodeId | null;
  /** True while this node may have lost entries that it acknowledged; see the health code `LOG_INCOMPLETE`. */
  readonly isRecovering: boolean;
  /** The node's role, or `shutdown` once it has stopped for any reason. */
  readonly state: RoleName | 'shutdown';
  readonly currentLeader: NodeId | null;
  readonly lastLogIndex: LogIndex;
  readonly durableIndex: LogIndex;
  readonly committed: LogId;
  readonly lastApplied: LogId;
  readonly snapshot: LogId;
  readonly purged: LogId;
  readonly membership: StoredMembership;
  readonly committedMembership: StoredMembership;
  /** Leader only: the time since a quorum last responded, in ms; 0 for a sole voter. */
  readonly millisSinceQuorumAck: number | null;
  /** How far `timeMs` of the log is ahead of this node's wall clock, in ms; negative if behind, 0 once stopped. */
  readonly clockSkewMs: number;
  /** Leader only: the replication progress of each other member. */
  readonly replication: ReadonlyMap<NodeId, ReplicationStatus> | null;
  /** Leader only: the members whose drain has been approved; see `drain`. */
  readonly draining: readonly NodeId[];
  /** The number of proposals on this node that are waiting for their outcome. */
  readonly pendingProposals: number;
  /** The number of reads that are waiting for a quorum's confirmation, or for entries to be applied. */
  readonly pendingReads: number;
  /** The size of the requests that are queued or not yet applied. */
  readonly uncommittedBytes: number;
  readonly logCacheBytes: number;
  /** The free space on the fullest of the node's disks; `null` if unknown, or if `minFreeDiskBytes` is 0. */
  readonly freeDiskBytes: number | null;
  /**
   * The size of log, snapshots and a state in LMDB on disk, up to ten seconds old; `null` if unknown, if
   * `minFreeDiskBytes` is 0, and right after startup.
   */
  readonly usedDiskBytes: number | null;
  /** The timers and effects; `null` unless the node runs an application of `zlayer-consensus/app`. */
  readonly app: AppStatus | null;
}
