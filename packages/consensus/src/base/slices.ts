/** Splits long synchronous work into time slices, so that heartbeats and requests wait for at most one slice. */
import type { Clock, Timers } from './ports/clock.ts';

/** The normal length of a slice, in ms. */
const SLICE_MS = 2;

/**
 * The maximum length of a slice. A slice grows with the time that the event loop spent on other work since the previous
 * slice. Otherwise a busy node would accept requests faster than it applies them.
 */
const SLICE_MAX_MS = 10;

/** Divides long synchronous work into time slices, between which the event loop runs. */
export class Slices {
  readonly #clock: Pick<Clock, 'nowMs'>;
  readonly #timers: Pick<Timers, 'scheduleImmediate'>;
  /** The callers of `whenInBudget` that have not been resumed, in order. */
  readonly #waiting = new Set<() => void>();
  #endMs: number;

  constructor(clock: Pick<Clock, 'nowMs'>, timers: Pick<Timers, 'scheduleImmediate'>) {
    this.#clock = clock;
    this.#timers = timers;
    this.#endMs = clock.nowMs() + SLICE_MS;
  }

  /** True if the slice is used up, and the caller should yield. */
  get isOver(): boolean {
    return this.isOverAt(this.#clock.nowMs());
  }

  /** Like `isOver`, for callers that have already read the clock. */
  isOverAt(nowMs: number): boolean {
    return nowMs >= this.#endMs;
  }

  /** Starts a new slice. Call it when the event loop has just run. */
  begin(nowMs: number = this.#clock.nowMs()): void {
    this.#endMs = nowMs + SLICE_MS;
  }

  /** Yields to the event loop, then calls `work` in a new slice. */
  yieldThen(work: () => void): void {
    const yieldedAtMs = this.#clock.nowMs();
    this.#timers.scheduleImmediate(() => {
      const nowMs = this.#clock.nowMs();
      const otherWorkMs = nowMs - yieldedAtMs;
      const wantedMs = Math.max(otherWorkMs - SLICE_MS, SLICE_MS);
      this.#endMs = nowMs + Math.min(wantedMs, SLICE_MAX_MS);
      work();
    });
  }

  /** Yields to the event loop, and resolves in a new slice. */
  yield(): Promise<void> {
    return new Promise((resolve) => this.yieldThen(resolve));
  }

  /**
   * Lets any number of concurrent tasks share one slice per turn of the event loop. Each task calls this method before
   * a step of work. The tasks are resumed in call order: in this turn while the slice lasts, and otherwise in a later
   * turn.
   */
  whenInBudget(): Promise<void> {
    return new Promise((resolve) => {
      this.#waiting.add(resolve);
      if (this.#waiting.size === 1) {
        void this.#admitWaiting();
      }
    });
  }

  /** Resumes the callers one at a time, so that each caller's work runs before the slice is checked again. */
  async #admitWaiting(): Promise<void> {
    for (const resolve of this.#waiting) {
      if (this.isOver) {
        await this.yield();
      } else {
        await null;
      }
      resolve();
      await null;
      this.#waiting.delete(resolve);
    }
  }
}
