/**
 * The storage that all groups on a host share. `docs/internals/groups.md` describes how it works.
 *
 * - The *journal* is the log store to which the writes of all groups go first, except for the data of large snapshots.
 * - The *archive* is a second log store. Entries and small snapshots move there in the background, in *blocks* that
 *   each belong to one group.
 * - A *large snapshot* is kept outside these two stores, in a separate snapshot store for its group.
 * - A group *has a record* if the shared log holds any state for it: from when it is first opened until it is erased.
 * - A group's *image* is its record in memory. Its *head* is the part with the hard state and other metadata.
 *
 * There are three ways to wait until the journal is durable. `sync` does only that. `acknowledge` also waits while the
 * journal is too large. `seal` adds an empty write, because a restart may discard the last write if it is corrupt.
 */

import { join, resolve } from 'node:path';
import type { LogId, LogIndex, Term } from 'zlayer-consensus';
import { CorruptionError, SnapshotError, StorageError } from 'zlayer-consensus';
import type {
  Entry,
  FileSystem,
  HardState,
  LogStoreOpenOptions,
  NodeStorage,
  StateChecksum,
  StoreIdentity,
} from 'zlayer-consensus/ports';
import { INITIAL_HARD_STATE, NO_LOG_ID } from 'zlayer-consensus/ports';
import { FileLogStore } from 'zlayer-consensus/storage/files';
import { MemLogStore } from 'zlayer-consensus/storage/memory';
import {
  checkedFileSystem,
  checkOwner,
  decodeVerdict,
  isCounter,
  recordOf,
  retryTransient,
  systemFileSystemWith,
  type Verdict,
} from 'zlayer-consensus/toolkit';
import { Compactor } from './compactor.ts';
import type { StuckWork } from './group-image.ts';
import {
  type GroupChange,
  type GroupHead,
  type GroupImage,
  type GroupId as Id,
  LOST,
  type SavedState,
} from './group-image.ts';
import { GroupLogStore } from './group-log-store.ts';
import { GroupSnapshotStore } from './group-snapshot-store.ts';
import { FileLargeSnapshots, MemLargeSnapshots } from './large-snapshots.ts';
import { groupClusterId, type NameHash, nameHashIn } from './name-hash.ts';
import type { OpenGroup } from './open-group.ts';
import {
  type RecoveredSharedLog,
  recoverSharedLog,
  type SharedLogOptions,
  type SharedLogStores,
} from './recover-shared-log.ts';
import { scrubBlocks, scrubSnapshotStore } from './scrub.ts';

/** Identifies a Raft group. A non-negative safe integer that is never reused. */
export type GroupId = Id;

const CHECKPOINT_BYTES = 4 * 1024 * 1024;
const CHECKPOINT_BYTES_MIN = 1024;

/**
 * The default size of a segment file. Opening a shared log reads the last segment of both the journal and the archive,
 * so the segments are smaller than on a standalone node.
 */
const SEGMENT_BYTES = 4 * 1024 * 1024;

/**
 * The maximum size of a segment file in the archive. A store keeps several free segments for reuse, so smaller segments
 * save disk space. The archive can afford small segments because it is written in the background.
 */
const ARCHIVE_SEGMENT_BYTES_MAX = 1024 * 1024;

/** How long all groups get the same answer from `freeBytes`. */
const FREE_BYTES_CACHE_MS = 1000;

/** The initial state of a group of which the shared log has no record. */
export interface InitialGroup {
  readonly instanceId: string;
  readonly clusterId: string | null;
  /** The entry at index 1 in term 0, with the group's initial membership; `null` for a replica that joins later. */
  readonly firstEntry: Entry | null;
  /** The oldest version of the application's requests that the log may contain. Default 1. */
  readonly version?: number;
}

