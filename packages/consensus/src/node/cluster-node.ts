/** The types that all packages share for a running node. See docs/reference/conventions.md. */
import type { RaftMetrics } from '../base/telemetry/metrics.ts';
import type { ConsensusNode } from './consensus-node.ts';

/**
 * The properties and methods of a node that report on its cluster or change the membership. A database, a coordination
 * service, an etcd member and a host of groups each have a `node` property of this type. A `ConsensusNode` implements
 * it too. The type gives no access to the replicated state.
 */
export interface ClusterNode<Metrics extends RaftMetrics = RaftMetrics>
  extends Pick<
    ConsensusNode<unknown, unknown>,
    | 'nodeId'
    | 'address'
    | 'signal'
    | 'health'
    | 'events'
    | 'isLeader'
    | 'leaderId'
    | 'voterIds'
    | 'learnerIds'
    | 'addLearner'
    | 'addVoter'
    | 'changeMembership'
    | 'removeMember'
    | 'transferLeadership'
    | 'acceptLogLoss'
    | 'acceptClockJump'
    | 'replaceState'
    | 'canStop'
    | 'drain'
  > {
  /** Returns the node's current role, term, log positions and membership. See `ConsensusNode.metrics`. */
  metrics(): Metrics;
}

/**
 * Returns `node` as a `ConsensusNode`, for a function that needs its internals.
 * @throws TypeError for the node of a database, which is a proxy for a node that may run on another thread
 */
export function localNode(caller: string, node: ClusterNode): ConsensusNode<unknown, unknown> {
  if (!('raft' in node)) {
    const advice = 'the node of a database serves its own metrics at /raft/metrics, and its probes beside them';
    throw new TypeError(`${caller} needs a ConsensusNode, not a proxy; ${advice}`);
  }
  // Safe: only a `ConsensusNode` has `raft`.
  return node as ConsensusNode<unknown, unknown>;
}
