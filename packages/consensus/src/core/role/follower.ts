/** Becoming a follower: adopting a later term (§5.1), stepping down, and accepting a leader (§5.2). */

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
 * Adopts `term` and becomes a follower or learner. The election timer keeps running, so that a candidate that cannot
 * win does not delay the elections of other nodes (§5.2). Only a former leader resets its timer.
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
 * Accepts `leaderId` as the leader of the current term, resets the election timer, and promises not to vote for the
 * minimum election timeout (thesis §4.2.3). The response carries the promise, so it waits until the promise's duration
 * is durable in the hard state.
 */
export function followLeader(core: Core, leaderId: NodeId): void {
  const { state } = core;
  const promiseMs = core.options.electionTimeoutMinMs;
  const name = state.role.name;
  const hadLostContact = core.time.nowMs - state.electionResetMs > core.options.electionTimeoutMaxMs;
  if (state.leaderId !== leaderId || hadLostContact) {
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
  state.deferralStartMs = core.time.nowMs;
  settleTransfer(core, leaderId);
}

/** Records the commit index from a message of the leader. The runtime derives readiness from it. */
export function noteLeaderCommit({ state }: Core, commitIndex: LogIndex): void {
  state.leaderCommitIndex = commitIndex;
  state.catchUpIndex ??= commitIndex;
}

/** Rejects the requests that are pending in the leader's state. The runtime settles all others on `role-changed`. */
function leaveLeadership(core: Core, leader: Leader, leaderId: NodeId | null): void {
  const { state, out } = core;
  commitAcknowledged(core, leader);
  for (const id of leader.reads.drain()) {
    out.add({ type: 'read-rejected', id, rejection: notLeader(core, leaderId) });
  }
  const unconfirmed = leader.unconfirmedChange === null ? [] : [leader.unconfirmedChange];
  for (const { id } of [...unconfirmed, ...leader.queuedChanges.splice(0)]) {
    out.add({ type: 'membership-rejected', id, rejection: notLeader(core, leaderId) });
  }
  if (state.transfer !== null && !state.transfer.timeoutNowSent) {
    settleTransfer(core, leaderId);
  }
}

/** The maximum increase of the term that one message from a non-member can cause. */
const TERM_STEP_MAX = 2 ** 32;

/** Above this term the maximum increase is much smaller, so that hostile messages cannot exhaust the term range. */
const HIGH_TERM = COUNTER_MAX / 2;
const HIGH_TERM_STEP_MAX = 1024;

/** A member's term is adopted in one step up to this value. Non-members cannot realistically push a term this high. */
const MEMBER_TERM_MAX = HIGH_TERM + HIGH_TERM / 2;

/**
 * Adopts a later term and becomes a follower (§5.1). Returns true if `term` was reached.
 *
 * Divergence: the increase per message is limited, so that one message cannot exhaust the term range. If `term` is not
 * reached, the caller rejects the message, and the sender's next message raises the term further.
 */
export function bumpTerm(core: Core, from: NodeId, term: Term): boolean {
  const own = core.state.hardState.term;
  const maxStep = own < HIGH_TERM ? TERM_STEP_MAX : HIGH_TERM_STEP_MAX;
  const reachable = isMember(core, from) ? Math.max(own + maxStep, MEMBER_TERM_MAX) : own + maxStep;
  becomeFollower(core, Math.min(term, reachable), null);
  return term <= reachable;
}

/**
 * Members are exempt from the step limit. Non-members may have pushed one member's term far ahead, and if the others
 * followed in steps, each step would cost an election. A node without a membership treats every sender as a member.
 */
function isMember({ state }: Core, from: NodeId): boolean {
  const { nodes } = state.membership.effective.membership;
  return nodes.size === 0 || nodes.has(from);
}

/**
 * True if `from`, which sent a leader's message, is accepted as the leader of the current term. A term has at most one
 * leader (Election Safety, §5.2).
 *
 * A sender is not rejected merely because it is missing from the local membership, since later entries may add it
 * (thesis §4.1). If two nodes claim the same term, the known voter wins. If both are known voters, some node has voted
 * twice, and I1 stops this node.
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
