/**
 * The persistent state of a `SqliteStateMachine`: the database file, its metadata, and their applied state.
 * This class opens, persists, replaces and closes them together, and knows whether the file can be trusted.
 * docs/internals/sqlite.md has a diagram of the states.
 */
import { renameSync, rmSync, statSync } from 'node:fs';
import { type NodeId, StorageError } from 'zlayer-consensus';
import type { AppliedState, StoreIdentity, Timers } from 'zlayer-consensus/ports';
import { fileExists } from 'zlayer-consensus/toolkit';
import { createDatabaseFile, installCopy, PAGE_BYTES } from '../../file/database-file.ts';
import { checksumsPathOf, type PageChecksums } from '../../file/page-checksums.ts';
import { ReplicaFile, type ReplicaFileOptions } from '../../file/replica-file.ts';
import { hashClosedFile } from '../../file/scrub.ts';
import { tryWithDescriptors } from '../../sql/descriptor-shortage.ts';
import { isCorruption, ReplicaFileError } from '../../sql/errors.ts';
import type { UnverifiedState } from '../batch-entry.ts';
import { Replica } from '../replica.ts';
import type { TransactionQueue } from '../transaction-queue.ts';
import { DeferredFlush } from './deferred-flush.ts';
import { decodeAppliedState, NOTHING_APPLIED } from './entries.ts';
import { NodeMetadata, type SavedPosition } from './node-metadata.ts';

/**
 * - `valid`: no problem with the file is known;
 * - `unverified`: its latest batch has not been seen in the log since a crash, or the file has failed, for example
 *   because another program wrote to it;
 * - `corrupt`: the file does not match its checksum, and must be replaced.
 */
export type FileCondition = 'valid' | 'unverified' | 'corrupt';

export interface StoredDatabaseOptions {
  /** The database file, which `open` creates if it does not exist. */
  readonly path: string;
  readonly fileOptions: Pick<ReplicaFileOptions, 'code' | 'minFreeDiskBytes' | 'randomId'>;
  readonly timers: Timers;
  /** The writer. It is attached to the file when the file is opened or replaced, unless the file is corrupt. */
  readonly queue: Pick<TransactionQueue, 'attach' | 'detach' | 'requestEntry'>;
  /** Called during `open`, once the file's latest batch is known. */
  readonly onRecovered: (file: ReplicaFile) => void;
  /** Called after buffered batches have been written to the file. */
  readonly onFlushed: () => void;
  /** Called during `close`, once the file is closed. */
  readonly onClosed: () => void;
}

type Phase =
  | { readonly type: 'new' }
  | { readonly type: 'open'; readonly nodeId: NodeId; readonly file: ReplicaFile }
  /** After `close`, and from the beginning of `open` until the file has been opened. */
  | { readonly type: 'closed'; readonly nodeId: NodeId };

export class StoredDatabase {
  /** Writes the batches that `replica` has buffered. */
  readonly flush: DeferredFlush;
  readonly #path: string;
  readonly #options: StoredDatabaseOptions;
  #phase: Phase = { type: 'new' };
  /** It is not part of `#phase`, because its checksum is still read after `close`. */
  #replica: Replica | null = null;
  #metadata: NodeMetadata | null = null;
  #applied: AppliedState = NOTHING_APPLIED;
  /** The reason why the file must be replaced, or null. While this is set, nothing is written to the file. */
  #corruption: ReplicaFileError | null = null;
  /** True from `persistBeforeCheckpoint` until `persist` has succeeded. */
  #isPersistDue = false;
  #isSaved = false;

  constructor(options: StoredDatabaseOptions) {
    this.#path = options.path;
    this.#options = options;
    this.flush = new DeferredFlush(options.timers, {
      flush: () => {
        this.#replica?.flush();
        options.onFlushed();
      },
      onFailure: () => options.queue.requestEntry(),
    });
  }

  get phase(): Phase {
    return this.#phase;
  }

  /** Null unless the database is open. */
  get file(): ReplicaFile | null {
    return this.#phase.type === 'open' ? this.#phase.file : null;
  }

  /** @throws StorageError unless the database is open */
  requireFile(): ReplicaFile {
    return this.#requireOpen().file;
  }

  get replica(): Replica | null {
    return this.#replica;
  }

  get applied(): AppliedState {
    return this.#applied;
  }

  /** True if the applied membership has this node and no other, not even a learner. */
  get isOnlyMember(): boolean {
    const { nodes } = this.#applied.membership.membership;
    return this.#phase.type === 'open' && nodes.size === 1 && nodes.has(this.#phase.nodeId);
  }

