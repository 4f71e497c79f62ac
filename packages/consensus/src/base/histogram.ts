/** Counts values in buckets: enough for averages and percentiles, at one addition each. */

/** The upper end of the first bucket, ms; each further one doubles it. */
const FIRST_MS = 0.125;

const BUCKETS = 18;

/** Upper ends in ms, inclusive: 0.125 ms to 16 s. What is longer is in a bucket after the last. */
export const BUCKET_ENDS_MS: readonly number[] = Object.freeze(
  Array.from({ length: BUCKETS }, (_, bucket) => FIRST_MS * 2 ** bucket),
);

/** Counts durations in ms. */
export class Histogram {
  /** One per bucket; the last is unbounded. */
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
    const bucket = ms <= FIRST_MS ? 0 : Math.min(BUCKETS, 32 - Math.clz32(Math.ceil(ms / FIRST_MS) - 1));
    this.#counts[bucket] = (this.#counts[bucket] ?? 0) + 1;
    this.#sumMs += ms;
  }
}
