/**
 * The shared log's in-memory state of one group, and the changes to it.
 *
 * Every change is first written to the shared log's *journal*. Entries and small snapshots are later copied to blocks
 * in its *archive*.
 */

import type { LogId, LogIndex } from 'zlayer-consensus';
import { CorruptionError } from 'zlayer-consensus';
import type { Entry, HardState, LogStoreState, StateChecksum, StateVerdict } from 'zlayer-consensus/ports';
import { lastIndexOf, lastLogIdOf } from 'zlayer-consensus/ports';
import { EntryList, entryBytes } from 'zlayer-consensus/toolkit';

/** Identifies a Raft group. A non-negative safe integer that is never reused. */
export type GroupId = number;

/** The location of a block in the archive. */
export interface BlockRef {
  /** The index of the archive's entry, or `LOST`. */
  readonly position: number;
  readonly sizeBytes: number;
}

/** The position of a block that the archive no longer has. */
export const LOST = 0;

/** Consecutive entries of a group in one block. After a truncation, the block has more entries than the extent. */
export interface Extent extends BlockRef {
  readonly firstIndex: LogIndex;
  readonly last: LogId;
}

/** Where a group's latest snapshot is. */
export type SnapshotLocation =
  | { readonly type: 'journal'; readonly bytes: Uint8Array }
  | ({ readonly type: 'archive' } & BlockRef)
  /** The snapshot is too large for the shared log, and is in a separate snapshot store for this group. */
  | { readonly type: 'large'; readonly sizeBytes: number };

/**
 * Describes the part of the log that a replica replays when it starts. A release of the application can start the
 * replica only if it supports the requests in that part.
 */
export interface SavedState {
  /** The oldest request version that the log may contain. */
  readonly version: number;
  /**
   * The index up to which the snapshot covers all requests of the application. If the snapshot is at index 10, and
   * entries 11 and 12 are only the blank entries of new leaders, this may be 12.
   */
  readonly index: LogIndex;
}

/** The timers and effects of a replica that need an operator. */
export interface StuckWork {
  /** The number of dead letters of each effect or `command:NAME` that has any. */
  readonly deadLetters: readonly { readonly effect: string; readonly count: number }[];
  /** Why pending work cannot run; otherwise `null`. */
  readonly blockedBy: 'handler-missing' | 'migration-failed' | 'max-bytes' | 'held' | null;
  /** The key of a timer that the leader cannot fire. */
  readonly failingTimer?: string | undefined;
}

/**
 * The metadata of a group: everything except the contents of its entries and its snapshot. The head records where these
 * contents are stored.
 */
export interface GroupHead {
  instanceId: string;
  clusterId: string | null;
  hardState: HardState;
  /**
   * The number of the last loss that `hardState` accounts for. A loss is an occasion on which the host may have lost
   * writes, and the host numbers its losses. See `host-loss.ts`.
   */
  lossNumber: number;
  committed: LogId;
  lastPurged: LogId;
  /** When the group must be woken for its timers; `null` if never. */
  wakeAtMs: number | null;
  saved: SavedState;
  /** The latest checksum of the state. */
  checksum: StateChecksum | null;
  /** The result of comparing the state with that of the other replicas. */
  verdict?: StateVerdict | undefined;
  stuckWork?: StuckWork | undefined;
  snapshot: SnapshotLocation | null;
  /** The archived entries, in index order and without gaps. The first extent may begin with purged entries. */
  extents: readonly Extent[];
}

