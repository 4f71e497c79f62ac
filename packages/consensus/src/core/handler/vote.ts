/** The vote exchange (§5.2, §5.4.1). */
import type { Core } from '../context.ts';
import { compareLogIds, type LogId, type NodeId } from '../ids.ts';
import { quorumContactMs } from '../leader/lease.ts';
import type { VoteRequest, VoteResponse } from '../message.ts';
import { bumpTerm } from '../role/bump-term.ts';
import { countVote } from '../role/candidate.ts';
import { clockMs, clusterClockMs, noteVoterClocks } from '../role/log-time.ts';
import { isLeaderLive, resetElectionTimer } from '../role/own-role.ts';
import { saveHardState } from '../role/save-hard-state.ts';

/**
 * Grants one vote a term, to a candidate whose log is at least as up to date, and never while a live leader is known
 * unless that leader asked for the election. A grant leaves only once it is durable, also a repeated one.
 */
export function handleVoteRequest(core: Core, from: NodeId, request: VoteRequest, replyId: number): void {
  const { state, out } = core;
  const isLive = !isTakeOver(core, from, request) && (isLeaderLive(core) || isLeadingQuorum(core));
  if (!isLive && request.term > state.hardState.term) {
    bumpTerm(core, from, request.term);
  }
  const { term, votedFor, lostUpTo } = state.hardState;
  const granted =
    !isLive &&
    request.term === term &&
    (votedFor === null || votedFor === from) &&
    state.role.name !== 'leader' &&
    isUpToDate(core, request.lastLogId);
  const response: VoteResponse = {
    type: 'vote-response',
    term,
    granted,
    lastLogId: state.log.lastLogId(),
    lostUpTo,
    clockMs: clockMs(core),
    clusterClockMs: clusterClockMs(core),
  };
  if (!granted) {
    out.send(from, response, replyId);
    return;
  }
  if (votedFor === null) {
    saveHardState(core, { term, votedFor: from });
  }
  resetElectionTimer(core);
  out.sendWhenDurable(from, response, replyId);
}

/**
 * Did the leader ask for this election (thesis §3.10)? The leader knows. Others must believe a voter, but only for the
 * next term: a later one was asked for by a leader to which this node promised nothing.
 */
function isTakeOver({ state }: Core, from: NodeId, { transfer, term }: VoteRequest): boolean {
  const { role, hardState, membership } = state;
  // A repeated question gets the same answer.
  if (term === hardState.term && hardState.votedFor === from) {
    return true;
  }
  if (!transfer || term !== hardState.term + 1 || !membership.hasVoter(from)) {
    return false;
  }
  return role.name !== 'leader' || role.leader.isLeaseRevoked;
}

export function handleVoteResponse(core: Core, from: NodeId, response: VoteResponse): void {
  const { role } = core.state;
  if (role.name !== 'candidate') {
    return;
  }
  noteVoterClocks(core, role.ballot, from, response);
  countVote(core, from, response);
}

/** A leader that has just heard from a quorum counts as live, and refuses votes too. */
export function isLeadingQuorum(core: Core): boolean {
  const { role } = core.state;
  if (role.name !== 'leader') {
    return false;
  }
  return core.time.nowMs - quorumContactMs(core, role.leader) < core.options.electionTimeoutMinMs;
}

/** Is the candidate's log at least as up to date as this node's (§5.4.1)? */
export function isUpToDate(core: Core, lastLogId: LogId): boolean {
  return compareLogIds(lastLogId, core.state.log.lastLogId()) >= 0;
}
