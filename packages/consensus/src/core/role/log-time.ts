/**
 * Time in the log. It follows the median of the voters' clocks, so that no single clock moves it; it never goes back, and
 * runs a tenth slower while it is ahead. What expires by it does so at about the right time, whoever leads.
 */
import type { Core } from '../context.ts';
import type { NodeId } from '../ids.ts';
import type { Leader } from '../leader/leader.ts';
import type { Progress } from '../leader/progress.ts';
import { voterIds } from '../membership/membership.ts';
import type { HeartbeatResponse } from '../message.ts';

const RATE_WHILE_AHEAD = 0.9;

/** Clocks that are synchronised at all are closer to each other. */
const FAR_OFF_MS = 10_000;

/** This node's wall clock, as it is told to others. */
export function clockMs({ time }: Core): number {
  return Math.max(0, Math.floor(time.wallMs));
}

/** The answer was written between the round and now, so a slow one says too little. */
export function noteClock(core: Core, leader: Leader, progress: Progress, response: HeartbeatResponse): void {
  const { nowMs } = core.time;
  const sentMs = leader.rounds.sentMs(response.round);
  if (nowMs - sentMs > core.options.electionTimeoutMinMs) {
    return;
  }
  progress.clockAheadMs = response.clockMs - (sentMs + nowMs) / 2;
}

/** Of two middle clocks the earlier one counts, so that a single fast clock never does, even among two. */
export function followClocks(core: Core, leader: Leader): void {
  const { state, time } = core;
  const clocks: { readonly id: NodeId; readonly aheadMs: number }[] = [];
  for (const id of voterIds(state.membership.effective.membership)) {
    const aheadMs = id === state.nodeId ? time.wallMs - time.nowMs : leader.progress.get(id)?.clockAheadMs;
    if (aheadMs !== undefined && aheadMs !== null) {
      clocks.push({ id, aheadMs });
    }
  }
  clocks.sort((a, b) => a.aheadMs - b.aheadMs);
  const median = clocks[Math.floor((clocks.length - 1) / 2)];
  if (median === undefined) {
    return;
  }
  leader.time.aheadMs = median.aheadMs;
  for (const { id, aheadMs } of clocks) {
    report(core, leader, id, Math.round(aheadMs - median.aheadMs));
  }
}

/** Reports each wrong clock once. */
function report(core: Core, { wrongClocks }: Leader, nodeId: NodeId, aheadMs: number): void {
  if (Math.abs(aheadMs) <= FAR_OFF_MS) {
    wrongClocks.delete(nodeId);
  } else if (!wrongClocks.has(nodeId)) {
    wrongClocks.add(nodeId);
    core.out.add({ type: 'clock-wrong', nodeId, aheadMs });
  }
}

/** For entries that are appended now. */
export function nextTimeMs({ state, time: { nowMs } }: Core, { time }: Leader): number {
  time.timeMs = Math.max(nowMs + time.aheadMs, time.timeMs + (nowMs - time.atMs) * RATE_WHILE_AHEAD);
  time.atMs = nowMs;
  return Math.max(Math.floor(time.timeMs), state.lastTimeMs);
}
