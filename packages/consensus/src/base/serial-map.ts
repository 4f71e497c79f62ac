/**
 * A map for increasing integer keys and short-lived values, implemented as a ring buffer with an overflow `Map`.
 *
 * With this access pattern, V8's `Map` constantly replaces its hash table, and each old table points to its successor.
 * Once one table is promoted to the old generation, all later tables and their values stay alive until the next full
 * garbage collection.
 */

/** Must be a power of two. A value that is still present when its slot is reused moves to the overflow map. */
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

  /** Returns the previous value of the key. */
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

  /** Removes and returns a value. */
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

  /** Removes the oldest value in the overflow map. */
  dropDisplaced(): void {
    const [key] = this.#displaced.keys();
    if (key !== undefined) {
      this.take(key);
    }
  }

  /** Returns all keys in ascending order. */
  #allKeys(): number[] {
    const keys = [...this.#displaced.keys()];
    for (let slot = 0; keys.length < this.#size; slot += 1) {
      if (this.#values[slot] !== undefined) {
        keys.push(this.#keys[slot] ?? 0);
      }
    }
    return keys.sort((a, b) => a - b);
  }

  /** Returns the values with keys in `[fromKey, toKey)`, in key order. */
  valuesIn(fromKey: number, toKey: number): Value[] {
    const keys =
      toKey - fromKey < this.#size
        ? Array.from({ length: toKey - fromKey }, (_, at) => fromKey + at)
        : this.#allKeys().filter((key) => key >= fromKey && key < toKey);
    return keys.map((key) => this.get(key)).filter((value) => value !== undefined);
  }

  /** Returns all values in key order. */
  values(): Value[] {
    return this.valuesIn(0, Number.POSITIVE_INFINITY);
  }
}
