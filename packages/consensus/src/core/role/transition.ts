/** The role as seen from outside: who may vote, who leads, and when the next election may start. */

import type { HardState } from '../hard-state.ts';
import type { NodeId } from '../ids.ts';
import type { NotLeader } from '../rejection.ts';
import type { Core } from '../state.ts';
import type { Role, RoleName } from './role.ts';

/**
 * Only a voter campaigns. That includes one whose removal is uncommitted: its vote still counts, and if its log is the
 * longest, nobody else can win (thesis §4.2.2).
 */
export function isLocalVoter({ state, options }: Core): boolean {
  return state.membership.isVoter(state.nodeId, options.instanceId);
}

export function setRole(core: Core, role: Role, leaderId: NodeId | null): void {
  const { state } = core;
  const hasChanged = state.role.name !== role.name || state.leaderId !== leaderId;
  const term = state.hardState.term;
  state.role = role;
  state.leaderId = leaderId;
  if (leaderId !== null) {
    noteTermLeader(core, leaderId);
  }
  if (hasChanged || isCampaign(role.name)) {
    core.out.add({ type: 'role-changed', role: role.name, term, leaderId });
  }
}

/** What was verified against a node that turned out not to lead says nothing about the log of the leader. */
function noteTermLeader({ state }: Core, leaderId: NodeId): void {
  if (state.termLeaderId !== null && state.termLeaderId !== leaderId) {
    state.verifiedIndex = state.commitIndex;
  }
  state.termLeaderId = leaderId;
}

/** Where to go instead. A leader that is no member any more is not pointed to. */
export function notLeader(core: Core, leaderId: NodeId | null = core.state.leaderId): NotLeader {
  const node = leaderId === null ? undefined : core.state.membership.effective.membership.nodes.get(leaderId);
  if (node === undefined) {
    return { code: 'not-leader', leaderId: null, leaderNode: null };
  }
  return { code: 'not-leader', leaderId, leaderNode: node };
}

/** The membership changed: a learner may have become a voter, or a voter a learner. */
export function updateRole(core: Core): void {
  const { state } = core;
  const mayVote = isLocalVoter(core);
  if (state.role.name === 'leader') {
    return;
  }
  if (mayVote && state.role.name === 'learner') {
    resetElectionTimer(core);
    setRole(core, { name: 'follower' }, state.leaderId);
  }
  if (!mayVote && state.role.name !== 'learner') {
    setRole(core, { name: 'learner' }, state.leaderId);
  }
}

/** Within the time promised to a leader no vote is granted, and none asked for. */
export function isLeaderLive({ state, time }: Core): boolean {
  return time.nowMs < state.promisedUntilMs;
}

/** Draws a new timeout: equal ones would split the vote again and again (§5.2). */
export function resetElectionTimer(core: Core): void {
  const { electionTimeoutMinMs, electionTimeoutMaxMs, random } = core.options;
  const span = electionTimeoutMaxMs - electionTimeoutMinMs;
  core.state.electionTimeoutMs = electionTimeoutMinMs + Math.floor(random() * span);
  core.state.electionResetMs = core.time.nowMs;
}

function isCampaign(name: RoleName): boolean {
  return name === 'candidate' || name === 'pre-candidate';
}

/** Term, vote and promise: what a node must not forget (figure 2, thesis §6.4.1). */

/** Also stores the longest promise: the next one, or what remains of one from before a restart. */
export function saveHardState(core: Core, changes: Partial<Omit<HardState, 'promiseMs'>>): void {
  const { term, votedFor, lostUpTo } = { ...core.state.hardState, ...changes };
  const openMs = Math.ceil(core.state.promisedUntilMs - core.time.nowMs);
  const hardState = { term, votedFor, promiseMs: Math.max(core.options.electionTimeoutMinMs, openMs), lostUpTo };
  if (term > core.state.hardState.term) {
    core.state.termLeaderId = null;
  }
  core.state.hardState = hardState;
  core.out.saveHardState(hardState);
}

/** The end of a leadership transfer, on the node that was asked for it. */

/** A transfer is over once there is another leader: it was handed to the target or not. */
export function settleTransfer(core: Core, leaderId: NodeId | null): void {
  const { transfer } = core.state;
  if (transfer === null) {
    return;
  }
  core.state.transfer = null;
  if (transfer.id === null) {
    return;
  }
  if (transfer.to === leaderId) {
    core.out.add({ type: 'transfer-done', id: transfer.id });
  } else {
    const rejection = { code: 'transfer-timed-out', to: transfer.to } as const;
    core.out.add({ type: 'transfer-rejected', id: transfer.id, rejection });
  }
}
