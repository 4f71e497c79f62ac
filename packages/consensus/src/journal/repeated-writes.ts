/**
 * Keeps the undo records of a long command in proportion to what it changes. `sort`, and a native method that is called
 * on a view, write every item of an array, so the records of a loop would otherwise grow with the square of its length.
 *
 * Looking for repetitions costs more than a record. So only every `SAMPLE_COST`th record is examined, which soon finds
 * each container that is written often.
 */

/** The cost of the records between two samples. A record costs 1, and 1 more for each item that it holds. */
export const SAMPLE_COST = 64;

export class RepeatedWrites {
  /** For each sampled object or collection, the keys that have a record. The first record of a key restores it. */
  readonly #recordedKeys = new Map<object, Set<unknown>>();
  /** For each sampled array, the estimated cost of its records; `null` once it is saved whole. */
  readonly #arrayCosts = new Map<unknown[], number | null>();

  hasRecord(container: object, key: unknown): boolean {
    return this.#recordedKeys.get(container)?.has(key) === true;
  }

  onRecord(container: object, key: unknown, isSample: boolean): void {
    const keys = this.#recordedKeys.get(container);
    if (keys !== undefined) {
      keys.add(key);
    } else if (isSample) {
      this.#recordedKeys.set(container, new Set([key]));
    }
  }

  isSaved(array: unknown[]): boolean {
    return this.#arrayCosts.get(array) === null;
  }

  /** True if a copy of the array is smaller than the records that it has. */
  isWorthSaving(array: unknown[]): boolean {
    return (this.#arrayCosts.get(array) ?? 0) > array.length;
  }

  onArraySample(array: unknown[], cost: number): void {
    this.#arrayCosts.set(array, (this.#arrayCosts.get(array) ?? 0) + Math.max(cost, SAMPLE_COST));
  }

  onSaved(array: unknown[]): void {
    this.#arrayCosts.set(array, null);
  }
}
