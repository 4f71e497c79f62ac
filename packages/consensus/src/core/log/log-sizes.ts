/**
 * The sizes of the most recent entries, so that the core can limit appends and windows by bytes without reading
 * entries. The sizes are stored as prefix sums, so the size of any range is one subtraction.
 */
import { isCounter, type LogIndex } from '../ids.ts';

const DEFAULT_CAPACITY = 65_536;
const INITIAL_SLOTS = 256;

/**
 * ```text
 *   index        base | first known ... last
 *   sum          s0   | s1 s2 s3 ...    sn       bytes of (a, b] = sum(b) - sum(a)
 * ```
 *
 * The sums are stored in a ring buffer that evicts the oldest. A sum is exact up to 2^53 bytes.
 */
export class LogSizes {
  readonly #capacity: number;
  /** The sum up to index i is in slot i modulo the length. Valid from `#baseIndex` to `#lastIndex`. */
  #sums: Float64Array;
  /** The index before the first entry of known size. */
  #baseIndex: LogIndex;
  #lastIndex: LogIndex;

  /** Starts empty, expecting the entry after `lastIndex`. `capacity` is the number of sizes to retain, at least 1. */
  constructor(lastIndex: LogIndex, capacity: number = DEFAULT_CAPACITY) {
    if (!isCounter(capacity) || capacity < 1) {
      throw new RangeError(`capacity must be a positive integer, not ${capacity}`);
    }
    this.#capacity = capacity;
    this.#sums = new Float64Array(Math.min(capacity + 1, INITIAL_SLOTS));
    this.#baseIndex = lastIndex;
    this.#lastIndex = lastIndex;
  }

  /** The index of the oldest entry of known size; the last index plus one if no size is known. */
  get firstKnownIndex(): LogIndex {
    return this.#baseIndex + 1;
  }

  /** Records the size of the next entry. */
  append(bytes: number): void {
    if (!isCounter(bytes)) {
      throw new RangeError(`entry size must be a non-negative integer, not ${bytes}`);
    }
    const sum = this.#sumAt(this.#lastIndex) + bytes;
    if (this.#lastIndex + 1 - this.#baseIndex === this.#sums.length) {
      this.#growOrEvict();
    }
    this.#lastIndex += 1;
    this.#setSum(this.#lastIndex, sum);
  }

  /** Removes the sizes from `index` on. Does nothing if `index` is beyond the end. */
  truncateFrom(index: LogIndex): void {
    if (index > this.#lastIndex) {
      return;
    }
    if (index <= this.#baseIndex) {
      this.resetTo(index - 1);
    } else {
      this.#lastIndex = index - 1;
    }
  }

  /** Removes all sizes. The log continues after `lastIndex`. */
  resetTo(lastIndex: LogIndex): void {
    this.#baseIndex = lastIndex;
    this.#lastIndex = lastIndex;
    this.#setSum(lastIndex, 0);
  }

  /** Returns the total size of `[fromIndex, toIndexExclusive)`; `null` if any of the sizes is unknown. */
  bytesBetween(fromIndex: LogIndex, toIndexExclusive: LogIndex): number | null {
    if (fromIndex >= toIndexExclusive) {
      return 0;
    }
    if (!this.#knows(fromIndex, toIndexExclusive)) {
      return null;
    }
    return this.#sumAt(toIndexExclusive - 1) - this.#sumAt(fromIndex - 1);
  }

  /** Like `bytesBetween`, but ignores the older entries whose size is unknown. */
  knownBytesBetween(fromIndex: LogIndex, toIndexExclusive: LogIndex): number {
    return this.bytesBetween(Math.max(fromIndex, this.firstKnownIndex), toIndexExclusive) ?? 0;
  }

  /**
   * Returns the exclusive end of the longest range from `fromIndex` that has at most `maxEntries` entries and
   * `maxBytes` bytes. The range always has at least one entry, so that an oversized entry can be sent. Returns
   * `fromIndex` if the given range is empty, and `null` if any of its sizes is unknown.
   */
  endWithin(fromIndex: LogIndex, toIndexExclusive: LogIndex, maxEntries: number, maxBytes: number): LogIndex | null {
    if (fromIndex >= toIndexExclusive) {
      return fromIndex;
    }
    if (!this.#knows(fromIndex, toIndexExclusive)) {
      return null;
    }
    const maxSum = this.#sumAt(fromIndex - 1) + maxBytes;
    let low = fromIndex + 1;
    let high = Math.max(low, Math.min(toIndexExclusive, fromIndex + maxEntries));
    // Invariant: `low` is a valid end, and no end above `high` is.
    while (low < high) {
      const middle = low + Math.ceil((high - low) / 2);
      if (this.#sumAt(middle - 1) <= maxSum) {
        low = middle;
      } else {
        high = middle - 1;
      }
    }
    return low;
  }

  /**
   * Returns the start of the longest range before `toIndexExclusive` that has at most `maxEntries` entries and
   * `maxBytes` bytes. Entries of unknown size count as 0 bytes.
   */
  startWithin(toIndexExclusive: LogIndex, maxEntries: number, maxBytes: number): LogIndex {
    const first = toIndexExclusive - maxEntries;
    if (!this.#knows(toIndexExclusive - 1, toIndexExclusive)) {
      return first;
    }
    const minSum = this.#sumAt(toIndexExclusive - 1) - maxBytes;
    let low = Math.max(first, this.firstKnownIndex);
    if (this.#sumAt(low - 1) >= minSum) {
      return first;
    }
    let high = toIndexExclusive;
    // Invariant: `high` is a valid start, and no start below `low` is.
    while (low < high) {
      const middle = low + Math.floor((high - low) / 2);
      if (this.#sumAt(middle - 1) >= minSum) {
        high = middle;
      } else {
        low = middle + 1;
      }
    }
    return high;
  }

  #knows(fromIndex: LogIndex, toIndexExclusive: LogIndex): boolean {
    return fromIndex > this.#baseIndex && toIndexExclusive <= this.#lastIndex + 1;
  }

  /** Frees a slot in a full ring: grows the ring up to its capacity, and after that evicts the oldest sum. */
  #growOrEvict(): void {
    const slots = Math.min(this.#capacity + 1, this.#sums.length * 2);
    if (slots === this.#sums.length) {
      this.#baseIndex += 1;
      return;
    }
    const old = this.#sums;
    this.#sums = new Float64Array(slots);
    for (let index = this.#baseIndex; index <= this.#lastIndex; index += 1) {
      this.#setSum(index, old[index % old.length] ?? 0);
    }
  }

  #sumAt(index: LogIndex): number {
    return this.#sums[index % this.#sums.length] ?? 0;
  }

  #setSum(index: LogIndex, sum: number): void {
    this.#sums[index % this.#sums.length] = sum;
  }
}