/** The state of a group's storage. For an open group, it includes writes that are not durable yet. */
export interface GroupSummary {
  readonly instanceId: string;
  /** Absent until the replica has been seen at cluster version 7. */
  readonly nameHash: NameHash | undefined;
  readonly term: Term;
  readonly lastLogId: LogId;
  /** The size of the entries and the snapshot. */
  readonly bytes: number;
  /** The size of the entries alone. */
  readonly logBytes: number;
  /** When the group must be woken for its timers, in milliseconds since 1970. */
  readonly wakeAtMs: number | null;
  /** The oldest version of the application's requests that the log may contain. */
  readonly version: number;
  /** The latest checksum of the state. */
  readonly checksum: StateChecksum | null;
  /** Whether the state is trusted, or was found to differ from the states of other replicas. */
  readonly verdict: Verdict;
  /**
   * True if the group may have applied requests that its snapshot does not cover, and must replay them when it starts.
   * For example, the snapshot covers the requests up to index 10, but the latest checksum was computed at index 12.
   */
  readonly needsReplay: boolean;
  /** True if the group may have lost acknowledged writes, and was not opened or checked since (`isSuspect`). */
  readonly isSuspect: boolean;
  /**
   * True if the group's hard state has a loss mark: a note that the replica may have lost entries, which restricts its
   * vote. Only a leader or an election clears the mark.
   */
  readonly hasLossMark: boolean;
  /** True if data of the group was found to be missing or corrupt. The group cannot be opened. */
  readonly isCorrupt: boolean;
}

/**
 * The logs, hard states and snapshots of many groups, on top of two ordinary log stores. The writes of all groups in one
 * turn of the event loop share one write to the disk. A closed group has no file and no object of its own.
 */
export class SharedLog {
  /** The instance ID of the underlying stores. */
  readonly instanceId: string;
  /** Non-fatal problems that the stores found when they were opened, to report to the operator. */
  readonly warnings: readonly string[];
  readonly #options: SharedLogStores & SharedLogOptions;
  readonly #parts: RecoveredSharedLog;
  readonly #compactor: Compactor;
  /** Groups in which a read found corruption since the shared log was opened. */
  readonly #corrupt = new Set<GroupId>();
  /**
   * The pending work of `scrub` and `erase` on the large snapshots of each group. The promise resolves when the last
   * queued operation has ended, and opening the group waits for it. These promises never reject.
   */
  readonly #busy = new Map<GroupId, Promise<unknown>>();
  #free: { readonly atMs: number; readonly bytes: Promise<number> } | null = null;
  /** The journal's last index when `addStamp` last finished; `null` before that. */
  #stampedIndex: LogIndex | null = null;
  #closing: Promise<void> | null = null;

  private constructor(options: SharedLogStores & SharedLogOptions, parts: RecoveredSharedLog) {
    const { clock, timers, checkpointBytes = CHECKPOINT_BYTES } = options;
    this.instanceId = parts.instanceId;
    this.warnings = parts.warnings;
    this.#options = options;
    this.#parts = parts;
    this.#compactor = new Compactor({ ...parts, clock, timers, checkpointBytes });
    this.#compactor.start();
  }

  /**
   * Opens the stores and replays the journal. It reads no block of the archive.
   * @throws IdentityError (`IDENTITY`) if the stores belong to another node or cluster, or not to each other
   * @throws CorruptionError (`CORRUPTION`) if the journal is corrupt, or one of the two stores is missing
   * @throws StorageError (`STORAGE`) if a store cannot be read or written
   */
  static async open(options: SharedLogStores & SharedLogOptions): Promise<SharedLog> {
    const { checkpointBytes = CHECKPOINT_BYTES } = options;
    const isLargeEnough = checkpointBytes >= CHECKPOINT_BYTES_MIN;
    if (!isLargeEnough) {
      throw new RangeError(`checkpointBytes must be ${CHECKPOINT_BYTES_MIN} or more, not ${checkpointBytes}`);
    }
    try {
      return new SharedLog(options, await recoverSharedLog(options));
    } catch (error) {
      await Promise.allSettled([options.archive.close(), options.log.close()]);
      throw error;
    }
  }

  /** True if acknowledged writes may have been lost. It stays true until `clearLossMark` is called. */
  get mayHaveLostWrites(): boolean {
    return !this.#parts.loss.last.isCleared;
  }

