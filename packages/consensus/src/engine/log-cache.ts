/**
 * The newest log entries, held in memory for the persister, the replicators and the applier. Repeated requests for the
 * same range return the same array, so that it is encoded only once however often it is sent or written.
 */
import { type Entry, entryBytes } from '../core/entry.ts';
import type { LogIndex } from '../core/ids.ts';

/** The memory that an entry's objects use in addition to its encoded size. */
const OBJECTS_BYTES = 208;

/**
 * This much is retained even when no component is known to need it, for change feeds and for the followers of a new
 * leader. Retaining more lengthens garbage collection pauses, because surviving objects are copied twice.
 */
const TAIL_BYTES = 256 * 1024;

/** The array is compacted once it has at least this many evicted slots. */
const COMPACT_AT = 4096;

export class LogCache {
  readonly #maxBytes: number;
  #entries: (Entry | undefined)[] = [];
  /** The number of evicted slots at the front of the array. */
  #head = 0;
  /** The log index of slot 0. */
  #base: LogIndex;
  #bytes = 0;
  /** Separate from `#lastSlice`, because the applier requests older entries between the write and replication. */
  #lastAppended: readonly Entry[] = [];
  #lastSlice: readonly Entry[] = [];

  constructor(lastIndex: LogIndex, maxBytes: number) {
    this.#base = lastIndex + 1;
    this.#maxBytes = maxBytes;
  }

  get firstIndex(): LogIndex {
    return this.#base + this.#head;
  }

  get lastIndex(): LogIndex {
    return this.#base + this.#entries.length - 1;
  }

  get bytes(): number {
    return this.#bytes;
  }

  append(entries: readonly Entry[]): void {
    if (entries.length === 0) {
      return;
    }
    for (const entry of entries) {
      this.#entries.push(entry);
      this.#bytes += memoryBytes(entry);
    }
    this.#lastAppended = entries;
  }

  truncate(fromIndex: LogIndex): void {
    this.#lastAppended = [];
    this.#lastSlice = [];
    const length = Math.max(fromIndex - this.#base, this.#head);
    for (const entry of this.#entries.splice(length)) {
      if (entry !== undefined) {
        this.#bytes -= memoryBytes(entry);
      }
    }
    if (fromIndex < this.firstIndex) {
      this.reset(fromIndex - 1);
    }
  }

  /** Empties the cache. The next entry to be appended is `lastIndex + 1`. */
  reset(lastIndex: LogIndex): void {
    this.#entries = [];
    this.#head = 0;
    this.#base = lastIndex + 1;
    this.#bytes = 0;
    this.#lastAppended = [];
    this.#lastSlice = [];
  }

  /** Returns the entries in `[fromIndex, toIndex)`, or `null` unless all of them are cached. */
  slice(fromIndex: LogIndex, toIndex: LogIndex): readonly Entry[] | null {
    if (fromIndex < this.firstIndex || toIndex > this.lastIndex + 1) {
      return null;
    }
    if (isRange(this.#lastAppended, fromIndex, toIndex)) {
      return this.#lastAppended;
    }
    if (!isRange(this.#lastSlice, fromIndex, toIndex)) {
      // Safe: the range starts after the evicted slots.
      this.#lastSlice = this.#entries.slice(fromIndex - this.#base, toIndex - this.#base) as Entry[];
    }
    return this.#lastSlice;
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

  /** Evicts all entries up to `index`, which were purged from the log. */
  purgeTo(index: LogIndex): void {
    this.#evict(index, 0);
  }

  #evict(index: LogIndex, maxBytes: number): void {
    while (this.#bytes > maxBytes && this.firstIndex <= index && this.#head < this.#entries.length) {
      const entry = this.#entries[this.#head];
      if (entry !== undefined) {
        this.#bytes -= memoryBytes(entry);
      }
      this.#entries[this.#head] = undefined;
      this.#head += 1;
    }
    if (this.#head < COMPACT_AT || this.#head * 2 < this.#entries.length) {
      return;
    }
    this.#entries = this.#entries.slice(this.#head);
    this.#base += this.#head;
    this.#head = 0;
  }
}

function isRange(entries: readonly Entry[], fromIndex: LogIndex, toIndex: LogIndex): boolean {
  return entries.length === toIndex - fromIndex && entries[0]?.logId.index === fromIndex;
}

function memoryBytes(entry: Entry): number {
  return entryBytes(entry) + OBJECTS_BYTES;
}
