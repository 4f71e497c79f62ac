/**
 * A simulated process, with its own event loop and clocks. It can stall or crash, and its clocks can drift. A
 * `Timeline` runs all processes of a simulation, and keeps the *global* time.
 */
import { type Runnable, roundUp, type Timeline } from './timeline.ts';
import { VirtualClock, WALL_START_MS } from './virtual-clock.ts';

export interface SimProcessDeps {
  readonly timeline: Timeline;
  /** Called after each callback of the process, once the microtask queue is empty. */
  readonly onSettled: () => void;
  /** The initial value of the monotonic clock, which is unrelated between processes. */
  readonly startMs: number;
  /** The speed of the monotonic clock relative to global time. */
  readonly rate: number;
  /** How far the wall clock is ahead of the correct time. */
  readonly wallOffsetMs: number;
}

export class SimProcess extends VirtualClock implements Runnable {
  readonly #timeline: Timeline;
  readonly #onSettled: () => void;
  #rate: number;
  /** The local and global times of the last rate change. */
  #baseLocalMs: number;
  #baseGlobalMs: number;
  #wallOffsetMs: number;
  /** The global time that the running callback has reached through `spend`. */
  #aheadMs = 0;
  /** Global time until which the loop is blocked. */
  #busyUntilMs = 0;
  #isRunning = false;
  #isReady = false;
  #wakeAtMs = Number.POSITIVE_INFINITY;
  /** Number of disk and network calls left before a scheduled crash. */
  #callsLeft = Number.POSITIVE_INFINITY;
  #onCrash: () => void = () => undefined;

  constructor(deps: SimProcessDeps) {
    super();
    this.#timeline = deps.timeline;
    this.#onSettled = deps.onSettled;
    this.#rate = deps.rate;
    this.#baseLocalMs = deps.startMs;
    this.#baseGlobalMs = deps.timeline.nowMs;
    this.#wallOffsetMs = deps.wallOffsetMs;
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

  /**
   * Allows `calls` more disk or network calls, and calls `onCrash` before the next one. `onCrash` must kill the
   * process.
   */
  crashAfter(calls: number, onCrash: () => void): void {
    this.#callsLeft = calls;
    this.#onCrash = onCrash;
  }

  /** Counts a disk or network call. Returns false if the process is dead and must not perform it. */
  portCall(): boolean {
    this.#callsLeft -= 1;
    if (this.#callsLeft < 0 && this.isAlive) {
      this.#callsLeft = Number.POSITIVE_INFINITY;
      this.#onCrash();
    }
    return this.isAlive;
  }

  runOne(): boolean {
    const isBlocked = !this.isAlive || this.#busyUntilMs > this.#timeline.nowMs;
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

  protected onQueued(): void {
    if (!this.#isRunning) {
      this.#schedule();
    }
  }

  /**
   * Returns the next callback. `takeCallback` returns `null` at the end of an iteration of the event loop, so a second
   * call begins the next iteration.
   */
  #next(): (() => void) | null {
    return this.takeCallback() ?? this.takeCallback();
  }

  #globalMs(): number {
    return Math.max(this.#timeline.nowMs, this.#aheadMs);
  }

  /** Arranges for the timeline to run this process when it next has work. */
  #schedule(): void {
    if (!this.isAlive || this.#isReady) {
      return;
    }
    const nowMs = this.#timeline.nowMs;
    const atMs = Math.max(this.#busyUntilMs, this.hasWork ? nowMs : this.#nextTimerGlobalMs());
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
    // Ignores a wake-up that was superseded by an earlier wake-up or by a rate change.
    if (this.#wakeAtMs !== atMs) {
      return;
    }
    this.#wakeAtMs = Number.POSITIVE_INFINITY;
    this.#schedule();
  }

  /** Global time of the next timer; `Infinity` if there is none. */
  #nextTimerGlobalMs(): number {
    return roundUp(this.#baseGlobalMs + (this.nextTimerMs - this.#baseLocalMs) / this.#rate);
  }
}
