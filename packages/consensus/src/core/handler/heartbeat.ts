/** The heartbeat exchange: overtakes appends, and waits for no disk once the term is durable. */

import type { LogIndex, NodeId } from '../ids.ts';
import type { Leader } from '../leader/leader.ts';
import { noteContact } from '../leader/lease.ts';
import type { Progress } from '../leader/progress.ts';
import { askAgain, restartProgress } from '../leader/replication.ts';
import type { HeartbeatRequest, HeartbeatResponse } from '../message.ts';
import { commitTo } from '../role/commit.ts';
import { followLeader, noteLeaderCommit } from '../role/follower.ts';
import { checkForLoss } from '../role/log-loss.ts';
import { clockMs, followClusterClock, noteClock } from '../role/log-time.ts';
import type { Core } from '../state.ts';

export function handleHeartbeatRequest(core: Core, from: NodeId, request: HeartbeatRequest, replyId: number): void {
  followLeader(core, from);
  noteLeaderCommit(core, request.leaderCommitIndex);
  checkForLoss(core, from, request);
  followClusterClock(core, request.clusterClockMs);
  core.state.isMatched = request.commitIndex > 0;
  commitTo(core, Math.min(request.commitIndex, core.state.verifiedIndex));
  reply(core, from, request, replyId);
}

/** Refuses a leader of another term. One of an earlier term learns that it is over. */
export function refuseHeartbeat(core: Core, from: NodeId, request: HeartbeatRequest, replyId: number): void {
  reply(core, from, request, replyId);
}

function reply(core: Core, to: NodeId, request: HeartbeatRequest, replyId: number): void {
  const { hardState, verifiedIndex, recoveryId } = core.state;
  const { epoch, round } = request;
  const { term } = hardState;
  const promiseMs = request.term === term ? core.options.electionTimeoutMinMs : 0;
  core.out.send(
    to,
    { type: 'heartbeat-response', term, epoch, round, verifiedIndex, promiseMs, clockMs: clockMs(core), recoveryId },
    replyId,
  );
}

export function handleHeartbeatResponse(core: Core, leader: Leader, from: NodeId, response: HeartbeatResponse): void {
  const known = leader.progress.get(from);
  if (known === undefined || known.epoch !== response.epoch) {
    return;
  }
  const { recoveryId } = response;
  const isNewLoss = recoveryId !== 0 && recoveryId !== known.recovery?.id;
  const progress = isNewLoss ? restartProgress(core, leader, known, recoveryId) : known;
  progress.isRecovering = recoveryId !== 0;
  if (response.round > progress.ackedRound) {
    const tookMs = core.time.nowMs - leader.rounds.sentMs(response.round);
    progress.roundTripMs = Math.min(tookMs, core.options.electionTimeoutMinMs);
  }
  noteContact(core, leader, progress, response);
  noteClock(core, leader, progress, response);
  if (progress.state === 'probe') {
    // A heartbeat overtakes appends: only one sent after the probe shows that the probe must have been lost.
    if (response.round > progress.probeRound && core.time.nowMs >= progress.retryMs) {
      resumeProbe(core, leader, progress, response.verifiedIndex);
    }
  } else if (progress.state === 'replicate') {
    recoverLost(core, leader, progress, response);
  }
}

/** A probe that has arrived may still be on its way to the peer's disk: only the answer is asked for again. */
function resumeProbe(core: Core, leader: Leader, progress: Progress, verifiedIndex: LogIndex): void {
  if (verifiedIndex < progress.nextIndex || core.state.log.termAt(verifiedIndex) === null) {
    progress.isPaused = false;
    return;
  }
  progress.becomeProbe(verifiedIndex + 1);
  progress.isPaused = true;
  progress.probeRound = leader.rounds.current;
  askAgain(core, leader, progress, verifiedIndex);
}

/**
 * If an append is unanswered two rounds later, it or its answer was lost. Those rounds count from when the one before it
 * was answered: on a thin line it has waited until then, and heartbeats have passed it.
 */
function recoverLost(
  core: Core,
  leader: Leader,
  progress: Progress,
  { round, verifiedIndex }: HeartbeatResponse,
): void {
  const { oldest } = progress.inflights;
  if (oldest === null) {
    // The follower restarted, and must verify its log anew before it may use a commit index.
    if (round > progress.matchRound && verifiedIndex < progress.matchIndex) {
      progress.becomeProbe(verifiedIndex + 1);
    }
  } else if (round > Math.max(oldest.round, progress.acceptedRound) + 1) {
    if (verifiedIndex <= progress.matchIndex) {
      progress.becomeProbe(verifiedIndex + 1);
    } else {
      askAgain(core, leader, progress, verifiedIndex);
    }
  }
}
