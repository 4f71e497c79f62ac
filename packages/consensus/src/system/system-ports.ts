/** The real clock, timers and randomness. The only place in the library that touches them. */
import { randomUUID } from 'node:crypto';
// The global of this name is a getter, and the clock is read a dozen times for one write.
import { performance } from 'node:perf_hooks';
import type { Clock, Random, TimerHandle, Timers } from '../ports/clock.ts';

export const systemClock: Clock = Object.freeze({
  nowMs: () => performance.now(),
  wallMs: () => Date.now(),
});

/** What a running node waits for: its timers keep the process alive until it is shut down. */
export const systemTimers: Timers = Object.freeze({
  setTimer(delayMs: number, callback: () => void): TimerHandle {
    const timer = startTimer(delayMs, callback);
    return { cancel: () => clearTimeout(timer) };
  },
  scheduleImmediate(callback: () => void): void {
    setImmediate(callback);
  },
});

/** For adapters, whose sockets keep the process alive while there is something to wait for. */
export const backgroundTimers: Timers = Object.freeze({
  setTimer(delayMs: number, callback: () => void): TimerHandle {
    const timer = startTimer(delayMs, callback).unref();
    return { cancel: () => clearTimeout(timer) };
  },
  scheduleImmediate: systemTimers.scheduleImmediate,
});

export const systemRandom: Random = Object.freeze({
  next: () => Math.random(),
  uniqueId: () => randomUUID(),
});

/** The longest delay the platform takes. */
const MAX_DELAY_MS = 0x7fff_ffff;

function startTimer(delayMs: number, callback: () => void): NodeJS.Timeout {
  return setTimeout(callback, Math.min(Math.max(delayMs, 0), MAX_DELAY_MS));
}
