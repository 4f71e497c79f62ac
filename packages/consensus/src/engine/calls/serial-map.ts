/**
 * A map for increasing integer keys and short-lived values, implemented as a ring buffer with an overflow `Map`.
 *
 * With this access pattern, V8's `Map` constantly replaces its hash table, and each old table points to its successor.
 * Once one table is promoted to the old generation, all later tables and their values stay alive until the next full
 * garbage collection.
 */

/**
 * The smallest and largest size of the ring, both powers of two. A value whose slot is reused moves to the overflow
 * map.
 */
const SLOTS_MIN = 8;
const SLOTS_MAX = 2048;

export class SerialMap<Value extends object> {
  #keys = new Float64Array(SLOTS_MIN);
  #values = new Array<Value | undefined>(SLOTS_MIN).fill(undefined);
  #mask = SLOTS_MIN - 1;
  readonly #displaced = new Map<number, Value>();
  #size = 0;

  get size(): number {
    return this.#size;
  }

  get(key: number): Value | undefined {
    const slot = key & this.#mask;
    if (this.#keys[slot] === key) {
      return this.#values[slot];
    }
    return this.#displaced.size === 0 ? undefined : this.#displaced.get(key);
  }

  /** Sets the value of a key, and returns its previous value. */
  set(key: number, value: Value): Value | undefined {
    const before = this.take(key);
    const slotCount = this.#values.length;
    const isHalfFull = this.#size >= slotCount / 2;
    if (isHalfFull && slotCount < SLOTS_MAX) {
      this.#grow();
    }
    const slot = key & this.#mask;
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
    const slot = key & this.#mask;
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

  /**
   * Enlarges the ring. No values collide, because keys with different slots also have different slots in a larger ring.
   */
  #grow(): void {
    const [keys, values] = [this.#keys, this.#values];
    const slots = 4 * values.length;
    // An unused slot must not match a key of the overflow map.
    this.#keys = new Float64Array(slots).fill(Number.NaN);
    this.#values = new Array<Value | undefined>(slots).fill(undefined);
    this.#mask = slots - 1;
    for (const [slot, key] of keys.entries()) {
      if (values[slot] !== undefined) {
        this.#keys[key & this.#mask] = key;
        this.#values[key & this.#mask] = values[slot];
      }
    }
  }

  /** Returns all keys in ascending order. */
  #allKeys(): number[] {
    const keys = [...this.#displaced.keys()];
    let slot = 0;
    while (keys.length < this.#size) {
      if (this.#values[slot] !== undefined) {
        keys.push(this.#keys[slot] ?? 0);
      }
      slot += 1;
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
