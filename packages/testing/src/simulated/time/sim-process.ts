/**
 * A simulated process with its own clocks and an event loop like that of Node.js. Each iteration runs the due timers,
 * then I/O callbacks, then immediates.
 */
import type { Clock, TimerHandle, Timers } from 'zlayer-consensus/ports';
import { type Runnable, roundUp, type Timeline } from './timeline.ts';

/** The correct wall clock time at the start of a simulation. */
const WALL_START_MS = 1_700_000_000_000;

/** A timer may fire this much early, to absorb rounding errors in the conversion between clocks. */
const TOLERANCE_MS = 1e-6;

interface SimTimer {
  readonly dueMs: number;
  readonly callback: () => void;
}

export interface SimProcessDeps {
  readonly timeline: Timeline;
  /** Called after each callback of the process, once the microtask queue is empty. */
  readonly onSettled: () => void;
  /** The initial value of the monotonic clock, which is unrelated between processes. */
  readonly startMs: number;
  /** The speed of the monotonic clock relative to global time. */
  readonly rate: number;
  /** The error of the wall clock. */
  readonly wallOffsetMs: number;
}

type Phase = 'idle' | 'timers' | 'io' | 'immediates';

export class SimProcess implements Clock, Timers, Runnable {
  readonly #timeline: Timeline;
  readonly #onSettled: () => void;
  #rate: number;
  /** The local and global times of the last rate change. */
  #baseLocalMs: number;
  #baseGlobalMs: number;
  #wallOffsetMs: number;
  /** Sorted by due time, with the earliest last. */
  readonly #timers: SimTimer[] = [];
  #io: (() => void)[] = [];
  #immediates: (() => void)[] = [];
  #phase: Phase = 'idle';
  /** The callbacks that were queued when the current phase began. */
  #batch: (() => void)[] = [];
  #batchAt = 0;
  /** The global time that the running callback has reached through `spend`. */
  #aheadMs = 0;
  /** Global time until which the loop is blocked. */
  #busyUntilMs = 0;
  #isRunning = false;
  #isReady = false;
  #wakeAtMs = Number.POSITIVE_INFINITY;
  #isAlive = true;
  /** Number of port calls left before a scheduled crash. */
  #callsLeft = Number.POSITIVE_INFINITY;
  #onCrash: () => void = () => undefined;

  constructor(deps: SimProcessDeps) {
    this.#timeline = deps.timeline;
    this.#onSettled = deps.onSettled;
    this.#rate = deps.rate;
    this.#baseLocalMs = deps.startMs;
    this.#baseGlobalMs = deps.timeline.nowMs;
    this.#wallOffsetMs = deps.wallOffsetMs;
  }

  get isAlive(): boolean {
    return this.#isAlive;
  }

  get rate(): number {
    return this.#rate;
  }

  nowMs(): number {
    return this.#baseLocalMs + (this.#globalMs() - this.#baseGlobalMs) * this.#rate;
  }

