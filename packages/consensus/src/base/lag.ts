/** Measures how long entries wait for a stage such as apply. It times one marked entry at a time, not every entry. */
import type { LogIndex } from '../core/ids.ts';

export class Lag {
  /** The marked entry, when it was marked, and how long the previous marked entry waited. */
  #mark: { readonly index: LogIndex; readonly sinceMs: number; readonly earlierMs: number } | null = null;

  /** Returns the recent waiting time, or 0 if no entry is waiting. */
  ageMs(nowMs: number): number {
    return this.#mark === null ? 0 : Math.max(this.#mark.earlierMs, nowMs - this.#mark.sinceMs);
  }

  /**
   * Records that the entries after `reachedIndex` and up to `goalIndex` are waiting. A truncation may lower
   * `goalIndex`.
   */
  note(nowMs: number, reachedIndex: LogIndex, goalIndex: LogIndex): void {
    const mark = this.#mark;
    if (reachedIndex >= goalIndex) {
      this.#mark = null;
      return;
    }
    const isMarkStillAhead = mark !== null && reachedIndex < mark.index && mark.index <= goalIndex;
    if (!isMarkStillAhead) {
      const earlierMs = mark === null ? 0 : nowMs - mark.sinceMs;
      this.#mark = { index: goalIndex, sinceMs: nowMs, earlierMs };
    }
  }

  clear(): void {
    this.#mark = null;
  }
}
