/** Helpers that crash an operation at each of its disk accesses in turn. */
import assert from 'node:assert/strict';
import { markHandled } from './expect.ts';

/** The maximum number of crash points to try. No store should need this many disk operations for one case. */
const POINTS_MAX = 2000;

/** Each crash point is tried with several seeds, because the seed selects which unsynced writes are lost. */
const SEEDS_PER_POINT = 4;

/**
 * Calls `attempt` with crash points 0, 1, 2, and so on. Stops when `attempt` resolves with `false`, which means that
 * the operation finished before it reached the crash point.
 */
export async function forEachCrashPoint(attempt: (point: number, seed: number) => Promise<boolean>): Promise<void> {
  for (let point = 0; point < POINTS_MAX; point += 1) {
    let isPointReached = false;
    for (let round = 0; round < SEEDS_PER_POINT; round += 1) {
      const isFrozen = await attempt(point, SEEDS_PER_POINT * point + round);
      isPointReached ||= isFrozen;
    }
    if (!isPointReached) {
      return;
    }
  }
  assert.fail(`the operation did not finish within ${POINTS_MAX} disk accesses`);
}

/** Resolves with true if the disk freezes before `work` finishes. Rejects if `work` fails first. */
export async function isFrozenFirst(frozen: Promise<void>, work: Promise<unknown>): Promise<boolean> {
  return await Promise.race([frozen.then(() => true), markHandled(work).then(() => false)]);
}

/**
 * Numbers of microtask ticks to wait before a crash: every small count, then larger counts with growing gaps. On a
 * simulated disk each count interrupts the operation at a different point; on a real disk most counts interrupt it at
 * the same point.
 */
export const CRASH_TICKS: readonly number[] = [...Array(24).keys(), 26, 30, 35, 42, 50, 65, 100, 200, 500, 2000];

/** Yields to the microtask queue the given number of times. */
export async function waitTicks(ticks: number): Promise<void> {
  for (let tick = 0; tick < ticks; tick += 1) {
    await undefined;
  }
}
