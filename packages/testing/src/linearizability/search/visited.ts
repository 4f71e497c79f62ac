/**
 * The cache of the configurations that the search has visited (see `Configuration`).
 *
 * An operation is *placed* once the search has added it to the order. *Required* operations must be placed, and *open*
 * operations, whose outcome is unknown, may be left out.
 */

const WORD_BITS = 32;

/** A bit set of the placed operations, with an incrementally updated hash. */
export class PlacedSet {
  readonly #words: Uint32Array;
  #hash = 0;
  #count = 0;

  constructor(size: number) {
    this.#words = new Uint32Array(Math.ceil(size / WORD_BITS));
  }

  get count(): number {
    return this.#count;
  }

  /** The hash of the set, which does not depend on the order in which it was built. */
  get hash(): number {
    return this.#hash;
  }

  add(index: number): void {
    this.#flip(index);
    this.#count += 1;
  }

  delete(index: number): void {
    this.#flip(index);
    this.#count -= 1;
  }

  /**
   * Returns a copy of the words from `firstWord` to the last nonzero word. All bits before `firstWord` must be set,
   * because the last nonzero word is found by counting the remaining bits.
   */
  wordsFrom(firstWord: number): Uint32Array {
    let missing = this.#count - firstWord * WORD_BITS;
    let end = firstWord;
    while (missing > 0) {
      missing -= countBits(this.#words[end] ?? 0);
      end += 1;
    }
    return this.#words.slice(firstWord, end);
  }

  #flip(index: number): void {
    const word = index >>> 5;
    this.#words[word] = (this.#words[word] ?? 0) ^ (1 << (index & 31));
    this.#hash ^= mix(index);
  }
}

/** Returns the index of the word that holds an operation's bit. */
export function wordOf(index: number): number {
  return index >>> 5;
}

/** Hashes a small integer to 32 bits with two rounds of multiply and shift. */
function mix(value: number): number {
  let h = Math.imul(value + 0x9e3779b9, 0x85ebca6b);
  h = Math.imul(h ^ (h >>> 15), 0xc2b2ae35);
  return (h ^ (h >>> 13)) | 0;
}

function countBits(word: number): number {
  let n = word - ((word >>> 1) & 0x55555555);
  n = (n & 0x33333333) + ((n >>> 2) & 0x33333333);
  return Math.imul((n + (n >>> 4)) & 0x0f0f0f0f, 0x01010101) >>> 24;
}

/**
 * A state of the search. It consists of the placed required operations, the resulting state of the model, and the open
 * operations that were used.
 */
export interface Configuration {
  readonly hash: number;
  /** The position of `words[0]` in the bit set of placed operations. All bits before it are set. */
  readonly firstWord: number;
  readonly words: Uint32Array;
  readonly stateId: number;
  readonly open: Uint32Array;
}

interface Entry {
  readonly firstWord: number;
  readonly words: Uint32Array;
  readonly stateId: number;
  /** The sets of used open operations with which this entry was reached. None is a subset of another. */
  open: Uint32Array[];
  readonly next: Entry | undefined;
}

/**
 * Remembers the visited configurations, so that the search can skip a configuration if it has seen the same or a better
 * one. A configuration is *better* if it has the same required operations and state, but has used only a subset of the
 * open operations. Every continuation of the worse configuration is then possible from the better one too.
 */
export class Visited {
  readonly #entries = new Map<number, Entry>();
  #size = 0;

  /** Number of cached configurations. */
  get size(): number {
    return this.#size;
  }

  /** Adds a configuration. Returns false if it, or a better one, is already cached. */
  add(configuration: Configuration): boolean {
    const entry = this.#find(configuration);
    if (entry !== undefined) {
      return this.#addOpen(entry, configuration.open);
    }
    const { firstWord, words, stateId, open } = configuration;
    const hash = configuration.hash ^ mix(stateId);
    this.#entries.set(hash, { firstWord, words, stateId, open: [open], next: this.#entries.get(hash) });
    this.#size += 1;
    return true;
  }

  /** True if the configuration, or a better one, is cached. */
  has(configuration: Configuration): boolean {
    return this.#find(configuration)?.open.some((known) => isSubset(known, configuration.open)) ?? false;
  }

  /** Finds the entry with the same required operations placed and the same state. */
  #find({ hash, firstWord, words, stateId }: Configuration): Entry | undefined {
    let entry = this.#entries.get(hash ^ mix(stateId));
    while (entry !== undefined) {
      if (entry.stateId === stateId && entry.firstWord === firstWord && areEqual(entry.words, words)) {
        return entry;
      }
      entry = entry.next;
    }
    return undefined;
  }

  #addOpen(entry: Entry, open: Uint32Array): boolean {
    if (entry.open.some((known) => isSubset(known, open))) {
      return false;
    }
    const kept = entry.open.filter((known) => !isSubset(open, known));
    this.#size += kept.length + 1 - entry.open.length;
    kept.push(open);
    entry.open = kept;
    return true;
  }
}

function areEqual(a: Uint32Array, b: Uint32Array): boolean {
  if (a.length !== b.length) {
    return false;
  }
  for (let i = 0; i < a.length; i += 1) {
    if (a[i] !== b[i]) {
      return false;
    }
  }
  return true;
}

function isSubset(part: Uint32Array, whole: Uint32Array): boolean {
  for (let i = 0; i < part.length; i += 1) {
    if (((part[i] ?? 0) & ~(whole[i] ?? 0)) !== 0) {
      return false;
    }
  }
  return true;
}
