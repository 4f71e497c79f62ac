/** What the program of a node does whose cluster looks after its members by itself. */
import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import { type AutopilotOptions, startAutopilot } from '../../../packages/consensus/src/cluster/autopilot.ts';
import { type JoinClient, joinCluster } from '../../../packages/consensus/src/cluster/join-cluster.ts';
import { callNode } from './call-node.ts';
import type { SimCluster } from './sim-cluster.ts';
import type { KvNode, SimNode } from './sim-node.ts';

export interface ManagedNode {
  readonly cluster: SimCluster;
  readonly node: SimNode;
  readonly kvNode: KvNode;
  readonly autopilot: AutopilotOptions;
}

/** Resolves when the node is a member, whoever made it one. */
export async function manageItself({ cluster, node, kvNode, autopilot }: ManagedNode): Promise<void> {
  startAutopilot(kvNode, autopilot);
  kvNode.raft.runtime.context.events.listen((event) => {
    if (event.type === 'members-managed') {
      cluster.trace.line(node.id, `promotes ${event.promoted} for ${event.replaced}: ${event.reason}`);
    }
  });
  await joinCluster(kvNode.raft.runtime, doorOf(cluster));
}

/** Whoever leads, as a client finds it. */
function doorOf(cluster: SimCluster): JoinClient {
  const atLeader = async <T>(call: (leader: KvNode) => Promise<T>): Promise<T> => {
    const leader = cluster.leader();
    const answer = leader === null ? null : await callNode(leader, call);
    if (answer?.isOk === true) {
      return answer.value;
    }
    throw new ConsensusError('UNREACHABLE', answer?.message ?? 'nobody leads');
  };
  return {
    status: () =>
      atLeader(async (leader) => ({ members: leader.allMemberIds().map((id) => ({ id, contactAgeMs: null })) })),
    addLearner: (id, address, options) => atLeader((leader) => leader.addLearner(id, address, options)),
    removeMember: (id) => atLeader((leader) => leader.removeMember(id)),
  };
}
