/** For how long entries wait for something, judged by one of them at a time: cheaper than a time for each. */
import type { LogIndex } from '../core/ids.ts';

export class Lag {
  /** The last entry that waited at some time, until it is reached, and how long that took for the mark before. */
  #mark: { readonly index: LogIndex; readonly sinceMs: number; readonly earlierMs: number } | null = null;

  /** How long entries have lately waited; 0 once none does. */
  ageMs(nowMs: number): number {
    return this.#mark === null ? 0 : Math.max(this.#mark.earlierMs, nowMs - this.#mark.sinceMs);
  }

  /** The entries after `reachedIndex` wait, up to `goalIndex`. That may go back, when the log is truncated. */
  note(nowMs: number, reachedIndex: LogIndex, goalIndex: LogIndex): void {
    const mark = this.#mark;
    if (reachedIndex >= goalIndex) {
      this.#mark = null;
    } else if (mark === null || reachedIndex >= mark.index || goalIndex < mark.index) {
      this.#mark = { index: goalIndex, sinceMs: nowMs, earlierMs: nowMs - (mark?.sinceMs ?? nowMs) };
    }
  }

  clear(): void {
    this.#mark = null;
  }
}
