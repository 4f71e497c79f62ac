/** Consecutive log entries in memory, addressed by log index. */
import { type Entry, lastIndexOf } from '../core/entry.ts';
import type { LogIndex } from '../core/ids.ts';

/** The array is compacted once at least this many slots, and at least half of all slots, are empty. */
const COMPACT_AT = 1024;

/**
 * A list of consecutive entries. Removing entries at either end takes amortized constant time per entry, and releases
 * them for garbage collection.
 */
export class EntryList {
  #slots: (Entry | undefined)[] = [];
  /** The number of empty slots at the front. */
  #head = 0;

  get first(): Entry | undefined {
    return this.#slots[this.#head];
  }

  get last(): Entry | undefined {
    return this.#slots.at(-1);
  }

  /** Appends an entry. The caller must have checked that it follows the last one. */
  push(entry: Entry): void {
    this.#slots.push(entry);
  }

  /** Removes and returns the first entry, if it ends at or before `index`. */
  shiftUpTo(index: LogIndex): Entry | undefined {
    const { first } = this;
    if (first === undefined || lastIndexOf(first) > index) {
      return undefined;
    }
    this.#slots[this.#head] = undefined;
    this.#head += 1;
    const isHalfEmpty = this.#head >= this.#slots.length / 2;
    if (this.#head >= COMPACT_AT && isHalfEmpty) {
      this.#slots = this.#slots.slice(this.#head);
      this.#head = 0;
    }
    return first;
  }

  /** Removes and returns the entry that contains `index` and all later ones. */
  removeFrom(index: LogIndex): readonly Entry[] {
    // Safe: the slots after the head are not empty.
    return this.#slots.splice(this.#slotOf(index)) as Entry[];
  }

  /** Returns the entries that overlap `[fromIndex, toIndex)`. It stops before the first entry that `fits` rejects. */
  slice(fromIndex: LogIndex, toIndex: LogIndex, fits?: (entry: Entry) => boolean): Entry[] {
    const entries: Entry[] = [];
    if (fromIndex >= toIndex) {
      return entries;
    }
    for (let slot = this.#slotOf(fromIndex); slot < this.#slots.length; slot += 1) {
      const entry = this.#slots[slot];
      if (entry === undefined || entry.logId.index >= toIndex) {
        break;
      }
      const isAccepted = fits?.(entry) ?? true;
      if (!isAccepted) {
        break;
      }
      entries.push(entry);
    }
    return entries;
  }

  /** Returns the slot of the first entry that ends at or after `index`, by binary search. */
  #slotOf(index: LogIndex): number {
    let low = this.#head;
    let high = this.#slots.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      // Safe: the slots after the head are not empty.
      if (lastIndexOf(this.#slots[middle] as Entry) < index) {
        low = middle + 1;
      } else {
        high = middle;
      }
    }
    return low;
  }
}
