/** Bounds the memory for the results of one request. A small request can otherwise ask for the whole store many times over. */
import { PayloadTooLargeError } from 'zlayer-consensus';
import type { Span } from './rows.ts';

/** The size limit for the results of one request. A larger response could not be sent to a client. */
export const RESULT_BYTES_MAX: number = 32 * 1024 * 1024;

/** The approximate memory of a `KeyValue`, without its key and value. */
export const KEY_OVERHEAD_BYTES = 512;

export class ResultBudget {
  readonly #limitBytes: number;
  #usedBytes = 0;
  /**
   * The ranges passed to `assertRoom` that did not overlap an earlier range in this list, in key order. Together they
   * contain each key at most once.
   */
  readonly #disjoint: Span[] = [];
  /** The size of the results of the overlapping ranges, not counting the range that is being read. */
  #overlappingBytes = 0;
  /** The value of `usedBytes` when the current range began, or `null` if that range overlaps no earlier range. */
  #overlapStartBytes: number | null = null;

  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes;
  }

  /** True once the limit is exceeded. The results may then be incomplete, and must not be returned to the caller. */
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
   * Limits the results of overlapping ranges in a read outside the log. Disjoint ranges may have any size, because they
   * cannot exceed the store itself. Call it before reading each range of a transaction.
   * @throws PayloadTooLargeError if this range overlaps an earlier range, and the results of overlapping ranges already
   * exceed `RESULT_BYTES_MAX`
   */
  assertRoom(span: Span): void {
    if (this.#overlapStartBytes !== null) {
      this.#overlappingBytes += this.#usedBytes - this.#overlapStartBytes;
    }
    const isDisjoint = insertIfDisjoint(this.#disjoint, span);
    const overlaps = !isDisjoint;
    this.#overlapStartBytes = overlaps ? this.#usedBytes : null;
    if (overlaps && this.#overlappingBytes > RESULT_BYTES_MAX) {
      throw new PayloadTooLargeError(this.#overlappingBytes, RESULT_BYTES_MAX, 'the limit of a transaction', true);
    }
  }
}

/**
 * Inserts `span` into `sorted`, or returns false if it overlaps a span there. It uses a binary search, because nested
 * transactions can have thousands of ranges.
 */
function insertIfDisjoint(sorted: Span[], span: Span): boolean {
  const isEmpty = endsBefore(span, span);
  if (isEmpty) {
    return true;
  }
  let low = 0;
  let high = sorted.length;
  while (low < high) {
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