  /**
   * True if `mayHaveLostWrites` is true and a completed write is known to be lost. False if the cause may be a write
   * that a crash interrupted, which was never acknowledged.
   */
  get isLossConfirmed(): boolean {
    return this.mayHaveLostWrites && this.#parts.loss.last.isConfirmed;
  }

  /**
   * A durable counter that reveals whether this log was replaced by an older copy of itself. The host raises it to 8,
   * say, and records that on other hosts. If the disk is then reverted to a copy with stamp 7, the host sees that 7 is
   * less than 8. Writes of groups cannot hide that, because only `addStamp` and `markRolledBack` change the stamp.
   */
  get stamp(): number {
    return this.#parts.loss.stamp;
  }

  /** True if this process has added a stamp, and nothing was written after it. */
  get endsWithStamp(): boolean {
    return this.#parts.journal.mark().index === this.#stampedIndex;
  }

  /**
   * Returns the unopened stores of a replica. Only one log store of a group can be open at a time. Closing it closes the
   * snapshot store too. Opening it rejects with a `CorruptionError` if the group is corrupt.
   * @param initial The state with which the group is created if it has no record. The new group becomes durable with
   * the next write to the journal, or at `close`.
   * @param beforeAppend Called before each append. Anything that the callback writes to the shared log is stored before
   * the appended entries.
   * @param saveBackup Copies a snapshot to a backup. Only a caller that runs no replica may omit it.
   */
  storage(
    group: GroupId,
    initial: InitialGroup,
    beforeAppend?: () => void,
    saveBackup: GroupSnapshotStore['saveBackup'] = () =>
      Promise.reject(new SnapshotError(`the stores of group ${group} were opened without a place for backups`)),
  ): NodeStorage {
    checkGroupId(group);
    const { isDurable, freeBytes } = this.#options.log;
    const logStore: GroupLogStore = new GroupLogStore({
      isDurable,
      open: (options) => this.#openGroup(group, initial, options),
      beforeAppend,
      closeSnapshots: () => snapshotStore.close(),
      freeBytes: freeBytes === undefined ? undefined : () => this.#cachedFreeBytes(),
    });
    // The snapshot store gets the free disk space uncached, because a snapshot can fill the disk within
    // `FREE_BYTES_CACHE_MS`.
    const disk = { isDurable, ...(freeBytes !== undefined && { freeBytes: () => this.freeBytes() }) };
    const snapshotStore: GroupSnapshotStore = new GroupSnapshotStore(disk, () => logStore.group, saveBackup);
    return { logStore, snapshotStore };
  }

  /** Returns `null` if the group has no record. Does no I/O. */
  summary(group: GroupId): GroupSummary | null {
    const image = this.#parts.table.get(group);
    if (image === undefined) {
      return null;
    }
    const { instanceId, clusterId, hardState, wakeAtMs, saved, checksum, verdict } = image.head;
    return {
      instanceId,
      nameHash: nameHashIn(clusterId),
      term: hardState.term,
      lastLogId: image.lastLogId,
      bytes: image.sizeBytes,
      logBytes: image.logBytes,
      wakeAtMs,
      version: saved.version,
      checksum,
      verdict: decodeVerdict(verdict ?? null),
      needsReplay: image.replayChecksum !== null,
      isSuspect: this.#parts.loss.isSuspect(group, image.head),
      hasLossMark: hardState.lostUpTo !== null,
      isCorrupt: this.#isCorrupt(group, image),
    };
  }

  /** Durably stores a name hash for a group, open or closed, that has a record without one. */
  async adoptNameHash(group: GroupId, hashOf: () => NameHash): Promise<void> {
    const { table, journal } = this.#writable('adoptNameHash');
    const head = table.get(group)?.head;
    if (head !== undefined && nameHashIn(head.clusterId) === undefined) {
      table.change(group, { type: 'cluster-id', clusterId: groupClusterId(group, hashOf()) });
      await journal.acknowledge();
    }
  }

