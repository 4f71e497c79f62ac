/** Selects the first `limit` items in a given order without sorting all items. */

/** The buffer holds `2 * limit` plus this many items before it is sorted and truncated. */
const SLACK = 32;

export class TopK<T> {
  readonly #order: ((left: T, right: T) => number) | null;
  readonly #limit: number;
  #buffer: T[] = [];
  #count = 0;
  /** The last of the best `limit` items so far. An item that does not sort before it can be dropped. */
  #last: T | undefined;

  /**
   * Items that compare equal keep the order in which they were added. If `order` is `null`, all items keep that order.
   * `limit` must be at least 1.
   */
  constructor(order: ((left: T, right: T) => number) | null, limit: number) {
    this.#order = order;
    this.#limit = limit;
  }

  /** The number of items added, including dropped ones. */
  get count(): number {
    return this.#count;
  }

  add(item: T): void {
    this.#count += 1;
    if (this.#last !== undefined) {
      const isBeyondLimit = this.#order === null || this.#order(item, this.#last) >= 0;
      if (isBeyondLimit) {
        return;
      }
    }
    this.#buffer.push(item);
    if (this.#buffer.length < 2 * this.#limit + SLACK) {
      return;
    }
    this.#buffer = this.take();
    this.#last = this.#buffer.at(-1);
  }

  /** Returns at most `limit` items, sorted. */
  take(): T[] {
    if (this.#order !== null) {
      this.#buffer.sort(this.#order);
    }
    return this.#buffer.slice(0, this.#limit);
  }
}
