/**
 * How fast this node applies entries, while it does not keep up with what is committed. It knows this sooner than answers
 * tell it, and whoever proposed the entries.
 */
import type { LogIndex } from '../core/ids.ts';

/** The faster of two windows counts: one may be taken up by a pause, or by a single costly request. */
const WINDOW_MS = 25;

export class ApplyPace {
  /** The beginning of this window, and what was applied and committed then. */
  #sinceMs = Number.NEGATIVE_INFINITY;
  #appliedIndex: LogIndex = 0;
  #committedIndex: LogIndex = 0;
  /** Entries per ms in the last two windows; `Infinity` for one in which the node kept up. */
  #perMs = Number.POSITIVE_INFINITY;
  #earlierPerMs = Number.POSITIVE_INFINITY;
  /** What was applied and committed at the last call. */
  #lastAppliedIndex: LogIndex = 0;
  #lastCommittedIndex: LogIndex = 0;

  /**
   * How long until what is committed, and the log up to `lastIndex`, is applied. 0 while the node keeps up, and when it
   * has applied nothing since `seenSinceMs`: then it waits for something else.
   */
  msUntil(lastIndex: LogIndex, seenSinceMs: number): number {
    const entries = Math.max(lastIndex, this.#lastCommittedIndex) - this.#lastAppliedIndex;
    return this.#sinceMs < seenSinceMs ? 0 : entries / Math.max(this.#perMs, this.#earlierPerMs);
  }

  onApplied(nowMs: number, appliedIndex: LogIndex, committedIndex: LogIndex): void {
    this.#lastAppliedIndex = appliedIndex;
    this.#lastCommittedIndex = committedIndex;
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
  }
}
