/** The current addresses of members that have moved since the membership recorded them. `MovedMembers` finds them. */

import type { NodeId } from '../core/ids.ts';
import type { BasicNode } from '../core/membership/membership.ts';

export class MemberAddresses {
  /** The old and new address of each moved member. A move applies only while the membership still has `from`. */
  readonly #moves = new Map<NodeId, { readonly from: string; readonly to: string }>();

  /** Returns the member with its current address. */
  locate(nodeId: NodeId, node: BasicNode): BasicNode {
    const move = this.#moves.get(nodeId);
    return move?.from === node.addr ? { ...node, addr: move.to } : node;
  }

  forget(nodeId: NodeId): void {
    this.#moves.delete(nodeId);
  }

  recordMove(nodeId: NodeId, node: BasicNode, address: string): void {
    this.#moves.set(nodeId, { from: node.addr, to: address });
  }
}
