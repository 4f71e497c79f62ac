/**
 * A map for keys that count up, and values that soon go again.
 *
 * A `Map` that is used so makes a new table all the time, and each table that it leaves points to the next. Once one of
 * them is old, the garbage collector takes all later ones for alive, with what was in them, until its next full run.
 */

/** A power of two. What is still there when so many more have come moves into a `Map`. */
const SLOTS = 2048;

export class SerialMap<Value extends object> {
  readonly #keys = new Float64Array(SLOTS);
  readonly #values = new Array<Value | undefined>(SLOTS).fill(undefined);
  readonly #displaced = new Map<number, Value>();
  #size = 0;

  get size(): number {
    return this.#size;
  }

  get(key: number): Value | undefined {
    const slot = key & (SLOTS - 1);
    if (this.#keys[slot] === key) {
      return this.#values[slot];
    }
    return this.#displaced.size === 0 ? undefined : this.#displaced.get(key);
  }

  /** Returns what was there. */
  set(key: number, value: Value): Value | undefined {
    const before = this.take(key);
    const slot = key & (SLOTS - 1);
    const other = this.#values[slot];
    if (other !== undefined) {
      this.#displaced.set(this.#keys[slot] ?? 0, other);
    }
    this.#keys[slot] = key;
    this.#values[slot] = value;
    this.#size += 1;
    return before;
  }

  /** Removes a value, and returns it. */
  take(key: number): Value | undefined {
    const value = this.get(key);
    if (value === undefined) {
      return undefined;
    }
    const slot = key & (SLOTS - 1);
    if (this.#keys[slot] === key) {
      this.#values[slot] = undefined;
    } else {
      this.#displaced.delete(key);
    }
    this.#size -= 1;
    return value;
  }

  /** Forgets the first of those that later keys have moved into the `Map`. */
  dropDisplaced(): void {
    const [key] = this.#displaced.keys();
    if (key !== undefined) {
      this.take(key);
    }
  }

  /** Those that are there now, in ascending order. */
  #allKeys(): number[] {
    const keys = [...this.#displaced.keys()];
    for (let slot = 0; keys.length < this.#size; slot += 1) {
      if (this.#values[slot] !== undefined) {
        keys.push(this.#keys[slot] ?? 0);
      }
    }
    return keys.sort((a, b) => a - b);
  }

  /** Those with the keys from `fromKey` to before `toKey`, in that order. */
  valuesIn(fromKey: number, toKey: number): Value[] {
    const keys =
      toKey - fromKey < this.#size
        ? Array.from({ length: toKey - fromKey }, (_, at) => fromKey + at)
        : this.#allKeys().filter((key) => key >= fromKey && key < toKey);
    return keys.map((key) => this.get(key)).filter((value) => value !== undefined);
  }

  /** Those that are there now, by their keys. */
  values(): Value[] {
    return this.valuesIn(0, Number.POSITIVE_INFINITY);
  }
}
