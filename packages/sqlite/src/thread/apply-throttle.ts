/**
 * A node on which nobody writes or waits takes the groups of others some milliseconds apart, and several at a time: to wake
 * the application's thread for each costs more than a small group does. The first one after a quiet time goes at once.
 */
import { after, nowMs } from '../system/pause.ts';

/** From the beginning of one batch of entries to that of the next. */
export const APPLY_INTERVAL_MS = 5;
/** Who has called is expected back for so long. */
export const IDLE_AFTER_MS = 1000;

export class ApplyThrottle {
  #callCount = 0;
  #calledMs = Number.NEGATIVE_INFINITY;
  #endDelay: (() => void) | null = null;

  /** Calls `call` at once. There is no rest while it is under way, nor for a while after it. */
  async during<T>(call: () => Promise<T>): Promise<T> {
    this.#callCount += 1;
    this.#endDelay?.();
    try {
      return await call();
    } finally {
      this.#callCount -= 1;
      this.#calledMs = nowMs();
    }
  }

  /** To be awaited after a batch that took `tookMs`. So a node that catches up, in large batches, never rests. */
  async delay(tookMs: number): Promise<void> {
    if (tookMs >= APPLY_INTERVAL_MS || this.#callCount > 0 || nowMs() - this.#calledMs < IDLE_AFTER_MS) {
      return;
    }
    await new Promise<void>((resolve) => {
      this.#endDelay = resolve;
      after(Math.ceil(APPLY_INTERVAL_MS - tookMs), resolve);
    });
  }
}
