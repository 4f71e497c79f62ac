/**
 * Virtual time for a whole cluster, as a discrete-event loop that jumps from one event to the next. The microtask queue
 * is drained between steps, as it is between callbacks of a real event loop.
 */

import { runInThisContext } from 'node:vm';

/** A scheduled event. */
export interface TimelineEvent {
  readonly atMs: number;
  /** Breaks ties: events with equal times run in the order in which they were scheduled. */
  readonly order: number;
  run: (() => void) | null;
}

/** A process with callbacks to run. */
export interface Runnable {
  /** Runs one callback, or returns false if none is ready. Called repeatedly until it returns false. */
  runOne(): boolean;
  /** Called when the callback and all its microtasks have finished. */
  settled(): void;
}

/** The simulation takes too many steps for the virtual time that passes, which indicates a livelock. */
export class LivelockError extends Error {
  constructor(nowMs: number, steps: number) {
    super(`livelock: virtual time has stalled at ${nowMs} ms, after ${steps} steps`);
    this.name = 'LivelockError';
  }
}

/** The resolution of virtual time, in ticks per millisecond. A power of two keeps times exact in floating point. */
const TICKS_PER_MS = 1024;

/**
 * The limits above which a `LivelockError` is thrown: the steps at a single instant, the average steps per virtual
 * second, and the extra steps that are allowed for startup.
 */
const STEPS_AT_ONE_TIME_MAX = 100_000;
const STEPS_PER_SECOND_MAX = 40_000;
const STEPS_FOR_A_START = 500_000;

/**
 * The real `process.nextTick`, even if a test runner has installed fake timers before this module is loaded. Jest
 * replaces it on a copy of `process`, so the original is taken from the main context.
 */
const { nextTick }: NodeJS.Process = runInThisContext('process');
const RESOLVED = Promise.resolve();

export class Timeline {
  #nowMs = 0;
  #order = 0;
  readonly #heap: TimelineEvent[] = [];
  #ready: Runnable[] = [];
  #readyHead = 0;
  #steps = 0;
  #stepsAtNow = 0;
  #stepsMax = STEPS_FOR_A_START;
  /** The process that ran the previous step. */
  #last: Runnable | null = null;
  #isHalted = false;

  /** Global time, which is not visible to nodes. */
  get nowMs(): number {
    return this.#nowMs;
  }

  /** Number of callbacks and events run so far. */
  get steps(): number {
    return this.#steps;
  }

  /** Runs the callback after `delayMs`. Returns a function that cancels it. */
  after(delayMs: number, run: () => void): () => void {
    const event: TimelineEvent = { atMs: roundUp(this.#nowMs + Math.max(0, delayMs)), order: this.#order, run };
    this.#order += 1;
    pushEvent(this.#heap, event);
    return () => {
      event.run = null;
    };
  }

  /** Marks a process as ready. The process must not call this again until its `runOne` has returned false. */
  ready(process: Runnable): void {
    this.#ready.push(process);
  }

  /** Stops the current `run` before its next step. */
  halt(): void {
    this.#isHalted = true;
  }

  /**
   * Runs steps until `untilMs`, until no events are left, or until `halt` is called. Each step starts after all
   * microtasks of the previous one. Rejects if a step throws.
   */
  run(untilMs: number): Promise<void> {
    this.#isHalted = false;
    return new Promise((resolve, reject) => {
      const again = (): void => nextTick(pump);
      const pump = (): void => {
        try {
          const hasStepped = this.#step(untilMs);
          if (!hasStepped) {
            resolve();
            return;
          }
        } catch (error) {
          reject(error);
          return;
        }
        // A nextTick scheduled from a microtask runs after all microtasks, without the cost of a real loop iteration.
        void RESOLVED.then(again);
      };
      nextTick(pump);
    });
  }

  #step(untilMs: number): boolean {
    const last = this.#last;
    this.#last = null;
    last?.settled();
    if (this.#isHalted) {
      return false;
    }
    this.#steps += 1;
    this.#stepsAtNow += 1;
    if (this.#stepsAtNow > STEPS_AT_ONE_TIME_MAX || this.#steps > this.#stepsMax) {
      throw new LivelockError(this.#nowMs, this.#steps);
    }
    const hasRunProcess = this.#runReady();
    if (hasRunProcess) {
      return true;
    }
    const heap = this.#heap;
    for (;;) {
      const event = heap[0];
      if (event === undefined || event.atMs > untilMs) {
        if (Number.isFinite(untilMs)) {
          this.#nowMs = Math.max(this.#nowMs, untilMs);
        }
        return false;
      }
      popEvent(heap);
      const { run } = event;
      if (run === null) {
        continue;
      }
      if (event.atMs > this.#nowMs) {
        this.#stepsAtNow = 0;
        this.#stepsMax = STEPS_FOR_A_START + (event.atMs / 1000) * STEPS_PER_SECOND_MAX;
        this.#nowMs = event.atMs;
      }
      run();
      return true;
    }
  }

  #runReady(): boolean {
    while (this.#readyHead < this.#ready.length) {
      const process = this.#ready[this.#readyHead];
      const hasRun = process?.runOne() ?? false;
      if (process !== undefined && hasRun) {
        this.#last = process;
        return true;
      }
      this.#readyHead += 1;
    }
    if (this.#readyHead > 0) {
      this.#ready = [];
      this.#readyHead = 0;
    }
    return false;
  }
}

/** Rounds a time up to the resolution of the timeline. */
export function roundUp(ms: number): number {
  return Math.ceil(ms * TICKS_PER_MS) / TICKS_PER_MS;
}

function isBefore(a: TimelineEvent, b: TimelineEvent): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.order < b.order);
}

function pushEvent(heap: TimelineEvent[], event: TimelineEvent): void {
  let position = heap.length;
  heap.push(event);
  while (position > 0) {
    const above = (position - 1) >> 1;
    const other = heap[above];
    if (other === undefined || !isBefore(event, other)) {
      break;
    }
    heap[position] = other;
    position = above;
  }
  heap[position] = event;
}

function popEvent(heap: TimelineEvent[]): void {
  const last = heap.pop();
  if (last === undefined || heap.length === 0) {
    return;
  }
  let position = 0;
  for (;;) {
    const left = 2 * position + 1;
    const leftEvent = heap[left];
    if (leftEvent === undefined) {
      break;
    }
    const rightEvent = heap[left + 1];
    const isRight = rightEvent !== undefined && isBefore(rightEvent, leftEvent);
    const child = isRight ? rightEvent : leftEvent;
    if (!isBefore(child, last)) {
      break;
    }
    heap[position] = child;
    position = isRight ? left + 1 : left;
  }
  heap[position] = last;
}