  /** The groups whose local replica is known to differ from other replicas. See `GroupTable.disputed`. */
  get disputed(): ReadonlySet<GroupId> {
    return this.#parts.table.disputed;
  }

  /** The groups, open or closed, that have stuck work: timers or effects of the application that need an operator. */
  get stuckWork(): ReadonlyMap<GroupId, StuckWork> {
    return this.#parts.table.stuckWork;
  }

  /**
   * Sets a group's `StuckWork`, or clears it with `undefined`. The change becomes durable with the next write to the
   * journal, or at `close`.
   */
  setStuckWork(group: GroupId, stuckWork: StuckWork | undefined): void {
    const { table } = this.#parts;
    const head = table.get(group)?.head;
    if (head !== undefined && JSON.stringify(head.stuckWork) !== JSON.stringify(stuckWork)) {
      // Stuck work is stored in the checksum's record, so the checksum and the verdict are written again unchanged.
      table.change(group, { type: 'checksum', checksum: head.checksum, verdict: head.verdict, stuckWork });
    }
  }

  /** Where the states of replicas are saved before they are replaced. Absent on a host without a data directory. */
  get backups(): SharedLogStores['backups'] {
    return this.#options.backups;
  }

  /** The groups that have a record. */
  groups(): Iterable<GroupId> {
    return this.#parts.table.ids();
  }

  /**
   * True if the group may have lost acknowledged writes, and has been neither opened nor passed to `confirm` since the
   * loss. Opening a suspect group gives it a loss mark, and raises its term to an upper bound of the terms that it may
   * have been in. While `mayHaveLostWrites` is true, groups without a record can be suspect too.
   */
  isSuspect(group: GroupId): boolean {
    return this.#parts.loss.isSuspect(group, this.#parts.table.get(group)?.head);
  }

  /** Returns the group's loss mark. For a suspect group, returns the mark that opening the group would set. */
  lossMark(group: GroupId): HardState['lostUpTo'] {
    const { table, loss } = this.#parts;
    const hardState = table.get(group)?.head.hardState ?? INITIAL_HARD_STATE;
    return this.isSuspect(group) ? loss.assumeLost(hardState).lostUpTo : hardState.lostUpTo;
  }

  /**
   * Raises `stamp`, to at least the term of every group, so that after a rollback it bounds the terms used until now.
   * Resolves with the new stamp once that stamp and all earlier writes are durable.
   */
  async addStamp(): Promise<number> {
    const { loss, journal } = this.#writable('addStamp');
    const stamp = Math.max(loss.stamp + 1, loss.termBound);
    loss.setStamp(stamp);
    await journal.sync();
    this.#stampedIndex = journal.mark().index;
    return stamp;
  }

  /**
   * Records that this log was replaced by an older copy of itself, which makes every group suspect (see `isSuspect`). A
   * group that is open gets its loss mark only when it is opened again.
   * @param stamp The stamp that the log should have had. The write that records the loss also stores this stamp.
   * @param bound Upper bounds of the terms and of the promises not to vote that the groups may have lost.
   */
  async markRolledBack(stamp: number, bound: Pick<HardState, 'term' | 'promiseMs'>): Promise<void> {
    const { loss, journal } = this.#writable('markRolledBack');
    loss.cover(bound);
    const isLossCertain = true;
    loss.record(isLossCertain);
    loss.setStamp(stamp);
    await journal.acknowledge();
  }

  /**
   * Records that a suspect group has lost nothing that matters; does nothing for any other group. The caller must have
   * verified that *all* other replicas are closed, and have the same term and last LogId as this replica. That check
   * must have been made after this log was opened.
   */
  async confirm(group: GroupId): Promise<void> {
    const { table, loss, journal } = this.#writable('confirm');
    const head = table.get(group)?.head;
    if (!loss.isSuspect(group, head)) {
      // Waits anyway, because the record of an earlier `confirm` may not be durable yet.
      return await journal.acknowledge();
    }
    if (head === undefined) {
      loss.confirmAbsent(group);
    } else {
      // The replica may have voted in this term and lost that vote, which the other replicas cannot rule out.
      const hardState = loss.assumeVoted(head.hardState);
      this.#change(group, { type: 'hard-state', hardState, lossNumber: loss.last.number });
    }
    await journal.acknowledge();
  }

