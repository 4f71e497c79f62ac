/** Lets a periodic check start asynchronous work, at most one run at a time. */

import type { Clock } from './ports/clock.ts';
import type { Logger } from './ports/telemetry.ts';
import { StallDetector } from './stall-detector.ts';

/** Asynchronous work that a periodic check starts, at most one run at a time. */
export class BackgroundTask {
  readonly #clock: Clock;
  readonly #onError: (error: unknown) => void;
  readonly #stall: StallDetector | undefined;
  /** The earliest start of the next run; `Infinity` while a run is in flight. */
  #nextRunMs = Number.NEGATIVE_INFINITY;

  /**
   * @param watched - Pass it if the work has no time limit, because it awaits a store or a state machine. A run that lasts for
   * `limitMs` is then logged. `action` completes "has been trying to".
   */
  constructor(
    clock: Clock,
    onError: (error: unknown) => void,
    watched?: { readonly nodeId: number; readonly logger: Logger; readonly action: string; readonly limitMs: number },
  ) {
    this.#clock = clock;
    this.#onError = onError;
    if (watched !== undefined) {
      const { nodeId, logger, action, limitMs } = watched;
      const message = `node ${nodeId} has been trying to ${action} for ${limitMs} ms, and is still waiting`;
      this.#stall = new StallDetector(clock, limitMs, () => logger.warn({ nodeId }, message));
    }
  }

  /** Logs a run that has stalled. `run` does that too. */
  checkProgress(): void {
    this.#stall?.check();
  }

  /**
   * Starts `work`, unless a run is in flight or a backoff is active. If `work` fails, no run starts for `backoffMs`.
   */
  run(work: () => Promise<unknown>, backoffMs = 0): void {
    if (this.#clock.nowMs() < this.#nextRunMs) {
      this.checkProgress();
      return;
    }
    this.#stall?.start();
    this.#nextRunMs = Number.POSITIVE_INFINITY;
    work().then(
      () => {
        this.#stall?.end();
        this.#nextRunMs = Number.NEGATIVE_INFINITY;
      },
      (error: unknown) => {
        this.#stall?.end();
        this.#nextRunMs = this.#clock.nowMs() + backoffMs;
        this.#onError(error);
      },
    );
  }
}
