/** Numbers objects in the order in which they are met. */
import { ObjectMap } from './object-map.ts';

/** Up to this many, a linear search is faster. */
const LISTED_MAX = 8;

export class ObjectIds {
  readonly #listed: object[] = [];
  #others: ObjectMap<number> | null = null;
  #count = 0;

  /** How many were met; the next new one gets this number. */
  get count(): number {
    return this.#count;
  }

  /** The number of an object that was met before, or `null` when it is new. */
  register(object: object): number | null {
    const listed = this.#listed.indexOf(object);
    if (listed !== -1) {
      return listed;
    }
    const id = this.#others?.get(object);
    if (id !== undefined) {
      return id;
    }
    if (this.#count < LISTED_MAX) {
      this.#listed.push(object);
    } else {
      this.#others ??= new ObjectMap();
      this.#others.add(object, this.#count);
    }
    this.#count += 1;
    return null;
  }

  clear(): void {
    // Popping keeps the array's capacity.
    while (this.#listed.length > 0) {
      this.#listed.pop();
    }
    this.#others = null;
    this.#count = 0;
  }
}
