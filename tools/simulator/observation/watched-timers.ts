import type { TimerHandle, Timers } from '../../../packages/consensus/src/base/ports/clock.ts';

/** Counts the pending timers of a node. The count of its process would include those of the workload. */
export class WatchedTimers implements Timers {
  readonly #inner: Timers;
  readonly #pending = new Set<TimerHandle>();

  constructor(inner: Timers) {
    this.#inner = inner;
  }

  get pendingCount(): number {
    return this.#pending.size;
  }

  setTimer(delayMs: number, callback: () => void): TimerHandle {
    const timer = this.#inner.setTimer(delayMs, () => {
      this.#pending.delete(timer);
      callback();
    });
    this.#pending.add(timer);
    return {
      cancel: () => {
        this.#pending.delete(timer);
        timer.cancel();
      },
    };
  }

  scheduleImmediate(callback: () => void): void {
    this.#inner.scheduleImmediate(callback);
  }
}
