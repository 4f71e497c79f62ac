/** The pre-vote exchange (thesis §9.6): nobody's term changes by asking. */

import type { Core } from '../context.ts';
import type { NodeId } from '../ids.ts';
import type { PreVoteRequest, PreVoteResponse } from '../message.ts';
import { bumpTerm } from '../role/bump-term.ts';
import { countVote } from '../role/candidate.ts';
import { isLeaderLive } from '../role/own-role.ts';
import { isLeadingQuorum, isUpToDate } from './vote.ts';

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
