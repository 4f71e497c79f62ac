/** The most keys that are searched one by one. */
const LISTED_KEYS_MAX = 8;

/**
 * A map whose keys are objects, for the few that most commands create. A `Map` allocates a table, and gives each new key
 * a hash, which together cost more than such a command.
 */
export class IdentityMap<Value> {
  readonly #keys: object[] = [];
  readonly #values: Value[] = [];
  #others: Map<object, Value> | null = null;

  get(key: object): Value | undefined {
    const keys = this.#keys;
    for (let at = 0; at < keys.length; at += 1) {
      if (keys[at] === key) {
        return this.#values[at];
      }
    }
    return this.#others?.get(key);
  }

  /** A key that is present must get the value that it has. */
  add(key: object, value: Value): void {
    if (this.#keys.length < LISTED_KEYS_MAX) {
      this.#keys.push(key);
      this.#values.push(value);
    } else {
      this.#others ??= new Map();
      this.#others.set(key, value);
    }
  }
}