  /**
   * Resets `mayHaveLostWrites`, so that groups without a record are no longer suspect. Call it once every group that
   * should be on this host was opened or confirmed. Groups with a record stay suspect, or keep their own loss marks.
   */
  async clearLossMark(): Promise<void> {
    const { loss, journal } = this.#writable('clearLossMark');
    loss.clear();
    await journal.acknowledge();
  }

  /**
   * Durably records when a group must be woken, in milliseconds since 1970. `null` clears the wake time.
   * @throws StorageError (`STORAGE`) if the group has no record
   * @throws RangeError if the time is negative or not finite
   */
  async setWakeTime(group: GroupId, wakeAtMs: number | null): Promise<void> {
    const { table, journal } = this.#writable('setWakeTime');
    const head = table.get(group)?.head;
    if (head === undefined) {
      throw new StorageError(`setWakeTime: group ${group} is not on this host`);
    }
    if (head.wakeAtMs !== wakeAtMs) {
      table.change(group, { type: 'wake-time', wakeAtMs });
    }
    await journal.acknowledge();
  }

  /**
   * Updates the given fields of a group's `SavedState`: the oldest request version that its log may contain, and the
   * index up to which its snapshot covers all requests. The change becomes durable with the next write to the journal,
   * or at `close`.
   */
  setSaved(group: GroupId, saved: Partial<SavedState>): void {
    const { table } = this.#parts;
    const head = table.get(group)?.head;
    if (head !== undefined) {
      table.change(group, { type: 'saved', saved: { ...head.saved, ...saved } });
    }
  }

