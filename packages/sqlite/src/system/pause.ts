/** The package's only access to the real clock and timers. It avoids the globals, which fake timers replace. */
import { performance } from 'node:perf_hooks';
import timers from 'node:timers';
import { setTimeout as resolveLater, setImmediate as resolveSoon } from 'node:timers/promises';
import type { Clock, Timers } from 'zlayer-consensus/ports';

/** Resolves after a delay. Even a delay of 0 yields to the event loop. */
export async function pause(milliseconds: number, signal?: AbortSignal): Promise<void> {
  await resolveLater(milliseconds, undefined, { signal });
}

let lastTurn: Promise<void> = Promise.resolve();

/** Resolves in a later iteration of the event loop. Each call gets a separate iteration, in the order of the calls. */
export function nextTurn(): Promise<void> {
  lastTurn = lastTurn.then(() => resolveSoon());
  return lastTurn;
}

/** Calls `action` at the end of this iteration of the event loop. */
export function soon(action: () => void): void {
  timers.setImmediate(action);
}

/** Calls `action` after a delay. Returns a function that cancels the timer. */
export function after(milliseconds: number, action: () => void): () => void {
  const timer = timers.setTimeout(action, milliseconds);
  return () => timers.clearTimeout(timer);
}

/** Settles as `promise` does, or resolves with the result of `late` after `timeoutMs`. */
export function within<T>(timeoutMs: number, promise: Promise<T>, late: () => T): Promise<T> {
  const { promise: timedOut, resolve } = Promise.withResolvers<T>();
  const cancelTimer = after(timeoutMs, () => resolve(late()));
  return Promise.race([promise, timedOut]).finally(cancelTimer);
}

/** Returns monotonic time in milliseconds. */
export function nowMs(): number {
  return performance.now();
}

/** The clock that SQLite reads. `Date.now` is taken early, because fake timers replace it, but not SQLite's clock. */
export const SYSTEM_CLOCK: Clock = { nowMs, wallMs: Date.now };

/** The ports through which the folder `replica` reads the time and waits, so that the simulator can replace them. */
export interface Time {
  readonly clock: Pick<Clock, 'nowMs'>;
  readonly timers: Timers;
}

/**
 * The real clock and timers. Each immediate callback runs in a separate iteration of the event loop, so that the
 * callbacks of many databases cannot add up to one long stall.
 */
export const SYSTEM_TIME: Time = {
  clock: { nowMs },
  timers: {
    setTimer: (delayMs, callback) => ({ cancel: after(delayMs, callback) }),
    scheduleImmediate: (callback) => void nextTurn().then(callback),
  },
};
