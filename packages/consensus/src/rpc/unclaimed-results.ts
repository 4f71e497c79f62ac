/**
 * Results of entries that nobody here waits for, while a leader may still say that one of them was asked for here: what it
 * says can take longer to get here than the entry.
 */

import { SerialMap } from '../base/serial-map.ts';
import type { LogId, LogIndex } from '../core/ids.ts';

export interface AppliedResult {
  readonly logId: LogId;
  readonly response: unknown;
}

/** The oldest goes when there are more: a leader that is so late says nothing any more. */
const RESULTS_MAX = 16_384;

export class UnclaimedResults {
  readonly #results = new SerialMap<AppliedResult>();
  /** None has a lower index. */
  #firstIndex: LogIndex = 0;
  /** What was applied when each question began that is not answered yet. */
  readonly #questions = new Set<{ readonly appliedIndex: LogIndex }>();

  /** Whether any are kept at the moment. */
  get areKept(): boolean {
    return this.#questions.size > 0;
  }

  /** Keeps what is applied after `appliedIndex`. Returns what ends that. */
  keepFrom(appliedIndex: LogIndex): () => void {
    const question = { appliedIndex };
    this.#questions.add(question);
    return () => {
      this.#questions.delete(question);
      this.#forget();
    };
  }

  add(logId: LogId, response: unknown): void {
    if (!this.areKept) {
      return;
    }
    this.#forgetUpTo(logId.index - RESULTS_MAX);
    this.#firstIndex = this.#results.size === 0 ? logId.index : Math.min(this.#firstIndex, logId.index);
    this.#results.set(logId.index, { logId, response });
  }

  get(index: LogIndex): AppliedResult | undefined {
    return this.#results.get(index);
  }

  /** What no question can be about. */
  #forget(): void {
    const [oldest] = this.#questions;
    this.#forgetUpTo(oldest?.appliedIndex ?? Number.POSITIVE_INFINITY);
  }

  #forgetUpTo(upTo: LogIndex): void {
    for (; this.#firstIndex <= upTo && this.#results.size > 0; this.#firstIndex += 1) {
      this.#results.take(this.#firstIndex);
    }
  }
}
