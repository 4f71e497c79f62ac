/** Splits long work so that heartbeats and requests wait for one slice at most. */
import type { Clock, Timers } from '../ports/clock.ts';

/** Longest uninterrupted work, ms. */
const SLICE_MS = 2;

/** A slice grows to match other work, up to this; otherwise a busy node would accept more than it applies. */
const SLICE_MAX_MS = 10;

export class Slices {
  readonly #clock: Pick<Clock, 'nowMs'>;
  readonly #timers: Pick<Timers, 'scheduleImmediate'>;
  #endMs: number;

  constructor(clock: Pick<Clock, 'nowMs'>, timers: Pick<Timers, 'scheduleImmediate'>) {
    this.#clock = clock;
    this.#timers = timers;
    this.#endMs = clock.nowMs() + SLICE_MS;
  }

  /** Is it time to yield? */
  get isOver(): boolean {
    return this.isOverAt(this.#clock.nowMs());
  }

  /** For callers that have already read the clock. */
  isOverAt(nowMs: number): boolean {
    return nowMs >= this.#endMs;
  }

  /** A slice begins, because the event loop just had its turn. */
  begin(nowMs: number = this.#clock.nowMs()): void {
    this.#endMs = nowMs + SLICE_MS;
  }

  /** Goes on with `work` in the next turn. */
  nextTurn(work: () => void): void {
    const leftMs = this.#clock.nowMs();
    this.#timers.scheduleImmediate(() => {
      const nowMs = this.#clock.nowMs();
      this.#endMs = nowMs + Math.min(Math.max(nowMs - leftMs - SLICE_MS, SLICE_MS), SLICE_MAX_MS);
      work();
    });
  }

  /** Resolves when the event loop had its turn. */
  turn(): Promise<void> {
    return new Promise((resolve) => this.nextTurn(resolve));
  }
}
