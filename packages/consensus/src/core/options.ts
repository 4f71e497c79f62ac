/** What a core is made with. Nothing in here changes while it runs. */
import type { NodeId } from './ids.ts';

/** See `ConsensusConfig`, which has most of them. Times are in ms, sizes in bytes. */
export interface CoreOptions {
  readonly nodeId: NodeId;
  /** Identifies this node's store in the membership. */
  readonly instanceId: string;
  readonly electionTimeoutMinMs: number;
  readonly electionTimeoutMaxMs: number;
  readonly heartbeatIntervalMs: number;
  /** Ask for pre-votes before an election (thesis §9.6). */
  readonly preVote: boolean;
  /** A leader that hears from no quorum for an election timeout steps down (thesis §6.2). */
  readonly checkQuorum: boolean;
  /** Maximum entries per append. */
  readonly maxPayloadEntries: number;
  /** Maximum bytes per append; a larger entry is sent alone. */
  readonly maxPayloadBytes: number;
  /** Maximum unanswered appends per peer. */
  readonly maxInflightAppends: number;
  /** Maximum unanswered bytes per peer. */
  readonly maxInflightBytes: number;
  /** The least time between small appends to a peer that commits do not wait for; 0 = none. */
  readonly deferredAppendIntervalMs: number;
  /** Maximum bytes appended by this leader and not yet committed. */
  readonly maxUncommittedBytes: number;
  /** Entries before the snapshot that stay in the log, so that a slow follower needs no snapshot. */
  readonly maxInSnapshotLogToKeep: number;
  /** Maximum bytes of those entries; 0 = unlimited. */
  readonly snapshotLogBytesSinceLast: number;
  /** Maximum reads waiting for a round. */
  readonly maxPendingReads: number;
  readonly leaseReads: boolean;
  /** The fraction by which clocks may drift apart, e.g. 0.1; shortens a read lease. */
  readonly clockDriftBound: number;
  /** Initial values; the `switch` input changes them. */
  readonly enableTick: boolean;
  readonly enableHeartbeat: boolean;
  readonly enableElect: boolean;
  /** Uniform in [0, 1). The only randomness of the core. */
  readonly random: () => number;
}
