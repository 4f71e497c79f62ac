/** Following: what every node falls back to. */
import type { Core } from '../context.ts';
import type { NodeId, Term } from '../ids.ts';
import { commitAcknowledged } from './commit.ts';
import { isOwnVoter, notLeader, resetElectionTimer, setRole } from './own-role.ts';
import { saveHardState } from './save-hard-state.ts';
import { settleTransfer } from './settle-transfer.ts';

/**
 * Adopts the term and gives up any other role. The election timer keeps running, so that a node that campaigns in vain
 * can't delay the others (§5.2). Only a former leader needs a new timer.
 */
export function becomeFollower(core: Core, term: Term, leaderId: NodeId | null): void {
  const { state } = core;
  if (state.role.name === 'leader') {
    leaveLeadership(core, leaderId);
    resetElectionTimer(core);
  }
  if (term > state.hardState.term) {
    saveHardState(core, { term, votedFor: null });
    state.verifiedIndex = state.commitIndex;
  }
  state.ownVoteSeq = null;
  setRole(core, isOwnVoter(core) ? { name: 'follower' } : { name: 'learner' }, leaderId);
}

/**
 * Follows this term's leader, and promises not to vote for a while (thesis §4.2.3). The answer carries that promise, so
 * it waits until the promise would survive a restart.
 */
export function followLeader(core: Core, leaderId: NodeId): void {
  const { state } = core;
  const promiseMs = core.options.electionTimeoutMinMs;
  const name = state.role.name;
  if (name !== 'follower' && name !== 'learner') {
    becomeFollower(core, state.hardState.term, leaderId);
  } else if (state.leaderId !== leaderId) {
    setRole(core, state.role, leaderId);
  }
  if (state.hardState.promiseMs < promiseMs) {
    saveHardState(core, state.hardState);
  }
  state.quietUntilMs = Math.max(state.quietUntilMs, core.time.nowMs + promiseMs);
  state.electionResetMs = core.time.nowMs;
  settleTransfer(core, leaderId);
}

/** What the leader still owes to callers is answered; what only the runtime knows follows from `role-changed`. */
function leaveLeadership(core: Core, leaderId: NodeId | null): void {
  const { state, out } = core;
  if (state.role.name !== 'leader') {
    return;
  }
  const { leader } = state.role;
  commitAcknowledged(core, leader);
  for (const id of leader.reads.drain()) {
    out.add({ type: 'read-refused', id, refusal: notLeader(core, leaderId) });
  }
  for (const { id } of leader.queuedChanges.splice(0)) {
    out.add({ type: 'membership-refused', id, refusal: notLeader(core, leaderId) });
  }
  if (state.transfer !== null && !state.transfer.timeoutNowSent) {
    settleTransfer(core, leaderId);
  }
}
