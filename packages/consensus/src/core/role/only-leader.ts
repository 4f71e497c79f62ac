/** A term has one leader (§5.2). What a node does when a second one turns up. */
import type { Core } from '../context.ts';
import type { NodeId } from '../ids.ts';
import { invariant } from '../invariants.ts';
import { isLeaderLive } from './own-role.ts';

/**
 * Is the sender of what only a leader sends the leader of this term? No sender is refused merely because this node's
 * membership lacks it: it may have been added in entries that are still to come (thesis §4.1). But where two claim the
 * term, the one that is known as voter counts. Of two voters one was elected by votes that were given twice, and nothing
 * is safe any more.
 */
export function isOnlyLeader(core: Core, from: NodeId): boolean {
  const { state, out } = core;
  const { termLeaderId: leaderId, nodeId, membership, hardState } = state;
  if (leaderId === null || leaderId === from) {
    return true;
  }
  const isKnown = leaderId === nodeId || membership.hasVoter(leaderId);
  if (membership.hasVoter(from)) {
    invariant(!isKnown, 'I1', () => `term ${hardState.term} has leaders ${leaderId} and ${from}`);
    return true;
  }
  if (!isKnown && !isLeaderLive(core)) {
    return true;
  }
  out.add({ type: 'claim-refused', by: from, leaderId, term: hardState.term });
  return false;
}