  /** True if the database has been closed in exactly the state that its metadata file, `db-node`, describes. */
  get isSaved(): boolean {
    return this.#isSaved;
  }

  get condition(): FileCondition {
    this.flush.tryNow();
    if (this.#corruption !== null) {
      return 'corrupt';
    }
    return this.#isIntact && this.#replica?.isVerified ? 'valid' : 'unverified';
  }

  /** Returns the file's state if the log has yet to confirm it. See `SqliteStateMachine.readUnverifiedState`. */
  readUnverifiedState(): UnverifiedState | null {
    if (!this.#isIntact) {
      return null;
    }
    return this.#replica?.readUnverifiedState() ?? null;
  }

  /** Throws the reason why no entry can be applied to `file`, if there is one. */
  assertIntact(file: ReplicaFile): void {
    this.flush.assertNotFailed();
    file.assertUsable();
    if (this.#corruption !== null) {
      throw this.#corruption;
    }
  }

  open(identity: StoreIdentity): void {
    const { nodeId } = identity;
    this.#phase = { type: 'closed', nodeId };
    this.#undoSetAside();
    this.#metadata = fileExists(this.#path) ? NodeMetadata.open(this.#path, identity) : this.#create(identity);
    const saved = this.#metadata.position;
    const wasClosed = !fileExists(`${this.#path}-wal`);
    try {
      this.#recover(this.#openFile(nodeId), saved);
    } catch (error) {
      const isLocked = error instanceof ReplicaFileError && error.code === 'LOCKED';
      this.#closeFile(nodeId);
      const isDamaged = wasClosed && !isLocked && hashClosedFile(this.#path) !== saved.checksum;
      if (!isDamaged) {
        throw error;
      }
      this.#setAside(nodeId, saved, error);
    }
  }

  /** Call after each entry has been applied. */
  advanceTo(applied: AppliedState): void {
    this.#applied = applied;
  }

  /** Makes all applied batches durable, so that a restart needs no earlier log entries. */
  persist(): void {
    this.flush.now();
    this.requireFile().sync();
    if (this.#replica !== null) {
      const { position, state, isVerified } = this.#replica;
      const known = isVerified ? state : { batchId: position.previousId, checksum: position.previousChecksum };
      this.#metadata?.save({ ...known, applied: this.#applied });
    }
    this.#isPersistDue = false;
  }

  /** Persists now, or if the process lacks file descriptors, before the next checkpoint. */
  persistBeforeCheckpoint(): void {
    this.#isPersistDue = true;
    tryWithDescriptors(() => this.persist());
  }

  /** Call when a damaged page has been found. It requests an entry, which fails and so starts the repair. */
  markDamaged(error: ReplicaFileError): void {
    this.#corruption ??= error;
    this.#options.queue.requestEntry();
  }

  /** Call when applying entries has thrown `error`. */
  onApplyFailure(error: unknown): void {
    this.flush.tryNow();
    if (isCorruption(error)) {
      this.#corruption = error;
      this.#options.queue.detach();
    }
  }

  /** Replaces the file with the output of `writeCopy`, and persists it. No read finds the database closed meanwhile. */
  install(applied: AppliedState, checksums: PageChecksums): void {
    this.#replaceFile(applied, checksums);
    this.persist();
    rmSync(`${this.#path}-damaged`, { force: true });
  }

  /** Persists the database if it is intact, and closes it. It must be open. */
  close(): void {
    const { nodeId } = this.#requireOpen();
    try {
      if (this.#isIntact) {
        this.persist();
        this.#isSaved = this.condition === 'valid';
      }
    } finally {
      this.#closeFile(nodeId);
      this.#options.onClosed();
      this.#undoSetAside();
    }
  }

  /** True if the file is not known to be damaged, and no write to it has failed. */
  get #isIntact(): boolean {
    return this.#corruption === null && this.requireFile().isUsable && !this.flush.hasFailed;
  }

