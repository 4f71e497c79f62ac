/** One timer for the deadlines of many calls. */
import type { Clock, TimerHandle, Timers } from '../../base/ports/clock.ts';

/**
 * A timer that expires calls. Thousands of calls start and finish per second, but few time out. The timer is therefore
 * armed for the earliest deadline added so far and is not cancelled when that call finishes. The pending calls are
 * examined only when the timer fires.
 */
export class ExpiryTimer {
  readonly #clock: Clock;
  readonly #timers: Timers;
  readonly #sweep: (nowMs: number) => number;
  #armedMs = Number.POSITIVE_INFINITY;
  #timer: TimerHandle | null = null;

  /** `sweep` expires the calls that are due and returns the earliest remaining deadline, or `Infinity`. */
  constructor(clock: Clock, timers: Timers, sweep: (nowMs: number) => number) {
    this.#clock = clock;
    this.#timers = timers;
    this.#sweep = sweep;
  }

  note(deadlineMs: number): void {
    if (deadlineMs >= this.#armedMs) {
      return;
    }
    this.#timer?.cancel();
    this.#armedMs = deadlineMs;
    this.#timer = this.#timers.setTimer(deadlineMs - this.#clock.nowMs(), () => this.#fire());
  }

  stop(): void {
    this.#timer?.cancel();
    this.#timer = null;
    this.#armedMs = Number.NEGATIVE_INFINITY;
  }

  #fire(): void {
    if (this.#armedMs === Number.NEGATIVE_INFINITY) {
      return;
    }
    this.#armedMs = Number.POSITIVE_INFINITY;
    this.#timer = null;
    const next = this.#sweep(this.#clock.nowMs());
    if (next !== Number.POSITIVE_INFINITY) {
      this.note(next);
    }
  }
}
