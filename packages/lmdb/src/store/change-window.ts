/** A *window* holds the changes of the entries between two writes of the state. */

import type { RowSum } from '../rows/row-sums.ts';
import type { RowChange } from '../rows/sorted-changes.ts';
import type { RowKey, RowRange } from '../rows/state-key.ts';
import { KeyIndex, NO_SLOT, type Slot } from './key-index.ts';
import { ValueBuffer } from './value-buffer.ts';

/** The memory that a row takes besides its key and its value: the head of a string, its fields, and its index entries. */
const ROW_BYTES = 100;

/** The fields of a slot. `size` is that of the value, or `REMOVED`. `isStored` is 1 if the row exists below the window. */
const FIELD = Object.freeze({ place: 0, size: 1, hash: 2, isStored: 3 });
const FIELD_COUNT = 4;
const REMOVED = -1;

/**
 * It changes only between groups of entries, never while a transaction is open, so a scan needs no copy of it. The rows
 * *below* it are those of the state without its changes.
 *
 * A row that comes and goes within the window, as in a queue, keeps its slot but is no change: there is nothing to write,
 * and nothing to pass in a scan.
 */
export class ChangeWindow {
  /** The number of changes. */
  count = 0;
  /** The number of stored rows that were removed, and that a scan may have to pass. Its owner counts them. */
  removalCount = 0;
  readonly #index = new KeyIndex();
  readonly #values = new ValueBuffer();
  #fields = new Float64Array(16 * FIELD_COUNT);
  #keyBytes = 0;

  /** The approximate memory of the window. About half of it is in the heap. */
  get sizeBytes(): number {
    return this.#keyBytes + this.#values.sizeBytes;
  }

  /** Returns `NO_SLOT` if the window knows nothing of the row. @param hash - The result of `hashOfKey`. */
  find(key: RowKey, hash: number): Slot {
    return this.#index.find(key, hash);
  }

  /** Returns `null` for a removed row. The bytes are valid until the row is set again. */
  valueAt(slot: Slot): Uint8Array | null {
    const sizeBytes = this.#field(slot, FIELD.size);
    return sizeBytes === REMOVED ? null : this.#values.at(this.#field(slot, FIELD.place), sizeBytes);
  }

  /** Like `valueAt`, for the row's share in the sums. */
  sumAt(slot: Slot): RowSum | null {
    const sizeBytes = this.#field(slot, FIELD.size);
    return sizeBytes === REMOVED ? null : { hash: this.#field(slot, FIELD.hash), sizeBytes };
  }

  /** True if the row exists below the window. */
  isStoredAt(slot: Slot): boolean {
    return this.#field(slot, FIELD.isStored) === 1;
  }

  /** Gives a slot to a row that has none. The row counts as removed until it is set. */
  add(key: RowKey, hash: number, isStored: boolean): Slot {
    const slot = this.#index.add(key, hash);
    if (slot * FIELD_COUNT === this.#fields.length) {
      const grown = new Float64Array(2 * this.#fields.length);
      grown.set(this.#fields);
      this.#fields = grown;
    }
    this.#fields[slot * FIELD_COUNT + FIELD.size] = REMOVED;
    this.#fields[slot * FIELD_COUNT + FIELD.isStored] = Number(isStored);
    this.#keyBytes += ROW_BYTES + key.length;
    if (isStored) {
      this.#index.list(slot);
      this.count += 1;
    }
    return slot;
  }

  /** Copies a value into the window. @param hash - The row's hash in the sums. */
  set(slot: Slot, value: Uint8Array | null, hash: number): void {
    const fields = this.#fields;
    const start = slot * FIELD_COUNT;
    const [oldSize, size] = [this.#field(slot, FIELD.size), value?.length ?? REMOVED];
    if (size !== oldSize) {
      this.#values.release(this.#field(slot, FIELD.place), oldSize);
      fields[start + FIELD.place] = value === null ? 0 : this.#values.allocate(size);
      fields[start + FIELD.size] = size;
    }
    fields[start + FIELD.hash] = hash;
    if (value !== null) {
      this.valueAt(slot)?.set(value);
    }
    const isStored = this.isStoredAt(slot);
    if (!isStored && oldSize === REMOVED && size !== REMOVED) {
      this.#index.list(slot);
      this.count += 1;
    } else if (!isStored && oldSize !== REMOVED && size === REMOVED) {
      this.#index.unlist(slot);
      this.count -= 1;
    }
  }

  hasChangesIn(range: RowRange): boolean {
    return this.count > 0 && this.#index.cursor(range)() !== NO_SLOT;
  }

  /** Yields the changes in a range, as a source for `mergedRows`. */
  *changesIn(range: RowRange): Generator<RowChange, void> {
    const next = this.#index.cursor(range);
    for (let slot = next(); slot !== NO_SLOT; slot = next()) {
      yield [this.#index.keys[slot] ?? '', this.valueAt(slot)];
    }
  }

  /** Returns the number of rows that the window adds to a range, minus the number that it removes. */
  addedRows(range: RowRange): number {
    const next = this.#index.cursor(range);
    let count = 0;
    for (let slot = next(); slot !== NO_SLOT; slot = next()) {
      count += Number(this.#field(slot, FIELD.size) !== REMOVED) - this.#field(slot, FIELD.isStored);
    }
    return count;
  }

  #field(slot: Slot, field: number): number {
    return this.#fields[slot * FIELD_COUNT + field] ?? 0;
  }
}
