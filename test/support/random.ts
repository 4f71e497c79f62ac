/** A seeded pseudo-random number generator (mulberry32). */
export class Random {
  #state: number;

  constructor(seed: number) {
    this.#state = seed >>> 0;
  }

  /** At least 0 and less than 1. */
  next(): number {
    this.#state = (this.#state + 0x6d2b79f5) >>> 0;
    let mixed = Math.imul(this.#state ^ (this.#state >>> 15), this.#state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32;
  }

  /** Returns an integer from 0 to `limit - 1`. */
  below(limit: number): number {
    return Math.floor(this.next() * limit);
  }

  pick<T>(choices: readonly [T, ...T[]]): T {
    return choices[this.below(choices.length)] ?? choices[0];
  }

  /** Returns true with probability 1 / `count`. */
  once(count: number): boolean {
    return this.below(count) === 0;
  }

  list<T>(maxLength: number, make: () => T): readonly T[] {
    return Array.from({ length: this.below(maxLength + 1) }, make);
  }
}

/** The same generator as a function. */
export function seededRandom(seed: number): () => number {
  const random = new Random(seed);
  return () => random.next();
}

/** The seed of all randomized tests. It is fixed, so that a run can be repeated; `TEST_SEED=7 npm test` tries another. */
export const TEST_SEED: number = Number(process.env['TEST_SEED'] ?? 1);
if (!Number.isSafeInteger(TEST_SEED) || TEST_SEED < 1) {
  throw new RangeError(`TEST_SEED must be a positive integer, got ${process.env['TEST_SEED']}`);
}
