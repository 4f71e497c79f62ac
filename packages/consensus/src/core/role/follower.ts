/** Following: what every node falls back to. */
import type { Core } from '../context.ts';
import type { LogIndex, NodeId, Term } from '../ids.ts';
import { leaveLeadership } from './leave-leadership.ts';
import { isLocalVoter, resetElectionTimer, setRole } from './own-role.ts';
import { saveHardState } from './save-hard-state.ts';
import { settleTransfer } from './settle-transfer.ts';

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
