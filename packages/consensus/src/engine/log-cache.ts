/** The newest log entries, held in memory for the replicators, the applier and change feeds. */
import { EntryList } from '../base/entry-list.ts';
import { type Entry, entryBytes, lastIndexOf } from '../core/entry.ts';
import type { LogIndex } from '../core/ids.ts';

/** The memory that an entry's objects use in addition to its encoded size. */
const OBJECTS_BYTES = 208;

/**
 * This much is retained even when no component is known to need it, for change feeds and for the followers of a new
 * leader. Retaining more lengthens garbage collection pauses, because surviving objects are copied twice.
 */
const TAIL_BYTES = 256 * 1024;

export class LogCache {
  readonly #maxBytes: number;
  #entries = new EntryList();
  #lastIndex: LogIndex;
  #bytes = 0;

  constructor(lastIndex: LogIndex, maxBytes: number) {
    this.#lastIndex = lastIndex;
    this.#maxBytes = maxBytes;
  }

  get firstIndex(): LogIndex {
    return this.#entries.first?.logId.index ?? this.#lastIndex + 1;
  }

  get lastIndex(): LogIndex {
    return this.#lastIndex;
  }

  get bytes(): number {
    return this.#bytes;
  }

  append(entries: readonly Entry[]): void {
    for (const entry of entries) {
      this.#entries.push(entry);
      this.#lastIndex = lastIndexOf(entry);
      this.#bytes += memoryBytes(entry);
    }
  }

  /** @throws RangeError if `fromIndex` lies within a cached entry */
  truncate(fromIndex: LogIndex): void {
    this.#lastIndex = Math.min(this.#lastIndex, fromIndex - 1);
    for (const entry of this.#entries.removeFrom(fromIndex)) {
      if (entry.logId.index < fromIndex) {
        throw new RangeError(`cannot truncate from ${fromIndex}, within the entry at ${entry.logId.index}`);
      }
      this.#bytes -= memoryBytes(entry);
    }
  }

  /** Empties the cache. The next entry to be appended contains `lastIndex + 1`. */
  reset(lastIndex: LogIndex): void {
    this.#entries = new EntryList();
    this.#lastIndex = lastIndex;
    this.#bytes = 0;
  }

  /** Returns the whole entries that overlap `[fromIndex, toIndex)`, or `null` unless all of them are cached. */
  slice(fromIndex: LogIndex, toIndex: LogIndex): readonly Entry[] | null {
    if (fromIndex < this.firstIndex || toIndex > this.lastIndex + 1) {
      return null;
    }
    return this.#entries.slice(fromIndex, toIndex);
  }

  /**
   * Evicts entries up to `index`, oldest first, while the cache exceeds its limit. A component that still needs them,
   * such as a slow state machine, reads them from the log store.
   */
  evictTo(index: LogIndex): void {
    this.#evict(index, this.#maxBytes);
  }

  /**
   * Evicts entries up to `index`, which the disk, the state machine and the peers already have, except for a short
   * tail.
   */
  releaseTo(index: LogIndex): void {
    this.#evict(index, TAIL_BYTES);
  }

  /** Evicts all entries that end at or before `index`, which were purged from the log. */
  purgeTo(index: LogIndex): void {
    this.#evict(index, 0);
  }

  #evict(index: LogIndex, maxBytes: number): void {
    while (this.#bytes > maxBytes) {
      const entry = this.#entries.shiftUpTo(index);
      if (entry === undefined) {
        return;
      }
      this.#bytes -= memoryBytes(entry);
    }
  }
}

function memoryBytes(entry: Entry): number {
  return entryBytes(entry) + OBJECTS_BYTES;
}
