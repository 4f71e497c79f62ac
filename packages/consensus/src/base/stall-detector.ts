/**
 * Detects a call that does not end, and that can be neither abandoned nor repeated. Examples are a snapshot of the state
 * machine and a task of `whileLeader`. The detector only reports. A periodic check drives it, so it needs no timer.
 */

import type { Clock } from './ports/clock.ts';

/** Reports a call that has lasted for `limitMs`, when `check` is next called. */
export class StallDetector {
  readonly #clock: Pick<Clock, 'nowMs'>;
  readonly #limitMs: number;
  readonly #onStalled: (limitMs: number) => void;
  /** When the call in flight counts as stalled. `Infinity` if there is none, or if it has been reported. */
  #dueMs = Number.POSITIVE_INFINITY;

  constructor(clock: Pick<Clock, 'nowMs'>, limitMs: number, onStalled: (limitMs: number) => void) {
    this.#clock = clock;
    this.#limitMs = limitMs;
    this.#onStalled = onStalled;
  }

  /** Call when the call begins, and whenever it makes progress. */
  start(): void {
    this.#dueMs = this.#clock.nowMs() + this.#limitMs;
  }

  end(): void {
    this.#dueMs = Number.POSITIVE_INFINITY;
  }

  /** Calls `onStalled` if the limit has passed since `start`. It does so once for each `start`. */
  check(): void {
    if (this.#clock.nowMs() >= this.#dueMs) {
      this.end();
      this.#onStalled(this.#limitMs);
    }
  }
}
