/** A map from objects without the limits of a `Map`. */

/** A `Map` holds at most 2 ** 24 keys, and rehashes all at once when it grows: 20 ms at this size. */
const PART_KEYS_MAX = 2 ** 20;

export class ObjectMap<Value extends number | object> {
  readonly #full: Map<object, Value>[] = [];
  #last = new Map<object, Value>();

  get(key: object): Value | undefined {
    const value = this.#last.get(key);
    if (value !== undefined) {
      return value;
    }
    for (const part of this.#full) {
      const found = part.get(key);
      if (found !== undefined) {
        return found;
      }
    }
    return undefined;
  }

  /** For a key that is not there yet. */
  add(key: object, value: Value): void {
    if (this.#last.size >= PART_KEYS_MAX) {
      this.#full.push(this.#last);
      this.#last = new Map();
    }
    this.#last.set(key, value);
  }
}
