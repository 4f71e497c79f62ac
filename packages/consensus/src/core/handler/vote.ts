/** The vote exchange (§5.2, §5.4.1). */

import { compareLogIds, type LogId, type NodeId } from '../ids.ts';
import { quorumContactMs } from '../leader/lease.ts';
import type { PreVoteRequest, PreVoteResponse, VoteRequest, VoteResponse } from '../message.ts';
import { countVote } from '../role/candidate.ts';
import { bumpTerm } from '../role/follower.ts';
import { clockMs, clusterClockMs, noteVoterClocks } from '../role/log-time.ts';
import { isLeaderLive, resetElectionTimer, saveHardState } from '../role/transition.ts';
import type { Core } from '../state.ts';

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

/** The pre-vote exchange (thesis §9.6): nobody's term changes by asking. */

export function handlePreVoteRequest(core: Core, from: NodeId, request: PreVoteRequest, replyId: number): void {
  const { hardState, log } = core.state;
  const isLive = isLeaderLive(core) || isLeadingQuorum(core);
  const mayVote = request.term > hardState.term || (request.term === hardState.term && hardState.votedFor === null);
  const granted = !isLive && mayVote && isUpToDate(core, request.lastLogId);
  const term = granted ? request.term : hardState.term;
  const { lostUpTo } = hardState;
  core.out.send(from, { type: 'pre-vote-response', term, granted, lastLogId: log.lastLogId(), lostUpTo }, replyId);
}

export function handlePreVoteResponse(core: Core, from: NodeId, response: PreVoteResponse): void {
  const { hardState, role } = core.state;
  if (!response.granted && response.term > hardState.term) {
    bumpTerm(core, from, response.term);
    return;
  }
  if (role.name !== 'pre-candidate') {
    return;
  }
  if (response.granted && response.term !== hardState.term + 1) {
    return;
  }
  countVote(core, from, response);
}