  /**
   * Durably removes all data of a group. Does nothing if it has none.
   * @throws StorageError (`STORAGE`) if the group is open
   */
  async erase(group: GroupId): Promise<void> {
    const { table, journal } = this.#writable('erase');
    const { largeSnapshots, onCleanupFailure } = this.#options;
    if (table.isOpen(group)) {
      throw new StorageError(`erase: group ${group} is open`);
    }
    const head = table.get(group)?.head;
    if (head !== undefined) {
      table.erase(group);
      this.#corrupt.delete(group);
    }
    if (head?.snapshot?.type === 'large') {
      await this.#exclusive(group, async () => {
        await journal.seal();
        await largeSnapshots.remove(group).catch((error: unknown) => onCleanupFailure?.(error));
      });
    }
    await journal.acknowledge();
  }

  /**
   * Reads a group's archived entries and its snapshot, and verifies their checksums. Resolves with false, and sets
   * `GroupSummary.isCorrupt`, if any is missing or corrupt. A large snapshot is verified only while the group is
   * closed: opening the group cancels that part of the check.
   */
  async scrub(group: GroupId): Promise<boolean> {
    const { table, archive } = this.#writable('scrub');
    const isCancelled = (): boolean => table.isOpen(group) || this.#closing !== null;
    const scrubLarge = async (): Promise<boolean> => {
      const head = table.get(group)?.head;
      if (head?.snapshot?.type !== 'large' || isCancelled()) {
        return true;
      }
      return await scrubSnapshotStore(this.#options.largeSnapshots.store(group), this.#identityOf(head), isCancelled);
    };
    const areBlocksIntact = await scrubBlocks(table, archive, group);
    const isIntact = areBlocksIntact ? await this.#exclusive(group, scrubLarge) : false;
    if (!isIntact && table.has(group)) {
      this.#corrupt.add(group);
    } else if (!isCancelled()) {
      this.#corrupt.delete(group);
    }
    return isIntact;
  }

  /** Moves the data of all groups to the archive and frees obsolete data, without waiting for background compaction. */
  async compact(): Promise<void> {
    const { journal } = this.#writable('compact');
    await this.#compactor.compact();
    journal.checkUsable('compact');
  }

  /** The free disk space; infinite if the stores are not on a disk. */
  async freeBytes(): Promise<number> {
    const { log, archive } = this.#options;
    const free = await Promise.all([log.freeBytes?.(), archive.freeBytes?.()]);
    return Math.min(...free.filter((bytes) => bytes !== undefined));
  }

  /** The disk space of the journal, the archive and the latest large snapshots. */
  async usedBytes(): Promise<number> {
    const { log, archive } = this.#options;
    const [logBytes = 0, archiveBytes = 0] = await Promise.all([log.usedBytes?.(), archive.usedBytes?.()]);
    return logBytes + archiveBytes + this.#parts.table.largeSnapshotBytes;
  }

  /** Rejects if files of the journal or the archive were removed or replaced while in use. */
  async checkFiles(): Promise<void> {
    await Promise.all([this.#options.log.checkFiles?.(), this.#options.archive.checkFiles?.()]);
  }

  /** Waits for pending writes, and closes the stores. Groups should be closed first; their later writes fail. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #openGroup(id: GroupId, initial: InitialGroup, options: LogStoreOpenOptions): Promise<OpenGroup> {
    const { table, loss, journal, archive } = this.#writable('open');
    checkOwner(this.#identityOf(initial), options, `group ${id}`);
    if (table.isOpen(id)) {
      throw new StorageError(`group ${id} is already open`);
    }
    if (!table.has(id)) {
      this.#create(id, initial);
    }
    const image = table.open(id);
    const group: OpenGroup = {
      id,
      image,
      identity: this.#identityOf(image.head),
      journal,
      archive,
      largeSnapshots: this.#options.largeSnapshots,
      change: (change) => this.#change(id, change),
      checkWritable: (action) => void this.#writable(action),
      markCorrupt: () => void this.#corrupt.add(id),
      release: () => this.#release(id),
    };
    try {
      await this.#busy.get(id);
      if (this.#isCorrupt(id, image)) {
        throw new CorruptionError(`data of group ${id} is missing or corrupt: replace this replica`);
      }
      if (loss.isSuspect(id, image.head)) {
        const hardState = loss.assumeLost(image.head.hardState);
        this.#change(id, { type: 'hard-state', hardState, lossNumber: loss.last.number });
        await journal.acknowledge();
      }
    } catch (error) {
      group.release();
      throw error;
    }
    return group;
  }

  #create(group: GroupId, { instanceId, clusterId, firstEntry, version = 1 }: InitialGroup): void {
    const { table, loss } = this.#parts;
    if (firstEntry !== null) {
      // Encoded first, so that an invalid entry throws before the group exists.
      recordOf(firstEntry);
      if (firstEntry.logId.index !== 1) {
        throw new RangeError(`the first entry of a group has index 1, not ${firstEntry.logId.index}`);
      }
    }
    const head: GroupHead = {
      instanceId,
      clusterId,
      hardState: INITIAL_HARD_STATE,
      // Losses are numbered from 1, and a group is suspect while its number is below the last. So 0 keeps it suspect.
      lossNumber: loss.isSuspect(group, undefined) ? 0 : loss.last.number,
      committed: NO_LOG_ID,
      lastPurged: NO_LOG_ID,
      wakeAtMs: null,
      saved: { version, index: 0 },
      checksum: null,
      snapshot: null,
      extents: [],
    };
    table.create(group, head);
    if (firstEntry !== null) {
      table.change(group, { type: 'entry', entry: firstEntry });
    }
  }

  #change(group: GroupId, change: GroupChange): void {
    this.#parts.table.change(group, change);
    if (change.type === 'hard-state') {
      this.#parts.loss.cover(change.hardState);
    }
  }

  #release(group: GroupId): void {
    const { table } = this.#parts;
    table.close(group);
    const hasUnarchivedData = table.unpacked.has(group);
    if (hasUnarchivedData) {
      this.#compactor.archiveClosedSoon();
    }
  }

  #isCorrupt(group: GroupId, image: GroupImage): boolean {
    return this.#corrupt.has(group) || image.blocks().some(({ position }) => position === LOST);
  }

  #identityOf({ instanceId, clusterId }: Pick<GroupHead, 'instanceId' | 'clusterId'>): StoreIdentity {
    const { nodeId, clusterName } = this.#options;
    return { nodeId, instanceId, clusterId, clusterName };
  }

  /** Calls `run` once the earlier operations on the group's large snapshots have ended (see `#busy`). */
  async #exclusive<T>(group: GroupId, run: () => Promise<T>): Promise<T> {
    const result = (this.#busy.get(group) ?? Promise.resolve()).then(run);
    const settled = Promise.allSettled([result]);
    this.#busy.set(group, settled);
    await settled;
    if (this.#busy.get(group) === settled) {
      this.#busy.delete(group);
    }
    return await result;
  }

  #cachedFreeBytes(): Promise<number> {
    const nowMs = this.#options.clock.nowMs();
    if (this.#free === null || nowMs - this.#free.atMs >= FREE_BYTES_CACHE_MS) {
      this.#free = { atMs: nowMs, bytes: this.freeBytes() };
    }
    return this.#free.bytes;
  }

  /** Returns the components of the shared log. Throws if the log is closed or its journal has failed. */
  #writable(action: string): RecoveredSharedLog {
    if (this.#closing !== null) {
      throw new StorageError(`${action}: the shared log is closed`);
    }
    this.#parts.journal.checkUsable(action);
    return this.#parts;
  }

  async #close(): Promise<void> {
    await Promise.all([this.#compactor.stop(), ...this.#busy.values()]);
    // If this sync fails, closing continues: the journal has already reported the error to `onFailure`.
    await Promise.allSettled([this.#parts.journal.sync()]);
    try {
      await this.#options.archive.close();
    } finally {
      await this.#options.log.close();
    }
  }
}

/** Options for `openSharedLog`. */
export interface FileSharedLogOptions extends SharedLogOptions {
  /** A directory on a local disk, used by this log only. It is created if it does not exist. */
  readonly directory: string;
  /** Default: the real file system. With a custom file system, the directory is not locked. */
  readonly fileSystem?: FileSystem | undefined;
  /** The maximum size of a segment file in bytes, at least 4096. Default 4 MiB; at most 1 MiB in the archive. */
  readonly segmentBytes?: number | undefined;
}

/**
 * Opens or creates a shared log in the subdirectories `journal`, `archive`, `snapshots` and `replaced` of a directory.
 * @throws IdentityError, CorruptionError or StorageError, as `SharedLog.open` does
 */
export async function openSharedLog(options: FileSharedLogOptions): Promise<SharedLog> {
  const { directory, fileSystem, segmentBytes = SEGMENT_BYTES, timers } = options;
  const common = { segmentBytes, timers, ...(fileSystem === undefined ? {} : { fileSystem }) };
  return await SharedLog.open({
    ...options,
    log: new FileLogStore({ directory: join(directory, 'journal'), ...common }),
    archive: new FileLogStore({
      directory: join(directory, 'archive'),
      ...common,
      segmentBytes: Math.min(segmentBytes, ARCHIVE_SEGMENT_BYTES_MAX),
    }),
    largeSnapshots: new FileLargeSnapshots(join(directory, 'snapshots'), fileSystem),
    backups: {
      fileSystem: checkedFileSystem(fileSystem ?? systemFileSystemWith((call) => retryTransient(call))),
      directory: resolve(directory, 'replaced'),
    },
  });
}

/** Returns stores in memory for `SharedLog.open`. After `close`, a shared log can be opened on them again. */
export function memorySharedLogStores(): SharedLogStores {
  return { log: new MemLogStore(), archive: new MemLogStore(), largeSnapshots: new MemLargeSnapshots() };
}

function checkGroupId(group: GroupId): void {
  if (!isCounter(group)) {
    throw new RangeError(`a group ID must be a non-negative safe integer, not ${group}`);
  }
}
