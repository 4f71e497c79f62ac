/**
 * How long this node needs for what is committed, while it does not keep up with that. It knows this sooner than answers
 * tell it, and whoever proposed the entries.
 */
import type { LogIndex } from '../core/ids.ts';

/** The faster of two windows counts: one may be taken up by a pause, or by a single costly request. */
const WINDOW_MS = 25;

export class ApplyLag {
  /** The beginning of this window, and what was applied and committed then. */
  #sinceMs = Number.NEGATIVE_INFINITY;
  #appliedIndex: LogIndex = 0;
  #committedIndex: LogIndex = 0;
  /** Entries per ms in the last two windows; `Infinity` for one in which the node kept up. */
  #perMs = Number.POSITIVE_INFINITY;
  #earlierPerMs = Number.POSITIVE_INFINITY;
  #entries = 0;
  /** What was committed at some time, until it is applied, and how long that took for the mark before. */
  #mark: { readonly index: LogIndex; readonly sinceMs: number; readonly earlierMs: number } | null = null;

  /** For how long committed entries have lately waited here, whatever for; 0 once all are applied. */
  ageMs(nowMs: number): number {
    return this.#mark === null ? 0 : Math.max(this.#mark.earlierMs, nowMs - this.#mark.sinceMs);
  }

  /** 0 while it keeps up, and when it has applied nothing since that time: then it waits for something else. */
  msIfSeenSince(timeMs: number): number {
    return this.#sinceMs < timeMs ? 0 : this.#entries / Math.max(this.#perMs, this.#earlierPerMs);
  }

  onApplied(nowMs: number, appliedIndex: LogIndex, committedIndex: LogIndex): void {
    this.#entries = committedIndex - appliedIndex;
    if (appliedIndex >= (this.#mark?.index ?? 0)) {
      this.#mark = { index: committedIndex, sinceMs: nowMs, earlierMs: nowMs - (this.#mark?.sinceMs ?? nowMs) };
    }
    const isBehind = appliedIndex > this.#appliedIndex && appliedIndex < this.#committedIndex;
    if (nowMs - this.#sinceMs >= WINDOW_MS) {
      this.#earlierPerMs = this.#perMs;
      this.#perMs = isBehind ? (appliedIndex - this.#appliedIndex) / (nowMs - this.#sinceMs) : Number.POSITIVE_INFINITY;
      this.#sinceMs = nowMs;
      this.#appliedIndex = appliedIndex;
      this.#committedIndex = committedIndex;
    }
  }

  onCaughtUp(): void {
    this.#sinceMs = Number.NEGATIVE_INFINITY;
    this.#committedIndex = 0;
    this.#entries = 0;
    this.#mark = null;
  }
}
