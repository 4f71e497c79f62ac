/**
 * The `LogStore` of one group in the shared log. Writes go to the *journal*, which all groups of a host share. Older
 * entries are read from the *archive*, in runs that are called *extents*. The group's `image` is its state in memory:
 * the `head` (metadata) and the `tail` (the entries after the last extent). An entry can span several indexes.
 */

import type { LogId, LogIndex } from 'zlayer-consensus';
import { StorageError } from 'zlayer-consensus';
import type {
  Entry,
  HardState,
  LogStore,
  LogStoreOpenOptions,
  LogStoreState,
  StoreIdentity,
} from 'zlayer-consensus/ports';
import { canFollow, lastIndexOf, lastLogIdOf, logId } from 'zlayer-consensus/ports';
import { checkAdoption, entryBytes, MAX_RECORD_BYTES, recordOf } from 'zlayer-consensus/toolkit';
import { EXTENT_BYTES } from './compactor.ts';
import type { Extent } from './group-image.ts';
import { nullIfBlockMoved, type OpenGroup } from './open-group.ts';

/**
 * The maximum size of an entry. It leaves room for headers, because the entry is nested in an entry of the journal or
 * archive.
 */
const ENTRY_BYTES_MAX = MAX_RECORD_BYTES - 1024;

export interface GroupLogStoreDeps {
  readonly isDurable: boolean;
  /** Called before each append. Anything that the callback writes to the shared log is stored before the entries. */
  readonly beforeAppend: (() => void) | undefined;
  readonly open: (options: LogStoreOpenOptions) => Promise<OpenGroup>;
  /** Closes the group's snapshot store, which must not outlive the log store. */
  readonly closeSnapshots: () => Promise<void>;
  /** Returns the free disk space. `undefined` if the underlying store cannot measure it. */
  readonly freeBytes: (() => Promise<number>) | undefined;
}

/** Adds a write to the journal. Returns a promise if it has to read the archive first. */
type Write = (group: OpenGroup) => Promise<void> | undefined;

export class GroupLogStore implements LogStore {
  readonly isDurable: boolean;
  readonly freeBytes?: () => Promise<number>;
  readonly #deps: GroupLogStoreDeps;
  #opening: Promise<unknown> | null = null;
  #group: OpenGroup | null = null;
  /** The committed position that has not been added to the journal yet. It is added with the next write. */
  #committed: LogId | null = null;
  /**
   * The last write that is waiting for a read of the archive, or `null`. Later calls wait for this promise, so that
   * they take effect in call order.
   */
  #adding: Promise<void> | null = null;
  /**
   * The entries of recently read extents. They are cached because a waking replica reads the same entries several
   * times.
   */
  readonly #cache = new Map<Extent, readonly Entry[]>();
  #failure: { readonly error: unknown } | null = null;
  #closing: Promise<void> | null = null;

  constructor(deps: GroupLogStoreDeps) {
    this.#deps = deps;
    this.isDurable = deps.isDurable;
    if (deps.freeBytes !== undefined) {
      this.freeBytes = deps.freeBytes;
    }
  }

  /** The group, from `open` until `close` has resolved. */
  get group(): OpenGroup | null {
    return this.#group;
  }

  async open(options: LogStoreOpenOptions): Promise<LogStoreState> {
    if (this.#opening !== null || this.#closing !== null) {
      throw new StorageError('the log store of a group can be opened only once');
    }
    const opening = this.#open(options);
    this.#opening = opening;
    try {
      return await opening;
    } catch (error) {
      await this.close();
      throw error;
    }
  }

