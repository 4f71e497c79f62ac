/**
 * The newest entries, in memory once for persister, replicators and applier. Two that ask for the same range get the
 * same array, so that it is encoded once however often it is sent or written.
 */
import { type Entry, entryBytes } from '../core/entry.ts';
import type { LogIndex } from '../core/ids.ts';

/** The objects that an entry consists of take so much more memory than it counts for on its way. */
const OBJECTS_BYTES = 208;

/**
 * So much stays although nobody is known to need it: for change feeds, and for the peers of a new leader. What stays for
 * longer is moved twice by the garbage collector, while everything else stands still.
 */
const TAIL_BYTES = 256 * 1024;

/** Evicted slots are given back in bulk. */
const COMPACT_AT = 4096;

export class LogCache {
  readonly #maxBytes: number;
  #entries: (Entry | undefined)[] = [];
  /** Slots at the front that are evicted but not given back yet. */
  #head = 0;
  /** Index of the entry in slot 0. */
  #base: LogIndex;
  #bytes = 0;
  /** Kept apart from `#lastSlice`: between the write and the peers, the applier asks for older entries. */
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

  /** Forgets everything; the next entry is the one after `lastIndex`. */
  reset(lastIndex: LogIndex): void {
    this.#entries = [];
    this.#head = 0;
    this.#base = lastIndex + 1;
    this.#bytes = 0;
    this.#lastAppended = [];
    this.#lastSlice = [];
  }

  /** The entries of `[fromIndex, toIndex)`, or `null` when not all of them are here. */
  slice(fromIndex: LogIndex, toIndex: LogIndex): readonly Entry[] | null {
    if (fromIndex < this.firstIndex || toIndex > this.lastIndex + 1) {
      return null;
    }
    if (isRange(this.#lastAppended, fromIndex, toIndex)) {
      return this.#lastAppended;
    }
    if (!isRange(this.#lastSlice, fromIndex, toIndex)) {
      // A cast: none of these is evicted.
      this.#lastSlice = this.#entries.slice(fromIndex - this.#base, toIndex - this.#base) as Entry[];
    }
    return this.#lastSlice;
  }

  /**
   * Lets go of the oldest entries up to `index` while the cache is larger than its limit. Whoever still needs them, as
   * a slow state machine does, reads them from the log again.
   */
  evictTo(index: LogIndex): void {
    this.#evict(index, this.#maxBytes);
  }

  /** Disk, state machine and peers have the entries up to `index`. */
  releaseTo(index: LogIndex): void {
    this.#evict(index, TAIL_BYTES);
  }

  /** The log was purged up to `index`: nobody will ask for these any more. */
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
