/** What a node looks like from outside, at one moment. */

import type { ConsensusError } from '../base/errors.ts';
import type { LogId, LogIndex, NodeId, Term } from '../core/ids.ts';
import type { ProgressState } from '../core/leader/progress.ts';
import type { StoredMembership } from '../core/membership/membership.ts';
import type { RoleName } from '../core/role/role.ts';

/** How far a peer is, as its leader knows. */
export interface ReplicationStatus {
  /** The last entry that the peer holds durably; 0 = none. */
  readonly matchIndex: LogIndex;
  readonly state: ProgressState;
  /** Milliseconds since the peer was last heard. */
  readonly contactAgeMs: number;
  readonly isReachable: boolean;
  /** The peer may have lost entries that it acknowledged, and has not received all of them again. */
  readonly isRecovering: boolean;
}

/** openraft's `RaftMetrics`, with what its users miss. */
export interface RaftMetrics {
  /** `null` while the node runs; why it does not, afterwards. */
  readonly stopped: ConsensusError | null;
  readonly id: NodeId;
  readonly clusterId: string | null;
  readonly instanceId: string;
  readonly currentTerm: Term;
  readonly votedFor: NodeId | null;
  /** True while this node may have lost entries that it acknowledged; see the health code `LOG_INCOMPLETE`. */
  readonly isRecovering: boolean;
  /** `shutdown` once the node stopped, whatever the reason. */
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
  /** Leader only: how long ago a quorum was last heard; 0 for the only voter. */
  readonly millisSinceQuorumAck: number | null;
  /** How far `timeMs` of the log is ahead of this node's wall clock, ms; negative if behind, 0 once stopped. */
  readonly clockSkewMs: number;
  /** Leader only: all other members. */
  readonly replication: ReadonlyMap<NodeId, ReplicationStatus> | null;
  /** Leader only: members that were told that they may be stopped, see `drain`. */
  readonly draining: readonly NodeId[];
  /** Proposals that wait for their outcome on this node. */
  readonly pendingProposals: number;
  /** Reads that wait for a confirmation. */
  readonly pendingReads: number;
  /** Bytes of requests that wait, or are not applied yet. */
  readonly uncommittedBytes: number;
  readonly logCacheBytes: number;
  /** On the fuller of the node's disks; `null` where that is not known, or not looked at (`minFreeDiskBytes: 0`). */
  readonly freeDiskBytes: number | null;
  /** What log and snapshots take on the disk, as it was within ten seconds; `null` as above, and at the start. */
  readonly usedDiskBytes: number | null;
}
