/** Is what a user, a peer or a disk says about members usable at all? */
import { isNodeId, type NodeId } from '../ids.ts';
import type { MembershipRejection } from '../rejection.ts';
import type { MembershipChange } from './change.ts';
import type { BasicNode } from './membership.ts';

/** Refuses ids and nodes that can't be right, whatever the current membership is. */
export function checkChange(change: MembershipChange): MembershipRejection | null {
  switch (change.type) {
    case 'add-voter-ids':
    case 'remove-voters':
    case 'replace-all-voters':
    case 'remove-nodes':
      return checkIds(change.ids);
    case 'add-voters':
    case 'add-nodes':
    case 'set-nodes':
    case 'replace-all-nodes':
      return checkNodes(change.nodes);
    case 'batch':
      return firstRefusal(change.changes.map(checkChange));
  }
}

export function checkIds(ids: Iterable<NodeId>): MembershipRejection | null {
  for (const nodeId of ids) {
    if (!isNodeId(nodeId)) {
      return { code: 'invalid-node', nodeId, reason: 'the id is not a positive safe integer' };
    }
  }
  return null;
}

export function checkNodes(nodes: ReadonlyMap<NodeId, BasicNode>): MembershipRejection | null {
  for (const [nodeId, node] of nodes) {
    if (node.addr === '') {
      return { code: 'invalid-node', nodeId, reason: 'the address is empty' };
    }
    if (node.instanceId === '') {
      return { code: 'invalid-node', nodeId, reason: 'its store is not named' };
    }
  }
  return checkIds(nodes.keys());
}

/** Refuses the first id that is no member. */
export function missingMember(ids: readonly NodeId[], nodes: ReadonlyMap<NodeId, BasicNode>): MembershipRejection | null {
  const nodeId = ids.find((id) => !nodes.has(id));
  return nodeId === undefined ? null : { code: 'learner-not-found', nodeId };
}

/**
 * Refuses a different store under a member's id, since the old store's acknowledgements would count for it. The id is
 * free once the member has left.
 */
export function checkStores(
  current: ReadonlyMap<NodeId, BasicNode>,
  next: ReadonlyMap<NodeId, BasicNode>,
): MembershipRejection | null {
  for (const [nodeId, { instanceId }] of next) {
    const known = current.get(nodeId)?.instanceId ?? instanceId;
    if (known !== instanceId) {
      const reason = `is a member with store ${known}, not ${instanceId}; remove it first, then add it as new`;
      return { code: 'invalid-node', nodeId, reason };
    }
  }
  return null;
}

function firstRefusal(rejections: readonly (MembershipRejection | null)[]): MembershipRejection | null {
  return rejections.find((rejection) => rejection !== null) ?? null;
}
