/** A histogram with exponential buckets, for averages and percentiles at a constant cost per value. */

/** The upper bound of the first bucket, in ms. Each further bucket doubles it. */
const FIRST_MS = 0.125;

const BUCKETS = 18;

/** The inclusive upper bounds of the buckets: 0.125 ms to 16 s. Longer durations go into an overflow bucket. */
export const BUCKET_ENDS_MS: readonly number[] = Object.freeze(
  Array.from({ length: BUCKETS }, (_, bucket) => FIRST_MS * 2 ** bucket),
);

/** Counts durations in ms. */
export class Histogram {
  /** The count of each bucket. The last element is the overflow bucket. */
  readonly counts: readonly number[];
  readonly #counts: number[] = new Array<number>(BUCKETS + 1).fill(0);
  #sumMs = 0;

  constructor() {
    this.counts = this.#counts;
  }

  get sumMs(): number {
    return this.#sumMs;
  }

  get count(): number {
    return this.#counts.reduce((sum, count) => sum + count, 0);
  }

  add(ms: number): void {
    const doublings = ms <= FIRST_MS ? 0 : ceilLog2(ms / FIRST_MS);
    const bucket = Math.min(doublings, BUCKETS);
    this.#counts[bucket] = (this.#counts[bucket] ?? 0) + 1;
    this.#sumMs += ms;
  }
}

/** Like `Math.ceil(Math.log2(value))` for a value from 1 to 2^32, but faster. */
function ceilLog2(value: number): number {
  return 32 - Math.clz32(Math.ceil(value) - 1);
}