/** A change to a group that exists. */
export type GroupChange =
  | { readonly type: 'entry'; readonly entry: Entry }
  | { readonly type: 'hard-state'; readonly hardState: HardState; readonly lossNumber: number }
  | { readonly type: 'committed'; readonly committed: LogId }
  | { readonly type: 'cluster-id'; readonly clusterId: string | null }
  /** Removes the entries after `last`. */
  | { readonly type: 'truncate'; readonly last: LogId }
  | { readonly type: 'purge'; readonly upTo: LogId }
  | { readonly type: 'snapshot'; readonly snapshot: SnapshotLocation }
  | { readonly type: 'wake-time'; readonly wakeAtMs: number | null }
  | { readonly type: 'saved'; readonly saved: SavedState }
  | ({ readonly type: 'checksum' } & Readonly<Pick<GroupHead, 'checksum' | 'verdict' | 'stuckWork'>>)
  /** The archive now has these entries. The new extent replaces the older extents that it covers. */
  | { readonly type: 'extent'; readonly extent: Extent }
  /** A block has a new position in the archive. */
  | { readonly type: 'move'; readonly from: number; readonly to: number };

/**
 * Mirrors a group's records in the journal. Both a live write and its replay after a restart go through `apply`, so
 * both have the same result.
 */
export class GroupImage {
  readonly head: GroupHead;
  /**
   * The entries after the last extent. They are kept in memory, because their only copy on disk is in the journal,
   * which is read only at startup.
   */
  readonly tail: EntryList = new EntryList();
  /**
   * The numbers of truncations and of purges so far. An operation compares them before and after it waits for the
   * archive, to detect that entries were removed meanwhile.
   */
  truncationCount = 0;
  purgeCount = 0;

  constructor(head: GroupHead) {
    this.head = head;
  }

  get lastLogId(): LogId {
    const { last } = this.tail;
    return last === undefined ? this.lastBeforeTail : lastLogIdOf(last);
  }

  get lastBeforeTail(): LogId {
    return this.head.extents.at(-1)?.last ?? this.head.lastPurged;
  }

  /** True if the archive has all entries and the snapshot, so that the head describes the group completely. */
  get isArchived(): boolean {
    return this.tail.last === undefined && this.head.snapshot?.type !== 'journal';
  }

  /** The size of the entries and the snapshot. */
  get sizeBytes(): number {
    const { snapshot } = this.head;
    const snapshotBytes = snapshot?.type === 'journal' ? snapshot.bytes.byteLength : snapshot?.sizeBytes;
    return this.logBytes + (snapshotBytes ?? 0);
  }

  /** The size of the entries, including purged entries in an extent that is still needed. */
  get logBytes(): number {
    const tailBytes = this.tailEntries().reduce((sum, entry) => sum + entryBytes(entry), 0);
    return this.head.extents.reduce((sum, { sizeBytes }) => sum + sizeBytes, tailBytes);
  }

  /**
   * The checksum that the state must have after the log is replayed. It is `null` if no checksum is stored, or if the
   * snapshot already covers all requests up to the index at which the checksum was computed.
   */
  get replayChecksum(): StateChecksum | null {
    const { checksum, saved } = this.head;
    return checksum !== null && checksum.at.index > saved.index ? checksum : null;
  }

  /** The size of each extent and of each later entry, in index order, for `LogStoreState.sizes`. */
  sizes(): NonNullable<LogStoreState['sizes']> {
    return [
      ...this.head.extents.map(({ last, sizeBytes }) => ({ lastIndex: last.index, sizeBytes })),
      ...this.tailEntries().map((entry) => ({ lastIndex: lastIndexOf(entry), sizeBytes: entryBytes(entry) })),
    ];
  }

  tailEntries(): Entry[] {
    return this.tail.slice(0, Number.POSITIVE_INFINITY);
  }

  /** The blocks in the archive that the group needs. */
  blocks(): readonly BlockRef[] {
    const { snapshot, extents } = this.head;
    return snapshot?.type === 'archive' ? [snapshot, ...extents] : extents;
  }

  extentOf(index: LogIndex): Extent | undefined {
    return this.head.extents.find(({ last }) => index <= last.index);
  }

