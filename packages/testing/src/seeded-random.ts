/** Seeded random numbers in independent streams, so that extra draws for one purpose do not affect any other. */
import type { Random } from 'zlayer-consensus/ports';

const TWO_TO_32 = 4_294_967_296;

/** The sfc32 generator: fast, small and good enough for choosing faults. It is not cryptographically secure. */
export class SeededRandom implements Random {
  readonly #seed: string;
  #a: number;
  #b: number;
  #c: number;
  #counter: number;

  /** The same seed always produces the same sequence. */
  constructor(seed: string | number) {
    this.#seed = String(seed);
    const word = wordsOf(this.#seed);
    this.#a = word();
    this.#b = word();
    this.#c = word();
    this.#counter = word();
    for (let round = 0; round < 12; round += 1) {
      this.#word();
    }
  }

  /** Returns an independent generator that depends only on the seed and `purpose`, not on earlier draws. */
  fork(purpose: string | number): SeededRandom {
    return new SeededRandom(`${this.#seed}/${purpose}`);
  }

  next(): number {
    return this.#word() / TWO_TO_32;
  }

  uniqueId(): string {
    const words = [this.#word(), this.#word(), this.#word(), this.#word()];
    return words.map((word) => word.toString(16).padStart(8, '0')).join('');
  }

  /** An integer in `[0, limit)`. */
  below(limit: number): number {
    return Math.floor(this.next() * limit);
  }

  /** An integer in `[min, max]`. */
  integer(min: number, max: number): number {
    return min + this.below(max - min + 1);
  }

  /** A number in `[min, max)`, in steps of 1/1024 so that times stay short in a trace. */
  between(min: number, max: number): number {
    return Math.floor((min + this.next() * (max - min)) * 1024) / 1024;
  }

  chance(probability: number): boolean {
    return this.next() < probability;
  }

  pick<Item>(items: readonly Item[]): Item {
    const item = items[this.below(items.length)];
    if (item === undefined) {
      throw new RangeError('cannot pick from an empty list');
    }
    return item;
  }

  /** Picks a key with a probability proportional to its weight. */
  weighted<Choice extends string>(weights: Readonly<Record<Choice, number>>): Choice {
    // Safe: the keys of the record are the choices.
    const choices = Object.entries(weights) as [Choice, number][];
    let rest = this.next() * choices.reduce((sum, [, weight]) => sum + weight, 0);
    for (const [choice, weight] of choices) {
      rest -= weight;
      if (rest < 0) {
        return choice;
      }
    }
    throw new RangeError('at least one weight must be positive');
  }

  /** Selects each item with the given probability, preserving order. */
  subset<Item>(items: readonly Item[], probability: number): Item[] {
    return items.filter(() => this.chance(probability));
  }

  shuffle<Item>(items: readonly Item[]): Item[] {
    const left = [...items];
    const shuffled: Item[] = [];
    while (left.length > 0) {
      shuffled.push(...left.splice(this.below(left.length), 1));
    }
    return shuffled;
  }

  #word(): number {
    const sum = (((this.#a + this.#b) | 0) + this.#counter) | 0;
    this.#counter = (this.#counter + 1) | 0;
    this.#a = this.#b ^ (this.#b >>> 9);
    this.#b = (this.#c + (this.#c << 3)) | 0;
    this.#c = (((this.#c << 21) | (this.#c >>> 11)) + sum) | 0;
    return sum >>> 0;
  }
}

/** Returns a generator of 32-bit words that depend on every character of `text`. */
function wordsOf(text: string): () => number {
  let hash = 1_779_033_703 ^ text.length;
  for (let position = 0; position < text.length; position += 1) {
    hash = Math.imul(hash ^ text.charCodeAt(position), 3_432_918_353);
    hash = (hash << 13) | (hash >>> 19);
  }
  return () => {
    hash = Math.imul(hash ^ (hash >>> 16), 2_246_822_507);
    hash = Math.imul(hash ^ (hash >>> 13), 3_266_489_909);
    hash ^= hash >>> 16;
    return hash >>> 0;
  };
}
