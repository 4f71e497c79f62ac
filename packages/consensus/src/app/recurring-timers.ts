/**
 * Decides whether `schedule` declares a recurring timer that is pending already. Programs declare their jobs at each start.
 * If that moved the due time, an outage would skip a run, and frequent restarts would keep a job from ever running.
 */

import type { TimerRow } from './tables.ts';

/** A timer as `schedule` has declared it. */
export interface DeclaredTimer extends TimerRow {
  /** The option `afterMs` of a timer with an interval, from cluster version 7 on. */
  readonly afterMs?: number;
}

/** A call of `schedule`. */
export interface Declaration {
  readonly timer: DeclaredTimer;
  /** True if the call has the option `atMs`. */
  readonly isAnchored: boolean;
}

/** Returns the row to store: the declared one, with the times of `pending` if that has the same schedule. */
export function rowToStore(pending: DeclaredTimer | undefined, declared: Declaration, nowMs: number): DeclaredTimer {
  if (pending === undefined || !hasSameSchedule(pending, declared, nowMs)) {
    return declared.timer;
  }
  const { dueMs, atMs, id, error } = pending;
  return { ...declared.timer, dueMs, atMs, id, error };
}

function hasSameSchedule(pending: DeclaredTimer, { timer, isAnchored }: Declaration, nowMs: number): boolean {
  const { command, inputHash, repeat, afterMs } = timer;
  // The encoded inputs may differ between nodes, so only their hashes may decide.
  const isSameWork = pending.command === command && pending.inputHash === inputHash;
  const isSameRecurrence = repeat !== null && pending.repeat === repeat && pending.afterMs === afterMs;
  if (!isSameWork || !isSameRecurrence) {
    return false;
  }
  return !isAnchored || hasSameOccurrences(pending.atMs ?? 0, timer.atMs ?? 0, Number(repeat), nowMs);
}

/** True if two timers with one interval have the same occurrences after `nowMs`. */
function hasSameOccurrences(firstMs: number, otherFirstMs: number, everyMs: number, nowMs: number): boolean {
  const haveBegun = Math.max(firstMs, otherFirstMs) <= nowMs + everyMs;
  return haveBegun && (firstMs - otherFirstMs) % everyMs === 0;
}
