/** Leadership transfer (thesis §3.10). */

import type { NodeId } from '../ids.ts';
import type { Leader } from '../leader/leader.ts';
import { isVoter, voterIds } from '../membership/membership.ts';
import type { TimeoutNow } from '../message.ts';
import type { TransferRejection } from '../rejection.ts';
import { campaign } from '../role/candidate.ts';
import { becomeFollower } from '../role/follower.ts';
import { notLeader, settleTransfer } from '../role/transition.ts';
import type { Core } from '../state.ts';

/**
 * Starts a transfer. The leader stops accepting proposals, brings the target up to date, and sends it TimeoutNow. The
 * transfer is aborted after an election timeout.
 */
export function handleTransfer(core: Core, id: number, to: NodeId | null): void {
  const rejection = tryTransfer(core, id, to);
  if (rejection !== null) {
    core.out.add({ type: 'transfer-rejected', id, rejection });
  }
}

function tryTransfer(core: Core, id: number, wanted: NodeId | null): TransferRejection | null {
  const { state } = core;
  if (state.role.name !== 'leader') {
    return notLeader(core);
  }
  if (state.transfer !== null) {
    return { code: 'transfer-in-progress', to: state.transfer.to };
  }
  if (wanted === state.nodeId) {
    core.out.add({ type: 'transfer-done', id });
    return null;
  }
  const to = wanted ?? bestSuccessor(core, state.role.leader);
  if (to === null) {
    return { code: 'no-target' };
  }
  if (!isVoter(state.membership.effective.membership, to)) {
    return { code: 'not-a-voter', to };
  }
  state.transfer = { id, to, deadlineMs: core.time.nowMs + core.options.electionTimeoutMaxMs, timeoutNowSent: false };
  return null;
}

/** Starts a transfer from a leader whose removal is committed, or steps down if there is no target (thesis §4.2.2). */
export function handOver(core: Core, leader: Leader): void {
  const { state, time, options } = core;
  const hasRequestedTransfer = state.transfer !== null && state.transfer.id !== null;
  if (hasRequestedTransfer) {
    return;
  }
  const to = bestSuccessor(core, leader);
  if (to === null) {
    becomeFollower(core, state.hardState.term, null);
    return;
  }
  state.transfer = { id: null, to, deadlineMs: time.nowMs + options.electionTimeoutMaxMs, timeoutNowSent: false };
}

/** Returns the voter with the highest match index. Ties go to the voter that responded most recently. */
function bestSuccessor(core: Core, leader: Leader): NodeId | null {
  const { nodeId, membership } = core.state;
  let best: NodeId | null = null;
  let bestMatch = -1;
  let bestContactMs = 0;
  for (const id of voterIds(membership.effective.membership)) {
    const progress = leader.progress.get(id);
    if (id === nodeId || progress === undefined) {
      continue;
    }
    const isBetter =
      progress.matchIndex > bestMatch || (progress.matchIndex === bestMatch && progress.contactMs > bestContactMs);
    if (isBetter) {
      best = id;
      bestMatch = progress.matchIndex;
      bestContactMs = progress.contactMs;
    }
  }
  return best;
}

/** Sends TimeoutNow once the target has acknowledged the whole log. */
export function advanceTransfer(core: Core, leader: Leader): void {
  const { state, out } = core;
  const { transfer } = state;
  if (transfer === null || transfer.timeoutNowSent) {
    return;
  }
  if (leader.progress.get(transfer.to)?.matchIndex !== state.log.lastIndex) {
    return;
  }
  const isRemoved = !isVoter(state.membership.effective.membership, state.nodeId);
  if (isRemoved && state.commitIndex < state.log.lastIndex) {
    return;
  }
  transfer.timeoutNowSent = true;
  leader.isLeaseRevoked = true;
  out.send(transfer.to, { type: 'timeout-now', term: leader.term });
  if (isRemoved) {
    becomeFollower(core, state.hardState.term, null);
  }
}

/** Aborts a requested transfer if its target `peer` is unreachable, instead of waiting for the timeout. */
export function abandonTransfer(core: Core, peer: NodeId): void {
  const { transfer } = core.state;
  if (transfer !== null && transfer.id !== null && transfer.to === peer) {
    settleTransfer(core, null);
  }
}

/** Aborts a transfer that has timed out. The leader continues, or steps down if its removal is committed. */
export function expireTransfer(core: Core): void {
  const { state, time } = core;
  if (state.transfer === null || time.nowMs < state.transfer.deadlineMs) {
    return;
  }
  settleTransfer(core, null);
  const { membership, logId } = state.membership.effective;
  const isRemoved = logId.index <= state.commitIndex && !isVoter(membership, state.nodeId);
  if (isRemoved && state.role.name === 'leader') {
    becomeFollower(core, state.hardState.term, null);
  }
}

/**
 * Starts an election immediately, without a pre-vote. Only the leader may request this. A node that knows no leader,
 * for example after a restart, accepts the request from any voter.
 */
export function handleTimeoutNow(core: Core, from: NodeId, _message: TimeoutNow): void {
  const { leaderId, membership } = core.state;
  const mayRequest = leaderId === null ? membership.hasVoter(from) : leaderId === from;
  if (mayRequest) {
    campaign(core, { transfer: true });
  }
}