  saveIdentity(identity: StoreIdentity): Promise<void> {
    return this.#write('saveIdentity', (group) => {
      checkAdoption({ ...group.identity, clusterId: group.image.head.clusterId }, identity);
      group.change({ type: 'cluster-id', clusterId: identity.clusterId });
    });
  }

  saveHardState(hardState: HardState): Promise<void> {
    return this.#write('saveHardState', (group) => {
      group.change({ type: 'hard-state', hardState, lossNumber: group.image.head.lossNumber });
    });
  }

  async saveCommitted(committed: LogId): Promise<void> {
    this.#checkWritable(this.#opened('saveCommitted'), 'saveCommitted');
    if (this.#adding !== null) {
      // If the append of entry 7 is still waiting, an earlier write must not store that 7 is committed.
      await this.#adding;
    }
    this.#committed = committed;
  }

  append(entries: readonly Entry[]): Promise<void> {
    this.#deps.beforeAppend?.();
    return this.#write('append', (group) => {
      checkAppend(group, entries);
      for (const entry of entries) {
        group.change({ type: 'entry', entry });
      }
    });
  }

  truncate(fromIndex: LogIndex): Promise<void> {
    return this.#write('truncate', (group) => {
      const { image } = group;
      const { lastPurged } = image.head;
      if (fromIndex > image.lastLogId.index) {
        return undefined;
      }
      // The record needs the LogId at `fromIndex - 1`. The four branches find it at the purge position, at the end of
      // the last extent, in the tail, or within an extent. Only the last branch has to read the archive.
      if (fromIndex <= lastPurged.index + 1) {
        group.change({ type: 'truncate', last: lastPurged });
      } else if (fromIndex === image.lastBeforeTail.index + 1) {
        group.change({ type: 'truncate', last: image.lastBeforeTail });
      } else if (fromIndex > image.lastBeforeTail.index) {
        truncateAfter(group, image.tail.slice(fromIndex - 1, fromIndex), fromIndex);
      } else {
        return this.#read(group, fromIndex - 1, fromIndex, 0).then((found) => truncateAfter(group, found, fromIndex));
      }
      return undefined;
    });
  }

  purge(upTo: LogId): Promise<void> {
    return this.#write('purge', (group) => {
      if (upTo.index > group.image.head.lastPurged.index) {
        group.change({ type: 'purge', upTo: logId(upTo.term, upTo.index) });
        this.#cache.clear();
      }
    });
  }

  async read(fromIndex: LogIndex, toIndex: LogIndex, maxBytes: number): Promise<readonly Entry[]> {
    const group = this.#opened('read');
    if (this.#adding !== null) {
      await this.#adding;
    }
    return await this.#read(group, fromIndex, toIndex, maxBytes);
  }

  async usedBytes(): Promise<number> {
    return this.#group?.image.sizeBytes ?? 0;
  }

  /** Closes this store and the group's snapshot store, and makes the committed position durable. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #open(options: LogStoreOpenOptions): Promise<LogStoreState> {
    const group = await this.#deps.open(options);
    this.#group = group;
    const { lastLogId, head } = group.image;
    // Reads the last entry so that `open` fails if that entry is corrupt. A replica cannot start without it.
    await this.#read(group, lastLogId.index, lastLogId.index + 1, 0);
    const { hardState, committed, lastPurged } = head;
    return { identity: group.identity, hardState, committed, lastPurged, lastLogId, sizes: group.image.sizes() };
  }

  async #write(action: string, write: Write): Promise<void> {
    const group = this.#opened(action);
    const earlier = this.#adding;
    // `undefined` in the usual case, in which the write is added to the journal at once.
    const adding =
      earlier === null ? this.#add(group, action, write) : earlier.then(() => this.#add(group, action, write));
    if (adding !== undefined) {
      const settled = adding.catch((error: unknown) => {
        this.#failure ??= { error };
      });
      this.#adding = settled;
      try {
        await adding;
      } finally {
        if (this.#adding === settled) {
          this.#adding = null;
        }
      }
    }
    // All writes end by waiting here, so that the promises resolve in call order.
    await group.journal.acknowledge();
  }

  #add(group: OpenGroup, action: string, write: Write): Promise<void> | undefined {
    this.#checkWritable(group, action);
    try {
      this.#addCommitted(group);
      return write(group);
    } catch (error) {
      // All later writes of this group must fail too, because they would build on the failed write. Other groups are
      // not affected.
      this.#failure = { error };
      throw error;
    }
  }

  #addCommitted(group: OpenGroup): void {
    const committed = this.#committed;
    if (committed !== null) {
      this.#committed = null;
      group.change({ type: 'committed', committed });
    }
  }

  async #read(group: OpenGroup, fromIndex: LogIndex, toIndex: LogIndex, maxBytes: number): Promise<readonly Entry[]> {
    const { image } = group;
    const removalCount = image.truncationCount + image.purgeCount;
    const result = new ReadResult(Math.max(fromIndex, image.head.lastPurged.index + 1), toIndex, maxBytes);
    while (result.nextIndex < toIndex) {
      const extent = image.extentOf(result.nextIndex);
      if (extent === undefined) {
        image.tail.slice(result.nextIndex, toIndex, (entry) => result.tryAdd(entry));
        break;
      }
      const archived = this.#cache.get(extent) ?? (await this.#load(group, extent));
      const wereEntriesRemoved = removalCount !== image.truncationCount + image.purgeCount;
      if (wereEntriesRemoved) {
        // A truncation or purge ran during the load, so what was collected may no longer be in the log. Starts over.
        return await this.#read(group, fromIndex, toIndex, maxBytes);
      }
      for (const entry of archived) {
        if (lastIndexOf(entry) < result.nextIndex) {
          continue;
        }
        const isAdded = result.tryAdd(entry);
        if (!isAdded) {
          return result.entries;
        }
      }
    }
    return result.entries;
  }

  /**
   * Reads an extent from the archive, and caches it. Resolves with no entries if the extent was moved or removed during
   * the read, so that the caller looks it up again.
   */
  async #load(group: OpenGroup, extent: Extent): Promise<readonly Entry[]> {
    const entries = await nullIfBlockMoved(group, extent.position, group.archive.readExtent(group.id, extent));
    const cachedBytes = [...this.#cache.keys()].reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
    if (cachedBytes + extent.sizeBytes > EXTENT_BYTES) {
      this.#cache.clear();
    }
    if (entries !== null && extent.sizeBytes <= EXTENT_BYTES) {
      this.#cache.set(extent, entries);
    }
    return entries ?? [];
  }

  #opened(action: string): OpenGroup {
    if (this.#group === null || this.#closing !== null) {
      throw new StorageError(`${action}: the log store is closed`);
    }
    return this.#group;
  }

  #checkWritable(group: OpenGroup, action: string): void {
    if (this.#failure !== null) {
      throw new StorageError(`${action}: an earlier write failed`, this.#failure.error);
    }
    group.checkWritable(action);
  }

  async #close(): Promise<void> {
    await Promise.allSettled([this.#opening, this.#adding]);
    const group = this.#group;
    try {
      await this.#deps.closeSnapshots();
    } finally {
      if (group !== null) {
        // An error of the flush is ignored. The shared log reports its own failure, and the caller of a failed write
        // already has the error.
        await Promise.allSettled([this.#flush(group)]);
        this.#group = null;
        this.#cache.clear();
        group.release();
      }
    }
  }

  async #flush(group: OpenGroup): Promise<void> {
    group.checkWritable('close');
    if (this.#failure === null) {
      this.#addCommitted(group);
    }
    await group.journal.acknowledge();
  }
}

/** The entries that one read has collected so far. */
class ReadResult {
  readonly entries: Entry[] = [];
  /** The first index that `entries` does not cover. */
  nextIndex: LogIndex;
  readonly #toIndex: LogIndex;
  #remainingBytes: number;

  constructor(fromIndex: LogIndex, toIndex: LogIndex, maxBytes: number) {
    this.nextIndex = fromIndex;
    this.#toIndex = toIndex;
    this.#remainingBytes = maxBytes;
  }

  /** Returns false if the entry is past the range or the size limit. The first entry may exceed the size limit. */
  tryAdd(entry: Entry): boolean {
    this.#remainingBytes -= entryBytes(entry);
    const isTooLarge = this.entries.length > 0 && this.#remainingBytes < 0;
    if (entry.logId.index >= this.#toIndex || isTooLarge) {
      return false;
    }
    this.entries.push(entry);
    this.nextIndex = lastIndexOf(entry) + 1;
    return true;
  }
}

/** Checks all entries first, so that none is appended if one is invalid. */
function checkAppend({ image }: OpenGroup, entries: readonly Entry[]): void {
  let last = image.lastLogId;
  for (const entry of entries) {
    const { term, index } = entry.logId;
    if (!canFollow(entry, last, last.index === image.head.lastPurged.index)) {
      throw new StorageError(`cannot append ${term}:${index} to a log that ends with ${last.term}:${last.index}`);
    }
    if (recordOf(entry).length > ENTRY_BYTES_MAX) {
      throw new RangeError(`entry ${term}:${index} exceeds the limit of ${ENTRY_BYTES_MAX} bytes`);
    }
    last = lastLogIdOf(entry);
  }
}

/** Removes the entries from `fromIndex` on. `previous` is the entry that contains the index `fromIndex - 1`. */
function truncateAfter(group: OpenGroup, [previous]: readonly Entry[], fromIndex: LogIndex): void {
  if (previous === undefined || lastIndexOf(previous) >= fromIndex) {
    throw new StorageError(`cannot truncate from ${fromIndex}, within the entry at ${previous?.logId.index}`);
  }
  group.change({ type: 'truncate', last: lastLogIdOf(previous) });
}
