/**
 * The sizes and boundaries of the most recent entries, so that the core can limit appends and windows by bytes without
 * reading entries. The sizes are stored as prefix sums, so the size of any range is one subtraction.
 */
import { isCounter, type LogIndex } from '../ids.ts';

const DEFAULT_CAPACITY = 65_536;
const INITIAL_SLOTS = 8;

/** The size of the entries after the previous range, up to and including `lastIndex`. */
export interface RangeSize {
  readonly lastIndex: LogIndex;
  /** A non-negative integer. */
  readonly sizeBytes: number;
}

export interface LogSizesOptions {
  /** The number of sizes to retain, at least 1. */
  readonly capacity?: number | undefined;
  /** The entries that the log had when the node started, in ascending order. */
  readonly stored?: readonly RangeSize[] | undefined;
}

/**
 * ```text
 *   position     base | first known ... last
 *   last index   e0   | e1 e2 e3 ...    en
 *   sum          s0   | s1 s2 s3 ...    sn       bytes of (a, b] = sum(b) - sum(a)
 * ```
 *
 * Positions number the entries. An entry belongs to a range of indexes if its last index does. The values are stored in
 * ring buffers that evict the oldest. A sum is exact up to 2^53 bytes.
 */
export class LogSizes {
  readonly #capacity: number;
  /** The entries that the log had when the node started. Each range is recorded as if it were one entry. */
  readonly #stored: LogSizes | null;
  /** The values of position p are in slot p modulo the length. Valid from `#base` to `#last`. */
  #sums: Float64Array;
  #lastIndexes: Float64Array;
  /** The position before the first entry of known size. */
  #base = 0;
  #last = 0;

  /** Starts empty, expecting the entry after `lastIndex`. */
  constructor(lastIndex: LogIndex, { capacity = DEFAULT_CAPACITY, stored = [] }: LogSizesOptions = {}) {
    if (!isCounter(capacity) || capacity < 1) {
      throw new RangeError(`capacity must be a positive integer, not ${capacity}`);
    }
    this.#capacity = capacity;
    this.#stored = stored.length === 0 ? null : sizesOfRanges(stored);
    this.#sums = new Float64Array(Math.min(capacity + 1, INITIAL_SLOTS));
    this.#lastIndexes = new Float64Array(this.#sums.length);
    this.resetTo(lastIndex);
  }

  /** The index of the oldest entry of known size; the last index plus one if no size is known. */
  get firstKnownIndex(): LogIndex {
    return this.#lastIndexAt(this.#base) + 1;
  }

  /** Grows by the size of each appended entry, however many sizes are evicted. Only a truncation or a reset lowers it. */
  get totalBytes(): number {
    return this.#sumAt(this.#last);
  }

  /** Records the size of the next entry, which occupies `count` indexes. */
  append(bytes: number, count = 1): void {
    if (!isCounter(bytes)) {
      throw new RangeError(`entry size must be a non-negative integer, not ${bytes}`);
    }
    const sum = this.#sumAt(this.#last) + bytes;
    const lastIndex = this.#lastIndexAt(this.#last) + count;
    const usedSlots = this.#last + 1 - this.#base;
    if (usedSlots === this.#sums.length) {
      this.#growOrEvict();
    }
    this.#last += 1;
    this.#set(this.#last, lastIndex, sum);
  }

  /** Removes the sizes from `index` on, where an entry must begin. Does nothing if `index` is beyond the end. */
  truncateFrom(index: LogIndex): void {
    if (index < this.firstKnownIndex) {
      this.resetTo(index - 1);
    } else {
      this.#last = this.#positionBefore(index);
    }
  }

  /** Removes all sizes. The log continues after `lastIndex`. */
  resetTo(lastIndex: LogIndex): void {
    this.#base = 0;
    this.#last = 0;
    this.#set(0, lastIndex, 0);
  }

  /** True if `index` is known to belong to an entry that begins before it. */
  isWithinEntry(index: LogIndex): boolean {
    return this.#knows(index, index + 1) && this.#lastIndexAt(this.#positionBefore(index)) !== index - 1;
  }

  /** Rounds `index` down to the end of an entry. Returns it unchanged if the entry's boundaries are unknown. */
  roundDown(index: LogIndex): LogIndex {
    return this.#knows(index, index + 1) ? this.#lastIndexAt(this.#positionBefore(index + 1)) : index;
  }

  /** Returns the total size of `[fromIndex, toIndexExclusive)`; `null` if any of the sizes is unknown. */
  bytesBetween(fromIndex: LogIndex, toIndexExclusive: LogIndex): number | null {
    if (fromIndex >= toIndexExclusive) {
      return 0;
    }
    if (!this.#knows(fromIndex, toIndexExclusive)) {
      return null;
    }
    return this.#sumAt(this.#positionBefore(toIndexExclusive)) - this.#sumAt(this.#positionBefore(fromIndex));
  }

