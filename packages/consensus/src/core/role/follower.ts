/** Following: what every node falls back to. */

import { COUNTER_MAX, type LogIndex, type NodeId, type Term } from '../ids.ts';
import { invariant } from '../invariants.ts';
import type { Leader } from '../leader/leader.ts';
import type { Core } from '../state.ts';
import { commitAcknowledged } from './commit.ts';
import {
  isLeaderLive,
  isLocalVoter,
  notLeader,
  resetElectionTimer,
  saveHardState,
  setRole,
  settleTransfer,
} from './transition.ts';

/**
 * Adopts the term and gives up any other role. The election timer keeps running, so that a node that campaigns in vain
 * can't delay the others (§5.2). Only a former leader needs a new timer.
 */
export function becomeFollower(core: Core, term: Term, leaderId: NodeId | null): void {
  const { state } = core;
  if (state.role.name === 'leader') {
    leaveLeadership(core, state.role.leader, leaderId);
    resetElectionTimer(core);
  }
  if (term > state.hardState.term) {
    saveHardState(core, { term, votedFor: null });
    state.verifiedIndex = state.commitIndex;
    state.catchUpIndex = null;
  }
  state.ownVoteSeq = null;
  setRole(core, isLocalVoter(core) ? { name: 'follower' } : { name: 'learner' }, leaderId);
}

/**
 * Follows this term's leader, and promises not to vote for a while (thesis §4.2.3). The answer carries that promise, so
 * it waits until the promise would survive a restart.
 */
export function followLeader(core: Core, leaderId: NodeId): void {
  const { state } = core;
  const promiseMs = core.options.electionTimeoutMinMs;
  const name = state.role.name;
  if (state.leaderId !== leaderId || core.time.nowMs - state.electionResetMs > core.options.electionTimeoutMaxMs) {
    state.catchUpIndex = null;
  }
  if (name !== 'follower' && name !== 'learner') {
    becomeFollower(core, state.hardState.term, leaderId);
  } else if (state.leaderId !== leaderId) {
    setRole(core, state.role, leaderId);
  }
  if (state.hardState.promiseMs < promiseMs) {
    saveHardState(core, state.hardState);
  }
  state.promisedUntilMs = Math.max(state.promisedUntilMs, core.time.nowMs + promiseMs);
  state.electionResetMs = core.time.nowMs;
  settleTransfer(core, leaderId);
}

/** Records the commit index from a message of the leader. The runtime derives readiness from it. */
export function noteLeaderCommit({ state }: Core, commitIndex: LogIndex): void {
  state.leaderCommitIndex = commitIndex;
  state.catchUpIndex ??= commitIndex;
}

/** Stepping down. */

/** Answers the calls that the core holds for this leader. The runtime settles the rest on `role-changed`. */
export function leaveLeadership(core: Core, leader: Leader, leaderId: NodeId | null): void {
  const { state, out } = core;
  commitAcknowledged(core, leader);
  for (const id of leader.reads.drain()) {
    out.add({ type: 'read-rejected', id, rejection: notLeader(core, leaderId) });
  }
  for (const { id } of leader.queuedChanges.splice(0)) {
    out.add({ type: 'membership-rejected', id, rejection: notLeader(core, leaderId) });
  }
  if (state.transfer !== null && !state.transfer.timeoutNowSent) {
    settleTransfer(core, leaderId);
  }
}

/** Limits how far other nodes' messages can raise this node's term. */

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

/** A term has one leader (§5.2). What a node does when a second one turns up. */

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
