/**
 * Members as users write them, with the store that each node has: a member without one could lose its disk, come back
 * empty, and count as if it still held what it had acknowledged.
 */

import type { CallBudget } from '../base/call-options.ts';
import { isNodeId, type NodeId } from '../core/ids.ts';
import type { MembershipChange } from '../core/membership/change.ts';
import type { BasicNode } from '../core/membership/membership.ts';
import { refusalError } from '../engine/rejection-error.ts';
import type { Runtime } from '../engine/runtime.ts';
import { checkAdmission } from './admission-check.ts';
import { addressProblem, basicNode, type NodeInfo } from './node-info.ts';

/**
 * The change as the leader plans it. Nothing is written meanwhile.
 * @throws NotLeaderError, before anybody is asked
 * @throws MembershipError, UnreachableError, PeerRefusedError
 */
export async function nameStores(
  runtime: Runtime,
  change: MembershipChange<NodeInfo>,
  budget: CallBudget,
): Promise<MembershipChange> {
  switch (change.type) {
    case 'add-voters':
    case 'add-nodes': {
      const known = membersOf(runtime);
      // The node of a member stays as it is: there is nothing to ask.
      return { type: change.type, nodes: await nameNodes(runtime, change.nodes, budget, (id) => known.get(id)) };
    }
    case 'set-nodes':
    case 'replace-all-nodes': {
      const known = membersOf(runtime);
      const same = (id: NodeId, { addr }: NodeInfo) => (known.get(id)?.addr === addr ? known.get(id) : undefined);
      return { type: change.type, nodes: await nameNodes(runtime, change.nodes, budget, same) };
    }
    case 'batch': {
      const changes = await Promise.all(change.changes.map((part) => nameStores(runtime, part, budget)));
      return { type: 'batch', changes };
    }
    default:
      return change;
  }
}

type Known = (id: NodeId, info: NodeInfo) => BasicNode | undefined;

/** Asks all of them at once, but for this node and those that are `known`. */
export async function nameNodes(
  runtime: Runtime,
  nodes: ReadonlyMap<NodeId, NodeInfo>,
  budget: CallBudget,
  known: Known = () => undefined,
): Promise<ReadonlyMap<NodeId, BasicNode>> {
  for (const [nodeId, { addr }] of nodes) {
    checkInfo(runtime, nodeId, addr);
  }
  const from = nodes.get(runtime.host.nodeId)?.addr;
  const named = [...nodes].map(async ([nodeId, info]): Promise<[NodeId, BasicNode]> => {
    const { instanceId } =
      nodeId === runtime.host.nodeId
        ? runtime.host.identity.local
        : (known(nodeId, info) ?? (await checkAdmission(runtime, { nodeId, address: info.addr, from }, budget)));
    return [nodeId, basicNode(info, instanceId)];
  });
  return new Map(await Promise.all(named));
}

function membersOf(runtime: Runtime): ReadonlyMap<NodeId, BasicNode> {
  const { role, membership } = runtime.status;
  const { nodeId, ...hint } = runtime.leaderHint();
  if (role !== 'leader') {
    throw refusalError({ code: 'not-leader', ...hint }, nodeId);
  }
  return membership.membership.nodes;
}

function checkInfo(runtime: Runtime, nodeId: NodeId, addr: string): void {
  const problem = addressProblem(runtime.host.network, addr);
  const reason = isNodeId(nodeId) ? problem && `the address ${problem}` : 'the id is not a positive safe integer';
  if (reason !== null) {
    throw refusalError({ code: 'invalid-node', nodeId, reason }, runtime.host.nodeId);
  }
}
