/** Where snapshots live: streams of bytes with metadata, complete and verified or not there at all. */
import type { SnapshotMeta, SnapshotOffer } from '../core/message.ts';
import type { StoreIdentity, StoreOptions } from './log-store.ts';

/** Describes a snapshot whose bytes are complete. */
export interface StoredSnapshot {
  readonly meta: SnapshotMeta;
  readonly sizeBytes: number;
  /** CRC-32 over all bytes. */
  readonly checksum: number;
  /** Names the format of the bytes; a state machine refuses one that it cannot read. */
  readonly codecId: string;
}

/** A snapshot that is being written. Invisible to `latest` until it is published. */
export interface SnapshotWriter {
  /** Bytes written so far; more than 0 at the start when an interrupted stream is resumed. */
  readonly offsetBytes: number;
  /** CRC-32 over the bytes so far. */
  readonly checksum: number;
  /** Resolves when the store wants more. The chunk must not change afterwards. */
  write(chunk: Uint8Array): Promise<void>;
  /** The bytes written so far, for restoring before the snapshot is published. */
  chunks(): AsyncIterable<Uint8Array>;
  /** Makes the snapshot durable and the newest one, atomically; older ones may be removed. */
  publish(): Promise<StoredSnapshot>;
  /** Ends writing; with `keep` an unfinished one stays, to be resumed. Safe after `publish`. */
  close(options: { readonly keep: boolean }): Promise<void>;
}

/** A complete snapshot, pinned while it is open: publishing a newer one does not disturb it. */
export interface SnapshotReader {
  readonly snapshot: StoredSnapshot;
  /** The bytes from `fromOffset` on. May be called several times. */
  chunks(fromOffset: number): AsyncIterable<Uint8Array>;
  /** Lets go of the snapshot. Must be called, also after a failure. */
  close(): Promise<void>;
}

/** A snapshot that can't be used, kept aside for somebody to look at. */
export interface CorruptSnapshot {
  /** Where it is. */
  readonly location: string;
  readonly problem: string;
}

/** Keeps a node's newest snapshot, and receives the next one. */
export interface SnapshotStore {
  /** Do published snapshots survive the process? Must match the log's `isDurable`, as they replace its entries. */
  readonly isDurable: boolean;
  /**
   * Opens the store; resolves with the newest good snapshot, `null` when there is none. Called once. `identity` is that
   * of the node's log; a durable store records it with each snapshot.
   * @throws IdentityError when a snapshot belongs to another log
   */
  open(identity: StoreIdentity, options?: StoreOptions): Promise<StoredSnapshot | null>;
  /** Starts writing, or resumes the unfinished one with the same meta id; another unfinished one is removed. */
  create(meta: SnapshotMeta, codecId: string): Promise<SnapshotWriter>;
  /** Opens the newest snapshot, `null` when there is none, or when it was found damaged since the store was opened. */
  latest(): Promise<SnapshotReader | null>;
  /**
   * Discards an unusable newest snapshot, and resolves with the previous one or `null`. Called at startup, before
   * anything relies on the newest. Only for stores that keep older snapshots.
   */
  discardLatest?(reason: unknown): Promise<StoredSnapshot | null>;
  /** The damaged snapshots that the store has kept, oldest first, for error messages. */
  listCorrupt?(): readonly CorruptSnapshot[];
  /** Rejects if the newest snapshot was removed, which stops the node. See `LogStore.checkFiles`. */
  checkFiles?(): Promise<void>;
  /** See `LogStore.freeBytes`. */
  freeBytes?(): Promise<number>;
  /** See `LogStore.usedBytes`. */
  usedBytes?(): Promise<number>;
  /** Ends everything that is under way. */
  close(): Promise<void>;
}

/** Describes a snapshot that a leader sends to a follower. */
export interface SnapshotHeader {
  /**
   * - `install`: the receiver is too far behind, and replaces its state and its log (§7).
   * - `repair`: the receiver's state has diverged. It replaces its state and keeps its log.
   */
  readonly purpose: 'install' | 'repair';
  readonly offer: SnapshotOffer;
  readonly snapshot: StoredSnapshot;
}
