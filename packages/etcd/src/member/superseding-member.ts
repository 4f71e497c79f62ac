/**
 * A superseded cluster rejects writes and linearizable reads until the member in whose place the newer cluster runs is
 * removed. That removal must therefore need neither.
 */

import type { NodeId } from 'zlayer-consensus';
import { handleOf, isMarkedSuperseded } from 'zlayer-consensus/extension';
import type { Member } from './member.ts';

/** Returns the node ID of the member `id` if a newer cluster runs in its place; otherwise `null`. */
export function supersedingNodeOf(member: Member, id: bigint): NodeId | null {
  const nodeId = member.members().find(({ ID }) => ID === id)?.node?.id ?? 0;
  const node = handleOf(member.node).status.membership.membership.nodes.get(nodeId);
  return node !== undefined && isMarkedSuperseded(node) ? nodeId : null;
}
