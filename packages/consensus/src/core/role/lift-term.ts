/** How far the word of others lifts this node's term. */
import type { Core } from '../context.ts';
import type { NodeId, Term } from '../ids.ts';
import { COUNTER_MAX } from '../ids.ts';
import { becomeFollower } from './follower.ts';

/** A message of a stranger lifts the term by no more. */
const TERM_STEP_MAX = 2 ** 32;

/** Above this term even hostile messages don't come to an end of the terms: by a thousand each they never get there. */
const HIGH_TERM = COUNTER_MAX / 2;
const HIGH_TERM_STEP_MAX = 1024;

/** Up to here members are followed at once. Strangers lift nobody so far, and there are terms enough behind it. */
const MEMBER_TERM_MAX = HIGH_TERM + HIGH_TERM / 2;

/**
 * Adopts a later term that somebody names (§5.1), or comes nearer to it: a single message must not use up all the terms
 * there are. Returns whether it is reached; if not, the sender is answered in this node's term, and lifts it again next
 * time.
 */
export function liftTerm(core: Core, from: NodeId, term: Term): boolean {
  const own = core.state.hardState.term;
  const step = own + (own < HIGH_TERM ? TERM_STEP_MAX : HIGH_TERM_STEP_MAX);
  const reachable = isMember(core, from) ? Math.max(step, MEMBER_TERM_MAX) : step;
  becomeFollower(core, Math.min(term, reachable), null);
  return term <= reachable;
}

/**
 * A member's term is one that it has: strangers may have lifted it there step by step, and a cluster whose nodes followed
 * it in such steps would be without a leader for as many elections. A node that knows no members yet follows whoever is
 * first.
 */
function isMember({ state }: Core, from: NodeId): boolean {
  const { nodes } = state.membership.effective.membership;
  return nodes.size === 0 || nodes.has(from);
}
