/**
 * An event loop with virtual time. Like that of Node.js, each iteration runs timers, then I/O, then immediates. Running
 * code takes no time unless it calls `spend`. Either the test advances the time, or it calls `runFreely` once.
 */
import type { Clock, TimerHandle, Timers } from '../../src/ports/clock.ts';

interface FakeTimer {
  readonly dueMs: number;
  readonly callback: () => void;
}

/** The wall clock when virtual time starts. */
const WALL_START_MS = 1_700_000_000_000;

/** Reaching this many iterations means that a callback reschedules itself forever. */
const TURNS_MAX = 100_000;

/** The duration of an iteration under `runFreely`, so that timers fire under load too. A power of two is exact. */
const FREE_TURN_MS = 1 / 64;

/** Under `runFreely`, a test that is still running after this long waits for something that never happens. */
const FREE_LIMIT_MS = 600_000;

export class FakeTime implements Clock, Timers {
  #nowMs = 0;
  #wallOffsetMs = WALL_START_MS;
  /** Ordered by due time, then by creation. */
  #timers: FakeTimer[] = [];
  readonly #io: (() => void)[] = [];
  readonly #turns: (() => void)[] = [];
  /** Resumes `runFreely` when it has nothing to run. */
  #wake: (() => void) | null = null;

  nowMs(): number {
    return this.#nowMs;
  }

  wallMs(): number {
    return this.#wallOffsetMs + this.#nowMs;
  }

  setTimer(delayMs: number, callback: () => void): TimerHandle {
    // Like a real timer, it never fires in the iteration that set it.
    const timer: FakeTimer = { dueMs: this.#nowMs + Math.max(1, delayMs), callback };
    const index = this.#timers.findIndex(({ dueMs }) => dueMs > timer.dueMs);
    this.#timers.splice(index === -1 ? this.#timers.length : index, 0, timer);
    this.#wake?.();
    return {
      cancel: () => {
        this.#timers = this.#timers.filter((other) => other !== timer);
      },
    };
  }

  scheduleImmediate(callback: () => void): void {
    this.#turns.push(callback);
    this.#wake?.();
  }

  /** Simulates data that is waiting in a socket. The callback runs in the next I/O phase. */
  io(callback: () => void): void {
    this.#io.push(callback);
    this.#wake?.();
  }

  /** The number of pending timers. */
  get timerCount(): number {
    return this.#timers.length;
  }

  /** The due time of the next timer; `Infinity` if there is none. */
  get nextTimerMs(): number {
    return this.#timers[0]?.dueMs ?? Number.POSITIVE_INFINITY;
  }

  /** Advances time without running any callback, as slow code or a stall does. */
  spend(ms: number): void {
    this.#nowMs += ms;
  }

  jumpWallClock(ms: number): void {
    this.#wallOffsetMs += ms;
  }

  /** Runs one iteration: due timers, pending I/O, then immediates. */
  async runTurn(): Promise<void> {
    await settle();
    while (this.nextTimerMs <= this.#nowMs) {
      await this.#run(this.#timers.shift()?.callback);
    }
    for (const callback of this.#io.splice(0)) {
      await this.#run(callback);
    }
    for (const callback of this.#turns.splice(0)) {
      await this.#run(callback);
    }
  }

  /** Runs iterations until nothing is left to do at the current time. */
  async runTurns(): Promise<void> {
    await settle();
    for (let turn = 0; this.#isBusy(); turn += 1) {
      if (turn > TURNS_MAX) {
        throw new Error(`the loop is still busy after ${TURNS_MAX} turns`);
      }
      await this.runTurn();
    }
  }

  /** Advances time, firing each timer when it is due. */
  async advance(ms: number): Promise<void> {
    const untilMs = this.#nowMs + ms;
    await this.runTurns();
    while (this.nextTimerMs <= untilMs) {
      this.#nowMs = Math.max(this.#nowMs, this.nextTimerMs);
      await this.runTurns();
    }
    this.#nowMs = Math.max(this.#nowMs, untilMs);
  }

  /** Advances time until `condition` holds. */
  async until(condition: () => boolean, limitMs: number = 60_000): Promise<void> {
    const untilMs = this.#nowMs + limitMs;
    await this.runTurns();
    while (!condition()) {
      if (this.nextTimerMs > untilMs) {
        throw new Error(`the condition does not hold after ${limitMs} ms`);
      }
      this.#nowMs = Math.max(this.#nowMs, this.nextTimerMs);
      await this.runTurns();
    }
  }

  /**
   * From now on, runs callbacks in the background and jumps to the next timer whenever none is ready. A test then awaits
   * promises as it would in real time. Time does not wait for real I/O or real timers, so the test must use none.
   */
  runFreely(): void {
    void this.#runFreelyUntil(this.#nowMs + FREE_LIMIT_MS).then(() => {
      // The unhandled rejection fails the test, whose cleanup still needs time to pass.
      void this.#runFreelyUntil(this.#nowMs + FREE_LIMIT_MS);
      throw new Error(`the test is still running after ${FREE_LIMIT_MS} ms of virtual time`);
    });
  }

  async #runFreelyUntil(limitMs: number): Promise<void> {
    while (this.#nowMs < limitMs) {
      await this.runTurn();
      if (this.#isBusy()) {
        this.#nowMs += FREE_TURN_MS;
      } else if (this.#timers.length > 0) {
        this.#nowMs = this.nextTimerMs;
      } else {
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
      }
    }
  }

  #isBusy(): boolean {
    return this.#io.length > 0 || this.#turns.length > 0 || this.nextTimerMs <= this.#nowMs;
  }

  async #run(callback: (() => void) | undefined): Promise<void> {
    callback?.();
    await settle();
  }
}

/** Resolves when all pending microtasks have run. */
export function settle(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