  #requireOpen(): Extract<Phase, { type: 'open' }> {
    if (this.#phase.type !== 'open') {
      throw new StorageError(`${this.#path} is not open`);
    }
    return this.#phase;
  }

  #openFile(nodeId: NodeId, checksums?: PageChecksums): ReplicaFile {
    const file = ReplicaFile.open(this.#path, {
      ...this.#options.fileOptions,
      checksums,
      onDamage: (error) => this.markDamaged(error),
      beforeCheckpoint: () => {
        if (this.#isPersistDue) {
          this.persist();
        }
      },
    });
    this.#phase = { type: 'open', nodeId, file };
    return file;
  }

  #closeFile(nodeId: NodeId): void {
    this.file?.close();
    this.#phase = { type: 'closed', nodeId };
  }

  /** If the copy cannot be installed, the old file is opened again. */
  #replaceFile(applied: AppliedState, checksums: PageChecksums): void {
    const { queue } = this.#options;
    // The database may have been closed while the copy was written. Its files may belong to another process by now.
    const { nodeId } = this.#requireOpen();
    const wasValid = this.condition === 'valid';
    let isInstalled = false;
    queue.detach();
    this.file?.close();
    try {
      installCopy(this.#path);
      isInstalled = true;
      this.#applied = applied;
      this.#corruption = null;
      this.flush.clearFailure();
    } finally {
      const file = this.#openFile(nodeId, isInstalled ? checksums : undefined);
      const isVerified = isInstalled || wasValid;
      this.#replica = Replica.open(file, isVerified);
      if (this.#corruption === null) {
        queue.attach(this.#replica);
      }
    }
  }

  #recover(file: ReplicaFile, saved: SavedPosition): void {
    // A damaged page can be the reason why the schema is unreadable. The saved page hashes would hide that damage, so
    // compute them again from the file.
    if (file.schemaError !== null) {
      file.rehash();
    }
    const replica = Replica.recover(file, saved.batchId);
    this.#options.onRecovered(file);
    this.#replica = replica;
    const { batchId, previousId, appliedBefore } = replica.position;
    // Prefer the applied state that this node saved, because its log may be compacted up to that index. `appliedBefore`
    // comes from the node that wrote the file's latest batch, and may have a lower index.
    if (batchId === saved.batchId || previousId === saved.batchId) {
      this.#applied = saved.applied;
    } else if (appliedBefore !== null) {
      this.#applied = decodeAppliedState(appliedBefore);
    }
    try {
      if (replica.isVerified) {
        replica.verifyChecksum(saved.checksum);
      }
      this.#options.queue.attach(replica);
    } catch (error) {
      if (!isCorruption(error)) {
        throw error;
      }
      this.#corruption = error;
    }
  }

  /**
   * Replaces a database that is too damaged to be opened with an empty one, so that the node can start and fetch a copy
   * from another node. The damaged file is kept with the suffix `-damaged` until that copy is installed.
   */
  #setAside(nodeId: NodeId, { applied }: SavedPosition, cause: unknown): void {
    const error = new ReplicaFileError('DIVERGED', `${this.#path} is damaged, and cannot be opened: ${cause}`, cause);
    const hasOtherNodes = applied.membership.membership.nodes.size > 1;
    if (!hasOtherNodes) {
      throw error;
    }
    renameSync(this.#path, `${this.#path}-damaged`);
    this.#createFile();
    this.#replica = Replica.open(this.#openFile(nodeId), false);
    this.#applied = applied;
    this.#corruption = error;
  }

  /**
   * Moves the `-damaged` file back, unless another node's copy has been installed. Without this step, the empty
   * database that `#setAside` created would be mistaken for the node's data, or a second `#setAside` would overwrite
   * the damaged file with the empty one. Call this method only while the database is closed.
   */
  #undoSetAside(): void {
    if (!fileExists(`${this.#path}-damaged`)) {
      return;
    }
    const isEmpty = sizeOf(this.#path) <= PAGE_BYTES && sizeOf(`${this.#path}-wal`) === 0;
    if (isEmpty) {
      this.#removeSideFiles();
      renameSync(`${this.#path}-damaged`, this.#path);
    }
  }

  #create(identity: StoreIdentity): NodeMetadata {
    const metadata = NodeMetadata.create(this.#path, identity);
    this.#createFile();
    return metadata;
  }

  /** Creates an empty database, after removing the files that an older database left behind. */
  #createFile(): void {
    this.#removeSideFiles();
    createDatabaseFile(this.#path);
  }

  #removeSideFiles(): void {
    for (const path of [`${this.#path}-wal`, `${this.#path}-shm`, checksumsPathOf(this.#path)]) {
      rmSync(path, { force: true });
    }
  }
}

/** Returns the size of a file in bytes, or 0 if it does not exist. */
function sizeOf(path: string): number {
  return statSync(path, { throwIfNoEntry: false })?.size ?? 0;
}
