/** The real clock, timers and randomness. No other module of the library accesses them directly. */
import { randomBytes, randomUUID } from 'node:crypto';
// `performance` is imported because the global of that name is a slower getter, and each write reads the clock a dozen
// times.
import { performance } from 'node:perf_hooks';
// The timer functions are imported because fake timers replace the globals. A node on real sockets and files must keep
// running in real time.
import { clearTimeout, setImmediate, setTimeout } from 'node:timers';
import type { Clock, Random, TimerHandle, Timers } from '../ports/clock.ts';
import { withoutCaller } from './async-context.ts';
import { outsideEntry } from './entry-globals.ts';

/** The real monotonic clock and wall clock. */
export const systemClock: Clock = Object.freeze({
  nowMs: () => performance.now(),
  wallMs: () => outsideEntry(Date.now),
  // Some other runtimes lack this function.
  ...(typeof process.threadCpuUsage === 'function' && { cpuMs }),
});

function cpuMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1000;
}

/**
 * The timers of a running node. They keep the process alive until the node is shut down. One timer does the work of many
 * calls, so callbacks run in no caller's asynchronous context.
 */
export const systemTimers: Timers = Object.freeze({
  setTimer(delayMs: number, callback: () => void): TimerHandle {
    const timer = startTimer(delayMs, callback);
    return { cancel: () => clearTimeout(timer) };
  },
  scheduleImmediate(callback: () => void): void {
    withoutCaller(() => setImmediate(callback));
  },
  isThreadPoolBlocked,
  countUncaughtExceptions,
});

/**
 * Timers that do not keep the process alive. They are meant for network adapters, whose open sockets already keep it
 * alive.
 */
export const backgroundTimers: Timers = Object.freeze({
  setTimer(delayMs: number, callback: () => void): TimerHandle {
    const timer = startTimer(delayMs, callback).unref();
    return { cancel: () => clearTimeout(timer) };
  },
  scheduleImmediate: systemTimers.scheduleImmediate,
});

/** The real source of random numbers and unique IDs. */
export const systemRandom: Random = Object.freeze({
  next: () => outsideEntry(Math.random),
  uniqueId: () => randomUUID(),
});

/** The longest delay that `setTimeout` accepts. */
const MAX_DELAY_MS = 0x7fff_ffff;

function startTimer(delayMs: number, callback: () => void): NodeJS.Timeout {
  const clampedMs = Math.min(Math.max(delayMs, 0), MAX_DELAY_MS);
  return withoutCaller(() => setTimeout(callback, clampedMs));
}

/**
 * The thread pool counts as blocked if a probe (a trivial job) takes longer than this. A free thread needs only
 * microseconds, but the limit allows for a busy CPU.
 */
const BLOCKED_POOL_MS = 100;

/** When the probe in flight was started. There is at most one probe, however many operations wait. */
let probeStartedMs: number | null = null;
let lastProbeDurationMs = 0;

function isThreadPoolBlocked(): boolean {
  const nowMs = performance.now();
  if (probeStartedMs === null) {
    probeStartedMs = nowMs;
    randomBytes(1, () => {
      probeStartedMs = null;
      lastProbeDurationMs = performance.now() - nowMs;
    });
  }
  return Math.max(lastProbeDurationMs, nowMs - probeStartedMs) > BLOCKED_POOL_MS;
}

/**
 * The property of `process` that holds the number of uncaught exceptions and unhandled rejections. All copies of the library
 * share it. With a listener each, they would take each other for the application in `monitorRejections`.
 */
const UNCAUGHT = Symbol.for('zlayer-consensus.uncaught');

function countUncaughtExceptions(): number {
  const shared: NodeJS.Process & { [UNCAUGHT]?: { count: number } } = process;
  if (shared[UNCAUGHT] === undefined) {
    const uncaught = { count: 0 };
    const countOne = (): void => {
      uncaught.count += 1;
    };
    shared[UNCAUGHT] = uncaught;
    // Unlike a listener for `uncaughtException`, a monitor does not keep the process from exiting.
    process.on('uncaughtExceptionMonitor', countOne);
    monitorRejections(countOne);
  }
  return shared[UNCAUGHT].count;
}

/**
 * Calls `monitor` for each unhandled rejection that the application listens for. Any listener for `unhandledRejection`
 * keeps the process from exiting, so `monitor` is installed only while the application has one. Without a listener,
 * Node.js raises the rejection as an uncaught exception.
 */
function monitorRejections(monitor: () => void): void {
  const emitter: NodeJS.EventEmitter = process;
  const rejection = 'unhandledRejection';
  emitter.on('newListener', (event: string | symbol, listener: unknown) => {
    if (event === rejection && listener !== monitor && emitter.listenerCount(rejection, monitor) === 0) {
      emitter.prependListener(rejection, monitor);
    }
  });
  emitter.on('removeListener', (event: string | symbol) => {
    if (event === rejection && emitter.listenerCount(rejection) === 1) {
      emitter.off(rejection, monitor);
    }
  });
  if (emitter.listenerCount(rejection) > 0) {
    emitter.prependListener(rejection, monitor);
  }
}