  /** @throws CorruptionError if the change would leave a gap in the log. The image is then unchanged. */
  apply(change: GroupChange): void {
    const { head } = this;
    switch (change.type) {
      case 'entry':
        this.#append(change.entry);
        return;
      case 'hard-state':
        head.hardState = change.hardState;
        head.lossNumber = change.lossNumber;
        return;
      case 'committed':
        head.committed = change.committed;
        return;
      case 'cluster-id':
        head.clusterId = change.clusterId;
        return;
      case 'truncate':
        this.#truncate(change.last);
        return;
      case 'purge':
        this.#purge(change.upTo);
        return;
      case 'snapshot':
        head.snapshot = change.snapshot;
        return;
      case 'wake-time':
        head.wakeAtMs = change.wakeAtMs;
        return;
      case 'saved':
        head.saved = change.saved;
        return;
      case 'checksum':
        head.checksum = change.checksum;
        head.verdict = change.verdict;
        head.stuckWork = change.stuckWork;
        return;
      case 'extent':
        this.#addExtent(change.extent);
        return;
      case 'move':
        this.#move(change.from, change.to);
        return;
    }
  }

  #append(entry: Entry): void {
    const { index } = this.lastLogId;
    const isEmpty = index === this.head.lastPurged.index;
    if (!continues(entry.logId.index, lastIndexOf(entry), index, isEmpty)) {
      throw new CorruptionError(`entry ${entry.logId.index} does not follow entry ${index}`);
    }
    this.tail.push(entry);
  }

  #truncate(last: LogId): void {
    const { head } = this;
    const isEmptied = last.index <= head.lastPurged.index;
    const firstRemovedIndex = isEmptied ? 0 : last.index + 1;
    this.tail.removeFrom(firstRemovedIndex);
    head.extents = head.extents
      .filter(({ firstIndex }) => !isEmptied && firstIndex <= last.index)
      .map((extent) => (extent.last.index > last.index ? { ...extent, last } : extent));
    this.truncationCount += 1;
  }

  #purge(upTo: LogId): void {
    const { head } = this;
    if (upTo.index <= head.lastPurged.index) {
      throw new CorruptionError(`entry ${upTo.index} is purged a second time`);
    }
    this.#removeTailUpTo(upTo.index);
    head.extents = head.extents.filter(({ last }) => last.index > upTo.index);
    head.lastPurged = upTo;
    this.purgeCount += 1;
  }

  #addExtent(extent: Extent): void {
    const { head } = this;
    const { firstIndex, last } = extent;
    const earlier = head.extents.filter((each) => each.last.index < firstIndex);
    const [lastEntry] = this.tail.slice(last.index, last.index + 1);
    const previous = earlier.at(-1)?.last ?? head.lastPurged;
    const followsPrevious = continues(firstIndex, last.index, previous.index, earlier.length === 0);
    const endsWithTailEntry = lastEntry !== undefined && lastIndexOf(lastEntry) === last.index;
    if (!followsPrevious || !endsWithTailEntry) {
      throw new CorruptionError(`the archived entries ${firstIndex} to ${last.index} are not part of the log`);
    }
    this.#removeTailUpTo(last.index);
    head.extents = [...earlier, extent];
  }

  #removeTailUpTo(index: LogIndex): void {
    let removed: Entry | undefined;
    do {
      removed = this.tail.shiftUpTo(index);
    } while (removed !== undefined);
  }

  #move(from: number, position: number): void {
    const { head } = this;
    head.extents = head.extents.map((extent) => (extent.position === from ? { ...extent, position } : extent));
    if (head.snapshot?.type === 'archive' && head.snapshot.position === from) {
      head.snapshot = { ...head.snapshot, position };
    }
  }
}

/**
 * True if the range from `first` to `last` extends a log that ends at `previous`, without a gap. With `mayOverlap`, the
 * range may also begin at or before `previous`. That is for the start of a log: after a purge up to 7, its first extent
 * or entry (which can span several indexes) may still be 5 to 9.
 */
export function continues(first: LogIndex, last: LogIndex, previous: LogIndex, mayOverlap: boolean): boolean {
  const hasValidStart = mayOverlap ? first <= previous + 1 : first === previous + 1;
  return hasValidStart && last > previous;
}
