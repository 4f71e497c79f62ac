/** Parts of the metrics: openraft's `RaftDataMetrics` and `RaftServerMetrics`. */
import type { RaftMetrics } from '../telemetry/metrics.ts';

/** How far the data is. */
export type RaftDataMetrics = Pick<
  RaftMetrics,
  'lastLogIndex' | 'committed' | 'lastApplied' | 'snapshot' | 'purged' | 'millisSinceQuorumAck' | 'replication'
>;

/** The node's identity, and its leader. */
export type RaftServerMetrics = Pick<
  RaftMetrics,
  'id' | 'currentTerm' | 'votedFor' | 'state' | 'currentLeader' | 'membership'
>;

export function dataMetrics(metrics: RaftMetrics): RaftDataMetrics {
  const { lastLogIndex, committed, lastApplied, snapshot, purged, millisSinceQuorumAck, replication } = metrics;
  return { lastLogIndex, committed, lastApplied, snapshot, purged, millisSinceQuorumAck, replication };
}

export function serverMetrics(metrics: RaftMetrics): RaftServerMetrics {
  const { id, currentTerm, votedFor, state, currentLeader, membership } = metrics;
  return { id, currentTerm, votedFor, state, currentLeader, membership };
}
