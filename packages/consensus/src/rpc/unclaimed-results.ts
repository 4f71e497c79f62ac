/**
 * Buffers the results of applied entries while a forwarded batch is in flight. The entries may arrive, and be applied,
 * before the response that assigns them to local proposals.
 */

import { SerialMap } from '../base/serial-map.ts';
import type { LogId, LogIndex } from '../core/ids.ts';

export interface AppliedResult {
  readonly logId: LogId;
  readonly response: unknown;
}

/** Beyond this count the oldest results are dropped, and their proposals fail with `INDETERMINATE`. */
const RESULTS_MAX = 16_384;

export class UnclaimedResults {
  readonly #results = new SerialMap<AppliedResult>();
  /** A lower bound of the buffered indexes. */
  #firstIndex: LogIndex = 0;
  /** The applied index at the start of each batch in flight, oldest first. */
  readonly #batches = new Set<{ readonly appliedIndex: LogIndex }>();

  /** True while results are being buffered. */
  get areKept(): boolean {
    return this.#batches.size > 0;
  }

  /** Buffers the results after `appliedIndex` until the returned function is called. */
  keepFrom(appliedIndex: LogIndex): () => void {
    const batch = { appliedIndex };
    this.#batches.add(batch);
    return () => {
      this.#batches.delete(batch);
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

  /** Drops the results that cannot belong to any batch in flight. */
  #forget(): void {
    const [oldest] = this.#batches;
    this.#forgetUpTo(oldest?.appliedIndex ?? Number.POSITIVE_INFINITY);
  }

  #forgetUpTo(upTo: LogIndex): void {
    for (; this.#firstIndex <= upTo && this.#results.size > 0; this.#firstIndex += 1) {
      this.#results.take(this.#firstIndex);
    }
  }
}
