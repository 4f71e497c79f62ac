/** Lets a periodic check start asynchronous work, at most one run at a time. */

import type { Clock } from './ports/clock.ts';

/** Asynchronous work that a periodic check starts, at most one run at a time. */
export class BackgroundTask {
  readonly #clock: Clock;
  readonly #onError: (error: unknown) => void;
  /** The earliest start of the next run; `Infinity` while a run is in flight. */
  #nextRunMs = Number.NEGATIVE_INFINITY;

  constructor(clock: Clock, onError: (error: unknown) => void) {
    this.#clock = clock;
    this.#onError = onError;
  }

  /**
   * Starts `work`, unless a run is in flight or a backoff is active. If `work` fails, no run starts for `backoffMs`.
   */
  run(work: () => Promise<unknown>, backoffMs = 0): void {
    if (this.#clock.nowMs() < this.#nextRunMs) {
      return;
    }
    this.#nextRunMs = Number.POSITIVE_INFINITY;
    work().then(
      () => {
        this.#nextRunMs = Number.NEGATIVE_INFINITY;
      },
      (error: unknown) => {
        this.#nextRunMs = this.#clock.nowMs() + backoffMs;
        this.#onError(error);
      },
    );
  }
}
