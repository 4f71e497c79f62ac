/** A term has one leader (§5.2). What a node does when a second one turns up. */
import type { Core } from '../context.ts';
import type { NodeId } from '../ids.ts';
import { invariant } from '../invariants.ts';
import { isLeaderLive } from './own-role.ts';

/**
 * Is the sender of a leader's message this term's leader? It is not refused merely for missing from this node's
 * membership, since entries still to come may add it (thesis §4.1). If two nodes claim the term, the known voter wins.
 * If both are voters, somebody voted twice and nothing is safe any more.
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
  out.add({ type: 'claim-rejected', by: from, leaderId, term: hardState.term });
  return false;
}
