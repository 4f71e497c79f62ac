/** Limits how far other nodes' messages can raise this node's term. */
import type { Core } from '../context.ts';
import { COUNTER_MAX, type NodeId, type Term } from '../ids.ts';
import { becomeFollower } from './follower.ts';

/** The most that one message from a non-member raises the term. */
const TERM_STEP_MAX = 2 ** 32;

/** Above this, steps are so small that hostile messages can't exhaust the terms. */
const HIGH_TERM = COUNTER_MAX / 2;
const HIGH_TERM_STEP_MAX = 1024;

/** Members are followed at once up to here. Non-members can't push anybody this far, and enough terms remain. */
const MEMBER_TERM_MAX = HIGH_TERM + HIGH_TERM / 2;

/**
 * Adopts a later term (§5.1), or steps towards it, since one message must not use up all terms. Returns whether it was
 * reached. If not, the sender is answered in this node's term, and its next message takes another step.
 */
export function bumpTerm(core: Core, from: NodeId, term: Term): boolean {
  const own = core.state.hardState.term;
  const step = own + (own < HIGH_TERM ? TERM_STEP_MAX : HIGH_TERM_STEP_MAX);
  const reachable = isMember(core, from) ? Math.max(step, MEMBER_TERM_MAX) : step;
  becomeFollower(core, Math.min(term, reachable), null);
  return term <= reachable;
}

/**
 * Non-members may have pushed one member far ahead. If the others followed it in steps, each step would cost an
 * election. A node that knows no members yet treats everybody as one.
 */
function isMember({ state }: Core, from: NodeId): boolean {
  const { nodes } = state.membership.effective.membership;
  return nodes.size === 0 || nodes.has(from);
}
