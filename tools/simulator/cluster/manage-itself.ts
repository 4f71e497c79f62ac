import { UnreachableError } from '../../../packages/consensus/src/base/errors.ts';
import { type AutopilotOptions, startAutopilot } from '../../../packages/consensus/src/operations/autopilot.ts';
import { type JoinClient, joinCluster } from '../../../packages/consensus/src/start/join-cluster.ts';
import { callNode } from './call-node.ts';
import type { SimCluster } from './sim-cluster.ts';
import type { KvNode, SimNode } from './sim-node.ts';

export interface ManagedNode {
  readonly cluster: SimCluster;
  readonly node: SimNode;
  readonly kvNode: KvNode;
  readonly autopilot: AutopilotOptions;
}

/** Starts the autopilot and joins the cluster. Resolves once the node is a member. */
export async function manageItself({ cluster, node, kvNode, autopilot }: ManagedNode): Promise<void> {
  startAutopilot(kvNode, autopilot);
  kvNode.raft.runtime.env.events.listen((event) => {
    if (event.type === 'members-managed') {
      cluster.trace.line(node.id, `promotes ${event.promoted} for ${event.replaced}: ${event.reason}`);
    }
  });
  await joinCluster(kvNode.raft.runtime, leaderClient(cluster));
}

/** Returns a client that sends each call to the current leader. */
function leaderClient(cluster: SimCluster): JoinClient {
  const atLeader = async <T>(call: (leader: KvNode) => Promise<T>): Promise<T> => {
    const leader = cluster.leader();
    const result = leader === null ? null : await callNode(leader, call);
    if (result?.isOk === true) {
      return result.value;
    }
    throw new UnreachableError(null, result?.message ?? 'there is no leader');
  };
  return {
    status: () =>
      atLeader(async (leader) => ({ members: leader.allMemberIds().map((id) => ({ id, contactAgeMs: null })) })),
    addLearner: (id, address, options) => atLeader((leader) => leader.addLearner(id, address, options)),
    removeMember: (id) => atLeader((leader) => leader.removeMember(id)),
  };
}