  wallMs(): number {
    return Math.floor(WALL_START_MS + this.#globalMs() + this.#wallOffsetMs);
  }

  /** As in Node.js, the delay is at least one millisecond, so a timer never fires in the iteration that set it. */
  setTimer(delayMs: number, callback: () => void): TimerHandle {
    if (!this.#isAlive) {
      return { cancel: () => undefined };
    }
    const timer: SimTimer = { dueMs: this.nowMs() + Math.max(1, delayMs), callback };
    this.#insert(timer);
    if (!this.#isRunning) {
      this.#schedule();
    }
    return { cancel: () => this.#remove(timer) };
  }

  scheduleImmediate(callback: () => void): void {
    if (!this.#isAlive) {
      return;
    }
    this.#immediates.push(callback);
    if (!this.#isRunning) {
      this.#schedule();
    }
  }

  /** Queues a callback for the next I/O phase. */
  io(callback: () => void): void {
    if (!this.#isAlive) {
      return;
    }
    this.#io.push(callback);
    if (!this.#isRunning) {
      this.#schedule();
    }
  }

  /** Queues an I/O callback after a delay. Returns a function that cancels it. */
  ioAfter(delayMs: number, callback: () => void): () => void {
    return this.#timeline.after(delayMs, () => this.io(callback));
  }

  /** Charges CPU time to the running callback. The clock advances and the event loop is blocked meanwhile. */
  spend(ms: number): void {
    this.#aheadMs = roundUp(this.#globalMs() + ms);
    this.#busyUntilMs = Math.max(this.#busyUntilMs, this.#aheadMs);
  }

  /** Blocks the event loop, as a long computation or SIGSTOP would. */
  stall(ms: number): void {
    this.#busyUntilMs = Math.max(this.#busyUntilMs, roundUp(this.#timeline.nowMs + ms));
  }

  /** Ends all stalls. */
  resume(): void {
    this.#busyUntilMs = this.#globalMs();
    this.#schedule();
  }

  setRate(rate: number): void {
    this.#baseLocalMs = this.nowMs();
    this.#baseGlobalMs = this.#globalMs();
    this.#rate = rate;
    this.#wakeAtMs = Number.POSITIVE_INFINITY;
    this.#schedule();
  }

  jumpWallClock(ms: number): void {
    this.#wallOffsetMs += ms;
  }

  /** Allows `calls` more port calls, and calls `onCrash` before the next one. `onCrash` must kill the process. */
  crashAfter(calls: number, onCrash: () => void): void {
    this.#callsLeft = calls;
    this.#onCrash = onCrash;
  }

  /** Counts a disk or network call. Returns false if the process is dead and must not perform it. */
  portCall(): boolean {
    this.#callsLeft -= 1;
    if (this.#callsLeft < 0 && this.#isAlive) {
      this.#callsLeft = Number.POSITIVE_INFINITY;
      this.#onCrash();
    }
    return this.#isAlive;
  }

  /** Kills the process and drops all its pending callbacks. */
  kill(): void {
    this.#isAlive = false;
    this.#timers.length = 0;
    this.#io = [];
    this.#immediates = [];
    this.#batch = [];
    this.#batchAt = 0;
    this.#phase = 'idle';
  }

  runOne(): boolean {
    const isBlocked = !this.#isAlive || this.#busyUntilMs > this.#timeline.nowMs;
    const callback = isBlocked ? null : this.#next();
    if (callback === null) {
      this.#isReady = false;
      this.#schedule();
      return false;
    }
    this.#isRunning = true;
    try {
      callback();
    } finally {
      this.#isRunning = false;
    }
    return true;
  }

  settled(): void {
    this.#onSettled();
  }

  #next(): (() => void) | null {
    if (this.#phase === 'idle') {
      if (!this.#hasWork() && !this.#isTimerDue()) {
        return null;
      }
      this.#phase = 'timers';
    }
    if (this.#phase === 'timers') {
      const callback = this.#nextTimer();
      if (callback !== null) {
        return callback;
      }
      this.#phase = 'io';
      this.#batch = this.#io;
      this.#batchAt = 0;
      this.#io = [];
    }
    if (this.#phase === 'io') {
      const callback = this.#nextOfBatch();
      if (callback !== null) {
        return callback;
      }
      this.#phase = 'immediates';
      this.#batch = this.#immediates;
      this.#batchAt = 0;
      this.#immediates = [];
    }
    const callback = this.#nextOfBatch();
    if (callback !== null) {
      return callback;
    }
    this.#phase = 'idle';
    return this.#hasWork() || this.#isTimerDue() ? this.#next() : null;
  }

  #nextOfBatch(): (() => void) | null {
    const callback = this.#batch[this.#batchAt];
    this.#batchAt += 1;
    return callback ?? null;
  }

  #nextTimer(): (() => void) | null {
    return this.#isTimerDue() ? (this.#timers.pop()?.callback ?? null) : null;
  }

  #isTimerDue(): boolean {
    const timer = this.#timers.at(-1);
    return timer !== undefined && timer.dueMs <= this.nowMs() + TOLERANCE_MS;
  }

  #hasWork(): boolean {
    return this.#io.length > 0 || this.#immediates.length > 0;
  }

  #insert(timer: SimTimer): void {
    const timers = this.#timers;
    let position = timers.length;
    while (position > 0) {
      const other = timers[position - 1];
      if (other === undefined || other.dueMs > timer.dueMs) {
        break;
      }
      position -= 1;
    }
    timers.splice(position, 0, timer);
  }

  #remove(timer: SimTimer): void {
    const position = this.#timers.indexOf(timer);
    if (position !== -1) {
      this.#timers.splice(position, 1);
    }
  }

  #globalMs(): number {
    return Math.max(this.#timeline.nowMs, this.#aheadMs);
  }

  /** Arranges for the timeline to run this process when it next has work. */
  #schedule(): void {
    if (!this.#isAlive || this.#isReady) {
      return;
    }
    const nowMs = this.#timeline.nowMs;
    const atMs = Math.max(this.#busyUntilMs, this.#phase !== 'idle' || this.#hasWork() ? nowMs : this.#nextTimerMs());
    if (atMs <= nowMs) {
      this.#isReady = true;
      this.#timeline.ready(this);
    } else if (atMs < this.#wakeAtMs) {
      this.#wakeAtMs = atMs;
      if (atMs !== Number.POSITIVE_INFINITY) {
        this.#timeline.after(atMs - nowMs, () => this.#wake(atMs));
      }
    }
  }

  #wake(atMs: number): void {
    // This wake-up was superseded by an earlier one or by a rate change.
    if (this.#wakeAtMs !== atMs) {
      return;
    }
    this.#wakeAtMs = Number.POSITIVE_INFINITY;
    this.#schedule();
  }

  /** Global time of the next timer. */
  #nextTimerMs(): number {
    const timer = this.#timers.at(-1);
    if (timer === undefined) {
      return Number.POSITIVE_INFINITY;
    }
    return roundUp(this.#baseGlobalMs + (timer.dueMs - this.#baseLocalMs) / this.#rate);
  }
}
