/** The heartbeat exchange: overtakes appends, and waits for no disk once the term is durable. */
import type { Core } from '../context.ts';
import type { NodeId } from '../ids.ts';
import { noteContact } from '../leader/contact.ts';
import type { Leader } from '../leader/leader.ts';
import type { Progress } from '../leader/progress.ts';
import { askAgain } from '../leader/send-appends.ts';
import type { HeartbeatRequest, HeartbeatResponse } from '../message.ts';
import { commitTo } from '../role/commit.ts';
import { followLeader } from '../role/follower.ts';
import { clockMs, noteClock } from '../role/log-time.ts';

export function handleHeartbeatRequest(core: Core, from: NodeId, request: HeartbeatRequest, replyId: number): void {
  followLeader(core, from);
  core.state.isMatched = request.commitIndex > 0;
  commitTo(core, Math.min(request.commitIndex, core.state.verifiedIndex));
  reply(core, from, request, replyId);
}

/** Refuses a leader of another term. One of an earlier term learns that it is over. */
export function refuseHeartbeat(core: Core, from: NodeId, request: HeartbeatRequest, replyId: number): void {
  reply(core, from, request, replyId);
}

function reply(core: Core, to: NodeId, request: HeartbeatRequest, replyId: number): void {
  const { hardState, verifiedIndex } = core.state;
  const { epoch, round } = request;
  const { term } = hardState;
  const promiseMs = request.term === term ? core.options.electionTimeoutMinMs : 0;
  core.out.send(
    to,
    { type: 'heartbeat-response', term, epoch, round, verifiedIndex, promiseMs, clockMs: clockMs(core) },
    replyId,
  );
}

export function handleHeartbeatResponse(core: Core, leader: Leader, from: NodeId, response: HeartbeatResponse): void {
  const progress = leader.progress.get(from);
  if (progress === undefined || progress.epoch !== response.epoch) {
    return;
  }
  noteContact(core, leader, progress, response);
  noteClock(core, leader, progress, response);
  if (progress.state === 'probe') {
    // A heartbeat overtakes appends: only one sent after the probe shows that the probe must have been lost.
    if (response.round > progress.probeRound && core.time.nowMs >= progress.retryMs) {
      progress.isPaused = false;
    }
  } else if (progress.state === 'replicate') {
    recoverLost(core, leader, progress, response);
  }
}

/** If an append is unanswered two rounds later, it or its answer was lost. */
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
  } else if (round > oldest.round + 1) {
    if (verifiedIndex < oldest.lastIndex) {
      progress.becomeProbe(verifiedIndex + 1);
    } else {
      askAgain(core, leader, progress, verifiedIndex);
    }
  }
}
