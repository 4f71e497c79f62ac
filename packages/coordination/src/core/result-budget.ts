/** Bounds the memory for the results of one request. A small request can otherwise ask for the whole store many times over. */
import { PayloadTooLargeError } from 'zlayer-consensus';
import type { Span } from './rows.ts';

/** No larger response could be sent to a client. */
export const RESULT_BYTES_MAX: number = 32 * 1024 * 1024;

/** The approximate memory of a `KeyValue`, without its key and value. */
export const KEY_OVERHEAD_BYTES = 512;

export class ResultBudget {
  readonly #limitBytes: number;
  #usedBytes = 0;
  /** The ranges of `assertRoom` that overlap no earlier one, in key order. Together they contain each key at most once. */
  readonly #disjoint: Span[] = [];
  /** The results of the other ranges, except for the current one. */
  #overlappingBytes = 0;
  /** `usedBytes` when the current range began, if it overlaps an earlier one. */
  #overlapStartBytes: number | null = null;

  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes;
  }

  /** True once results may have been cut short. None of them may then reach the caller. */
  get isExceeded(): boolean {
    return this.#usedBytes > this.#limitBytes;
  }

  get usedBytes(): number {
    return this.#usedBytes;
  }

  /** Returns the result of `build`. If that exceeds the budget, returns `null` and spends nothing. */
  tryBuild<T>(build: () => T): T | null {
    const usedBytes = this.#usedBytes;
    const result = build();
    if (!this.isExceeded) {
      return result;
    }
    this.#usedBytes = usedBytes;
    return null;
  }

  spend(bytes: number): void {
    this.#usedBytes += bytes;
  }

  /**
   * For a read outside the log, which may return disjoint ranges of any size. Call it before each range of a transaction.
   * @throws PayloadTooLargeError if this range overlaps an earlier one, and such ranges already exceed `RESULT_BYTES_MAX`
   */
  assertRoom(span: Span): void {
    this.#overlappingBytes += this.#usedBytes - (this.#overlapStartBytes ?? this.#usedBytes);
    const overlaps = !insertIfDisjoint(this.#disjoint, span);
    this.#overlapStartBytes = overlaps ? this.#usedBytes : null;
    if (overlaps && this.#overlappingBytes > RESULT_BYTES_MAX) {
      throw new PayloadTooLargeError(this.#overlappingBytes, RESULT_BYTES_MAX, 'the limit of a transaction', true);
    }
  }
}

/** Returns false if `span` overlaps one of `sorted`. Nested transactions can have thousands, so it uses a binary search. */
function insertIfDisjoint(sorted: Span[], span: Span): boolean {
  const isEmpty = endsBefore(span, span);
  if (isEmpty) {
    return true;
  }
  let low = 0;
  for (let high = sorted.length; low < high; ) {
    const middle = (low + high) >>> 1;
    // Safe: `middle` is less than the length.
    const other = sorted[middle] as Span;
    if (endsBefore(other, span)) {
      low = middle + 1;
    } else if (endsBefore(span, other)) {
      high = middle;
    } else {
      return false;
    }
  }
  sorted.splice(low, 0, span);
  return true;
}

function endsBefore({ to }: Span, { from }: Span): boolean {
  return to !== null && to <= from;
}
