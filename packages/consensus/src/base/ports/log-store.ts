/** The interface for storing a node's log, hard state and identity. */
import type { Entry } from '../../core/entry.ts';
import type { HardState } from '../../core/hard-state.ts';
import type { LogId, LogIndex, NodeId } from '../../core/ids.ts';
import type { RangeSize } from '../../core/log/log-sizes.ts';

/** Identifies the node and the cluster that a store belongs to. */
export interface StoreIdentity {
  readonly nodeId: NodeId;
  /** The store's unique ID. It is generated when the store is created, so that a wiped or replaced disk is detected. */
  readonly instanceId: string;
  /** The cluster's unique ID. It is generated at bootstrap and adopted by every node that joins; `null` until then. */
  readonly clusterId: string | null;
  /** The user's name for the cluster. */
  readonly clusterName: string;
}

/** The options that a node passes to each of its stores when it opens them. */
export interface StoreOptions {
  /**
   * The node stops if a call takes this many milliseconds. Within that time, a store may retry a call that wrote
   * nothing.
   */
  readonly storageTimeoutMs?: number | undefined;
  /** Called if obsolete data cannot be removed. That only wastes space, so the node logs it and continues. */
  readonly onCleanupFailure?: ((error: unknown) => void) | undefined;
  /** Called if a write has failed without changing anything, and the store repeats it. The node logs the error. */
  readonly onRepeatedWrite?: ((error: unknown) => void) | undefined;
  /**
   * Lets a snapshot store register, during `open`, the removal of data that an older release has left. The node runs
   * the cleanup once the state has loaded and the log is compacted, and skips it if either of these steps fails.
   */
  readonly deferCleanup?: ((cleanup: () => Promise<void>) => void) | undefined;
}

/** The options of `LogStore.open`, which identify the node that opens the store. */
export interface LogStoreOpenOptions extends StoreOptions {
  readonly nodeId: NodeId;
  readonly clusterName: string;
  /** The instance ID to record if the store is new. */
  readonly newInstanceId: string;
  /** Called if a background write fails. The node must then stop using the store. */
  readonly onFailure?: (error: unknown) => void;
}

/** The contents of a log store when it is opened. All of it is durable. */
export interface LogStoreState {
  readonly identity: StoreIdentity;
  readonly hardState: HardState;
  /** The last LogId passed to `saveCommitted` that was stored; `NO_LOG_ID` if there is none. */
  readonly committed: LogId;
  readonly lastPurged: LogId;
  /** The term and the last index of the last entry; equals `lastPurged` when the log is empty. */
  readonly lastLogId: LogId;
  /**
   * The approximate sizes of consecutive ranges that cover `(lastPurged, lastLogId]`, in ascending order. The sizes
   * count toward `snapshotLogBytesSinceLast`; a range counts either completely or not at all. If this field is omitted,
   * the node counts only the entries that it replays at startup.
   */
  readonly sizes?: readonly RangeSize[];
  /** The highest version passed to `saveFormatVersion` that was stored. */
  readonly formatVersion?: number;
  /** A non-fatal problem to report to the operator. */
  readonly warning?: string;
}

/**
 * Stores a contiguous range of indexes, `(lastPurged, lastLogId]`, and the hard state (openraft's `RaftLogStorage`).
 *
 * An entry occupies `count` indexes, and is stored and returned whole. `lastPurged` may lie within the first entry.
 *
 * Writes take effect in call order, even if the caller does not await them. A write resolves once it and all earlier
 * writes are durable. After a write fails, all later writes must fail too. Reads return entries exactly as written.
 * Once `truncate` or `purge` has resolved, no read returns a removed entry, and a read never mixes entries from before
 * and after a truncation.
 */
export interface LogStore {
  /** True if acknowledged writes survive a restart; false for an in-memory log. */
  readonly isDurable: boolean;
  /**
   * Opens (or creates) the store. Called once.
   *
   * An incomplete last write looks the same as a write that was acknowledged and then corrupted. A store that discards
   * such a write must first save a hard state from `withLossMark`, which records that entries may be missing.
   * Discarding the write must never lose an acknowledged term or vote.
   * @throws IdentityError if the store belongs to another node or cluster name
   * @throws CorruptionError if acknowledged data is missing or corrupt
   */
  open(options: LogStoreOpenOptions): Promise<LogStoreState>;
  /** Saves the identity after the node has generated or adopted a cluster ID. */
  saveIdentity(identity: StoreIdentity): Promise<void>;
  /**
   * Durably records that the node's data may from now on contain formats of this version. A release whose
   * `PROTOCOL_MAX` is lower must then refuse to open the data. The node calls this method once it has applied an entry after a
   * start, and when the cluster version (the format version that all members have agreed on) rises.
   */
  saveFormatVersion?(version: number): Promise<void>;
  /** Saves all fields of the hard state atomically. */
  saveHardState(hardState: HardState): Promise<void>;
  /**
   * Saves the committed LogId. It may be written lazily: if it is lost, the node learns it again after a restart. At a
   * graceful stop, it may be lower than the previously saved LogId.
   */
  saveCommitted(committed: LogId): Promise<void>;
  /**
   * Appends entries atomically, directly after the last entry. If the log is empty, `lastPurged` may lie within the
   * first of them (see `canFollow`). The caller does not modify the array or its entries.
   */
  append(entries: readonly Entry[]): Promise<void>;
  /**
   * Removes the entries from `fromIndex` on. `fromIndex` is always the first index of an entry, or the first index of
   * the log. Does nothing if `fromIndex` is beyond the end.
   */
  truncate(fromIndex: LogIndex): Promise<void>;
  /**
   * Removes the entries that end at or before `upTo`, which becomes `lastPurged` and may be beyond the end of the log.
   * Does nothing if `upTo` is at or before `lastPurged`.
   */
  purge(upTo: LogId): Promise<void>;
  /**
   * Reads the entries that overlap `[fromIndex, toIndex)`, up to `maxBytes`, but at least one if there is any.
   * Indexes outside the log are skipped.
   */
  read(fromIndex: LogIndex, toIndex: LogIndex, maxBytes: number): Promise<readonly Entry[]>;
  /**
   * Rejects if the store's files were removed or replaced, so that a restart would not find new writes. Writes to such
   * files still succeed, so the node calls this every heartbeat interval, and stops if it rejects.
   */
  checkFiles?(): Promise<void>;
  /** Returns the free disk space. The node rejects writes before the disk is full. */
  freeBytes?(): Promise<number>;
  /** Returns the disk space that the store uses. */
  usedBytes?(): Promise<number>;
  /** Waits for pending writes, then releases all resources. Idempotent. */
  close(): Promise<void>;
}