  /** Like `bytesBetween`, but ignores the older entries whose size is unknown. */
  knownBytesBetween(fromIndex: LogIndex, toIndexExclusive: LogIndex): number {
    return this.bytesBetween(Math.max(fromIndex, this.firstKnownIndex), toIndexExclusive) ?? 0;
  }

  /**
   * Returns the exclusive end of the longest range from `fromIndex` that ends with a whole entry, and has at most
   * `maxIndexes` indexes and `maxBytes` bytes. The range always has at least one entry, so that an oversized entry can
   * be sent. Returns `fromIndex` if the given range is empty, and `null` if any of its sizes is unknown.
   */
  endWithin(fromIndex: LogIndex, toIndexExclusive: LogIndex, maxIndexes: number, maxBytes: number): LogIndex | null {
    if (fromIndex >= toIndexExclusive) {
      return fromIndex;
    }
    if (!this.#knows(fromIndex, toIndexExclusive)) {
      return null;
    }
    const before = this.#positionBefore(fromIndex);
    const byIndexes = this.#positionBefore(Math.min(toIndexExclusive, fromIndex + maxIndexes));
    const byBytes = this.#lastBelow(this.#sums, this.#sumAt(before) + maxBytes + 1);
    const lastWithinLimits = Math.min(byIndexes, byBytes);
    const lastPosition = Math.max(before + 1, lastWithinLimits);
    return this.#lastIndexAt(lastPosition) + 1;
  }

  /**
   * Returns the start of the longest range before `toIndexExclusive` that has at most `maxIndexes` indexes and
   * `maxBytes` bytes. It may lie within an entry. Entries from before the node started count as their store
   * has reported, and other entries of unknown size as 0 bytes.
   */
  startWithin(toIndexExclusive: LogIndex, maxIndexes: number, maxBytes: number): LogIndex {
    const first = toIndexExclusive - maxIndexes;
    const leftBytes = maxBytes - this.knownBytesBetween(0, toIndexExclusive);
    if (leftBytes >= 0) {
      const stored = this.#stored;
      if (stored === null) {
        return first;
      }
      const end = Math.min(toIndexExclusive, stored.#lastIndexAt(stored.#last) + 1, this.firstKnownIndex);
      return Math.max(first, stored.startWithin(end, maxIndexes, leftBytes));
    }
    const minSum = this.#sumAt(this.#base) - leftBytes;
    const lastExcludedPosition = this.#lastBelow(this.#sums, minSum) + 1;
    return Math.max(first, this.#lastIndexAt(lastExcludedPosition) + 1);
  }

  #knows(fromIndex: LogIndex, toIndexExclusive: LogIndex): boolean {
    return fromIndex >= this.firstKnownIndex && toIndexExclusive <= this.#lastIndexAt(this.#last) + 1;
  }

  /** Returns the position of the last entry that ends before `index`. */
  #positionBefore(index: LogIndex): number {
    return this.#lastBelow(this.#lastIndexes, index);
  }

  /** Returns the last position whose value is less than `limit`, or `#base` if there is none, by binary search. */
  #lastBelow(ring: Float64Array, limit: number): number {
    let low = this.#base;
    let high = this.#last;
    while (low < high) {
      const middle = low + Math.ceil((high - low) / 2);
      if ((ring[middle % ring.length] ?? 0) < limit) {
        low = middle;
      } else {
        high = middle - 1;
      }
    }
    return low;
  }

  /** Frees a slot in a full ring: grows the ring up to its capacity, and after that evicts the oldest entry. */
  #growOrEvict(): void {
    const slots = Math.min(this.#capacity + 1, this.#sums.length * 2);
    if (slots === this.#sums.length) {
      this.#base += 1;
      return;
    }
    const sums = this.#sums;
    const lastIndexes = this.#lastIndexes;
    this.#sums = new Float64Array(slots);
    this.#lastIndexes = new Float64Array(slots);
    for (let position = this.#base; position <= this.#last; position += 1) {
      this.#set(position, lastIndexes[position % sums.length] ?? 0, sums[position % sums.length] ?? 0);
    }
  }

  #sumAt(position: number): number {
    return this.#sums[position % this.#sums.length] ?? 0;
  }

  #lastIndexAt(position: number): LogIndex {
    return this.#lastIndexes[position % this.#sums.length] ?? 0;
  }

  #set(position: number, lastIndex: LogIndex, sum: number): void {
    this.#lastIndexes[position % this.#sums.length] = lastIndex;
    this.#sums[position % this.#sums.length] = sum;
  }
}

/** @throws RangeError if a size is invalid, or the ranges do not ascend */
function sizesOfRanges(ranges: readonly RangeSize[]): LogSizes {
  const sizes = new LogSizes(0, { capacity: ranges.length });
  let previousIndex = 0;
  for (const { lastIndex, sizeBytes } of ranges) {
    if (!isCounter(lastIndex) || lastIndex <= previousIndex) {
      throw new RangeError(`the sizes of the log store must ascend, but index ${lastIndex} follows ${previousIndex}`);
    }
    sizes.append(sizeBytes, lastIndex - previousIndex);
    previousIndex = lastIndex;
  }
  return sizes;
}
