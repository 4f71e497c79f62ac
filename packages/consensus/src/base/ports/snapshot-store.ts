/** The interface for storing snapshots. A snapshot becomes visible only when it is complete. */
import type { LogId, NodeId } from '../../core/ids.ts';
import type { SnapshotMeta, SnapshotOffer } from '../../core/message.ts';
import type { StoreIdentity, StoreOptions } from './log-store.ts';
import type { StateChecksum } from './state-machine.ts';

/** The metadata of a complete snapshot. */
export interface StoredSnapshot {
  readonly meta: SnapshotMeta;
  readonly sizeBytes: number;
  /** CRC-32 over all bytes. */
  readonly checksum: number;
  /** Identifies the format of the bytes. A state machine rejects formats that it cannot read. */
  readonly codecId: string;
}

/** A snapshot that is being written. `SnapshotStore.latest` does not return it until it is published. */
export interface SnapshotWriter {
  /** The number of bytes written so far. It starts above 0 when an interrupted transfer is resumed. */
  readonly offsetBytes: number;
  /** CRC-32 over the bytes so far. */
  readonly checksum: number;
  /** Appends a chunk, which must not be modified afterwards. Resolves when the store is ready for the next chunk. */
  write(chunk: Uint8Array): Promise<void>;
  /** Reads the bytes written so far, so that the snapshot can be verified or restored before it is published. */
  chunks(): AsyncIterable<Uint8Array>;
  /** Atomically makes the snapshot durable and the latest. The store may then remove older snapshots. */
  publish(): Promise<StoredSnapshot>;
  /**
   * Closes the writer. With `keep`, an unfinished snapshot is retained for resumption. Safe to call after `publish`.
   */
  close(options: { readonly keep: boolean }): Promise<void>;
}

/** Reads a complete snapshot. It stays readable until `close`, even if a newer snapshot is published. */
export interface SnapshotReader {
  readonly snapshot: StoredSnapshot;
  /** Reads the bytes from `fromOffset` on. May be called several times. */
  chunks(fromOffset: number): AsyncIterable<Uint8Array>;
  /** Releases the snapshot. Must always be called, even after a failure. */
  close(): Promise<void>;
}

/** An unusable snapshot that the store has retained for inspection. */
export interface CorruptSnapshot {
  /** The location of the snapshot, such as a file path. */
  readonly location: string;
  readonly problem: string;
}

/**
 * The stored result of comparing a node's state with the other replicas. It is plain JSON data, which a store must return
 * unchanged and need not interpret.
 */
export interface StateVerdict {
  /**
   * Set while the node is fenced, which means that it serves nothing. The value is the majority's checksum, from which
   * the node's checksum differed. If the node was fenced for another reason, the value is a placeholder.
   */
  readonly divergedFrom: StateChecksum | null;
  /**
   * Set while the states differ and no majority agrees (a split). The value is the node's log position when it learned
   * of the split.
   */
  readonly splitAt: LogId | null;
  /** The sets of nodes that had equal states, the largest first; empty if unknown. */
  readonly agreeing: readonly (readonly NodeId[])[];
  /** True if the state came in a leader's snapshot, and has not agreed with a majority since. */
  readonly isCopy: boolean;
  /** The location of the backup of a state that differed from other nodes' states; `null` if there is none. */
  readonly backup: string | null;
  /** The node whose state is to replace this node's, during `replaceState`; otherwise `null`. */
  readonly source: NodeId | null;
  /** The version of this format. It is present only together with `originalBackup`. */
  readonly version?: 2 | undefined;
  /**
   * The location of the backup that the node made before a leader's snapshot replaced its state. It is present only for
   * a fenced node with `isCopy`, and only if it differs from `backup`.
   */
  readonly originalBackup?: string | null | undefined;
}

/** Stores a node's latest snapshot, and the one that is being built or received (§7). */
export interface SnapshotStore {
  /**
   * True if published snapshots survive a restart. Must equal `LogStore.isDurable`, because snapshots replace entries.
   */
  readonly isDurable: boolean;
  /**
   * Opens the store, and resolves with the latest valid snapshot or `null`. Called once. `identity` is the identity of
   * the node's log store; a durable store records it with each snapshot.
   * @throws IdentityError if a snapshot belongs to another log
   */
  open(identity: StoreIdentity, options?: StoreOptions): Promise<StoredSnapshot | null>;
  /** Starts a new snapshot, or resumes the unfinished one with the same `meta.id`. Removes any other unfinished one. */
  create(meta: SnapshotMeta, codecId: string): Promise<SnapshotWriter>;
  /**
   * Opens the latest snapshot. Resolves with `null` if there is none, or if it was found to be corrupt after `open`.
   */
  latest(): Promise<SnapshotReader | null>;
  /**
   * Removes the latest snapshot, if it has this `meta.id`, as soon as its readers have closed. The node calls it to
   * make room, and only if the state machine has an intact `InPlaceSnapshot`. Without this method, the disk must hold
   * both snapshots.
   */
  remove?(id: string): Promise<void>;
  /** Returns the corrupt snapshots that the store has retained, oldest first, for error messages. */
  listCorrupt?(): readonly CorruptSnapshot[];
  /**
   * Replaces the saved checksum of the state, against which the replay after a crash is checked. This method is called
   * up to a few times per second, and the checksum need not survive a power cut. `null` removes the checksum, and that
   * removal must be durable. Calls take effect in order.
   * @param wantsSync - True in the rare case that the start after a power cut would need an operator without this checksum.
   */
  saveChecksum(checksum: StateChecksum | null, wantsSync?: boolean): Promise<void>;
  /** Returns the last checksum that was saved, or after a crash an earlier one; `null` if there is none. */
  loadChecksum(): Promise<StateChecksum | null>;
  /**
   * Durably and atomically replaces the verdict on the state; `null` removes it. Calls take effect in order. The stored
   * verdict keeps a node with a diverged state from serving after a restart.
   */
  saveVerdict(verdict: StateVerdict | null): Promise<void>;
  /**
   * Returns the last verdict that was saved; `null` if there is none.
   * @throws CorruptionError if it is unreadable, which fences the node
   */
  loadVerdict(): Promise<StateVerdict | null>;
  /**
   * Durably copies one of this store's snapshots to a new backup, and resolves with the backup's location, such as a
   * file path. `source` identifies the node whose state is saved. The store never removes a backup. The node calls this
   * method before it replaces a state that differs from other nodes' states.
   */
  saveBackup(snapshot: SnapshotReader, source: StoreIdentity): Promise<string>;
  /** Rejects if the newest snapshot was removed, which stops the node. See `LogStore.checkFiles`. */
  checkFiles?(): Promise<void>;
  /** Returns the free disk space. The node rejects writes before the disk is full. */
  freeBytes?(): Promise<number>;
  /** Returns the disk space that the store uses. */
  usedBytes?(): Promise<number>;
  /** Ends all operations in progress and releases all resources. */
  close(): Promise<void>;
}

/** Describes a snapshot that one node sends to another. */
export interface SnapshotHeader {
  /**
   * Why the snapshot is sent:
   * - `install`: the receiver is too far behind, and replaces its state and its log (§7).
   * - `repair`: an operator has called `replaceState`. The receiver replaces its state and keeps its log.
   */
  readonly purpose: 'install' | 'repair';
  readonly offer: SnapshotOffer;
  readonly snapshot: StoredSnapshot;
}
