/** Elections: the pre-vote (thesis §9.6), the election in a new term (§5.2), and becoming the leader. */

import { blankEntry } from '../entry.ts';
import { logId, type NodeId } from '../ids.ts';
import { startRound } from '../leader/heartbeat-round.ts';
import { type Leader, ReadQueue, Rounds } from '../leader/leader.ts';
import { syncProgress } from '../leader/replication.ts';
import { isJoint, voterIds } from '../membership/membership.ts';
import type { VoteResponse } from '../message.ts';
import { quorumVote } from '../quorum.ts';
import type { Core } from '../state.ts';
import { appendToLog } from './append.ts';
import { becomeFollower } from './follower.ts';
import { clearLossMark, isSafeMajority, isSoleVoterWithLoss } from './log-loss.ts';
import { nextTimeMs, startClock } from './log-time.ts';
import { appendPreamble } from './preamble.ts';
import type { Ballot } from './role.ts';
import { isLocalVoter, resetElectionTimer, saveHardState, setRole, settleTransfer } from './transition.ts';

type Vote = Pick<VoteResponse, 'granted' | 'lostUpTo'>;

interface CampaignOptions {
  /** True if the leader has requested the election. */
  readonly transfer: boolean;
  /** True if the leader's process seems to have ended. */
  readonly isEarly?: boolean;
}

/** Starts a pre-vote or an election, after an election timeout or on request of the user or the leader. */
export function campaign(core: Core, { transfer, isEarly = false }: CampaignOptions): void {
  if (core.state.installing !== null || !isLocalVoter(core) || isSoleVoterWithLoss(core)) {
    return;
  }
  if (transfer || otherVoters(core).length === 0) {
    becomeCandidate(core, transfer);
  } else {
    becomePreCandidate(core, isEarly);
  }
}

/** Starts a pre-vote, which checks whether an election could succeed without changing any term (thesis §9.6). */
function becomePreCandidate(core: Core, isEarly: boolean): void {
  const { state } = core;
  const ballot = emptyBallot();
  recordVote(ballot, state.nodeId, { granted: true, lostUpTo: state.hardState.lostUpTo });
  resetElectionTimer(core);
  const retryMs = isEarly ? core.time.nowMs + core.options.heartbeatIntervalMs : null;
  setRole(core, { name: 'pre-candidate', ballot, retryMs }, null);
  requestPreVotes(core, otherVoters(core));
}

export function requestPreVotes({ state, out }: Core, voters: readonly NodeId[]): void {
  const term = state.hardState.term + 1;
  const lastLogId = state.log.lastLogId();
  for (const to of voters) {
    out.send(to, { type: 'pre-vote-request', term, lastLogId });
  }
}

/** Starts a new term and votes for this node (§5.2). No request is sent or counted before that vote is durable. */
function becomeCandidate(core: Core, transfer: boolean): void {
  const { state, out } = core;
  const term = state.hardState.term + 1;
  saveHardState(core, { term, votedFor: state.nodeId });
  state.verifiedIndex = state.commitIndex;
  resetElectionTimer(core);
  setRole(core, { name: 'candidate', ballot: emptyBallot(), transfer }, null);
  const lastLogId = state.log.lastLogId();
  for (const to of otherVoters(core)) {
    out.sendWhenDurable(to, { type: 'vote-request', term, lastLogId, transfer });
  }
  state.ownVoteSeq = out.writeSeq();
}

/** Counts the candidate's own vote once it is durable. */
export function countOwnVote(core: Core): void {
  core.state.ownVoteSeq = null;
  countVote(core, core.state.nodeId, { granted: true, lostUpTo: core.state.hardState.lostUpTo });
}

/** Counts one vote or pre-vote, and changes the role if that decides the ballot. */
export function countVote(core: Core, from: NodeId, vote: Vote): void {
  const { role, hardState, membership } = core.state;
  if (role.name !== 'candidate' && role.name !== 'pre-candidate') {
    return;
  }
  recordVote(role.ballot, from, vote);
  const result = quorumVote(membership.effective.membership.configs, role.ballot.votes);
  if (result === 'lost') {
    becomeFollower(core, hardState.term, null);
  }
  if (result !== 'won' || !isSafeMajority(core, role.ballot)) {
    return;
  }
  if (role.name === 'pre-candidate') {
    becomeCandidate(core, false);
  } else {
    becomeLeader(core, role.ballot.clocks);
  }
}

function emptyBallot(): Ballot {
  return { votes: new Map(), lossMarks: new Map(), clocks: new Map() };
}

/** Records a vote. Only the first response of each voter counts. */
function recordVote({ votes, lossMarks }: Ballot, from: NodeId, { granted, lostUpTo }: Vote): void {
  if (votes.has(from)) {
    return;
  }
  votes.set(from, granted);
  if (lostUpTo !== null) {
    lossMarks.set(from, lostUpTo);
  }
}

export function otherVoters(core: Core): NodeId[] {
  return voterIds(core.state.membership.effective.membership).filter((id) => id !== core.state.nodeId);
}

/**
 * Becomes the leader and appends the blank entry of the new term (§8). `clocks` are the voters' clocks from the ballot.
 */
export function becomeLeader(core: Core, clocks: Ballot['clocks']): void {
  const { state, time } = core;
  const term = state.hardState.term;
  const blankIndex = state.log.lastIndex + 1;
  const leader: Leader = {
    term,
    blankIndex,
    progress: new Map(),
    rounds: new Rounds(),
    reads: new ReadQueue(),
    nextEpoch: 1,
    time: { aheadMs: 0, heldJumpMs: 0, split: null, clockCount: 0, timeMs: state.lastTimeMs, atMs: time.nowMs },
    wrongClocks: new Set(),
    nextHeartbeatMs: time.nowMs,
    deferredUntilMs: Number.POSITIVE_INFINITY,
    postponedPurgeIndex: null,
    isCommitDirty: false,
    isNoticeDue: false,
    change: null,
    queuedChanges: [],
    unconfirmedChange: null,
    isLeaseRevoked: false,
  };
  const { effective } = state.membership;
  const inheritsChange = effective.logId.index > state.commitIndex || isJoint(effective.membership);
  if (inheritsChange) {
    leader.change = { id: null };
  }
  setRole(core, { name: 'leader', leader }, state.nodeId);
  state.lastLedTerm = term;
  // The election has shown that this log has every committed entry.
  clearLossMark(core);
  // Any transfer that this node started in an earlier term has failed.
  settleTransfer(core, null);
  syncProgress(core, leader);
  startClock(core, leader, clocks);
  const hasPreamble = appendPreamble(core, leader, null);
  // Any entry of the new term serves to commit the entries of earlier terms (§8).
  if (!hasPreamble) {
    appendToLog(core, [blankEntry(logId(term, blankIndex), nextTimeMs(core, leader))]);
  }
  startRound(core, leader);
}
