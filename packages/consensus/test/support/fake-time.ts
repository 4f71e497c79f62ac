/**
 * The simulator's virtual clock, driven by a test instead of a timeline. Running code takes no time unless it calls
 * `spend`. Either the test advances the time, or it calls `runFreely` once.
 */
import { VirtualClock, WALL_START_MS } from '../../../testing/src/simulated/time/virtual-clock.ts';
import type { TimerHandle } from '../../src/base/ports/clock.ts';

/** Reaching this many iterations means that a callback reschedules itself forever. */
const TURNS_MAX = 100_000;

/** The duration of an iteration under `runFreely`, so that timers fire under load too. A power of two is exact. */
const FREE_TURN_MS = 1 / 64;

/** Under `runFreely`, a test that is still running after this long waits for something that never happens. */
const FREE_LIMIT_MS = 600_000;

export interface FakeTimeOptions {
  /** With `real`, immediates run on Node.js's event loop. Use it, and `tick`, for code that also waits for real I/O. */
  readonly immediates?: 'virtual' | 'real';
}

export class FakeTime extends VirtualClock {
  readonly #hasRealImmediates: boolean;
  #nowMs = 0;
  #wallOffsetMs = WALL_START_MS;
  /** Resumes `runFreely` when it has nothing to run. */
  #wake: (() => void) | null = null;
  /** Resolves `whenSet` and `timerSet`, by the delay that they wait for. */
  readonly #onSet = new Map<number | 'any', () => void>();

  constructor({ immediates = 'virtual' }: FakeTimeOptions = {}) {
    super();
    this.#hasRealImmediates = immediates === 'real';
  }

  nowMs(): number {
    return this.#nowMs;
  }

  wallMs(): number {
    return this.#wallOffsetMs + this.#nowMs;
  }

  override setTimer(delayMs: number, callback: () => void): TimerHandle {
    this.#onSet.get(delayMs)?.();
    this.#onSet.get('any')?.();
    return super.setTimer(delayMs, callback);
  }

  override scheduleImmediate(callback: () => void): void {
    if (this.#hasRealImmediates) {
      setImmediate(callback);
    } else {
      super.scheduleImmediate(callback);
    }
  }

  /** Resolves when the next timer with this delay is set. */
  async whenSet(delayMs: number): Promise<void> {
    await new Promise<void>((resolve) => this.#onSet.set(delayMs, resolve));
  }

  /** Resolves once at least one timer is pending. */
  async timerSet(): Promise<void> {
    if (this.timerCount === 0) {
      await new Promise<void>((resolve) => this.#onSet.set('any', resolve));
    }
  }

  /** Advances time without running any callback, as slow code or a stall does. */
  spend(ms: number): void {
    this.#nowMs += ms;
  }

  jumpWallClock(ms: number): void {
    this.#wallOffsetMs += ms;
  }

  /** Advances time synchronously, firing each timer when it is due. Nothing else runs, not even microtasks. */
  tick(ms: number): void {
    const untilMs = this.#nowMs + ms;
    while (this.nextTimerMs <= untilMs) {
      this.#nowMs = Math.max(this.#nowMs, this.nextTimerMs);
      this.takeDueTimer()?.();
    }
    this.#nowMs = Math.max(this.#nowMs, untilMs);
  }

  /** Runs one iteration: due timers, pending I/O, then immediates. */
  async runTurn(): Promise<void> {
    await settle();
    for (let callback = this.takeCallback(); callback !== null; callback = this.takeCallback()) {
      callback();
      await settle();
    }
  }

  /** Runs iterations until nothing is left to do at the current time. */
  async runTurns(): Promise<void> {
    await settle();
    for (let turn = 0; this.isBusy; turn += 1) {
      if (turn > TURNS_MAX) {
        throw new Error(`the loop is still busy after ${TURNS_MAX} turns`);
      }
      await this.runTurn();
    }
  }

  /** Advances time, running the event loop whenever a timer is due. */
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

  /** Advances time until `work` settles, and settles like it. */
  async run<T>(work: Promise<T>): Promise<T> {
    let isSettled = false;
    const onSettled = (): void => {
      isSettled = true;
    };
    work.then(onSettled, onSettled);
    await this.until(() => isSettled);
    return await work;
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

  protected onQueued(): void {
    this.#wake?.();
  }

  async #runFreelyUntil(limitMs: number): Promise<void> {
    while (this.#nowMs < limitMs) {
      await this.runTurn();
      if (this.isBusy) {
        this.#nowMs += FREE_TURN_MS;
      } else if (this.timerCount > 0) {
        this.#nowMs = this.nextTimerMs;
      } else {
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
      }
    }
  }
}

/** Resolves when all pending microtasks have run. */
export function settle(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
