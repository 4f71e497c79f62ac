/**
 * A SQLite database as the replicated state of a node of zlayer-consensus: the log carries groups of transactions, and
 * a snapshot is the database file itself.
 */
import { existsSync, rmSync } from 'node:fs';
import type { DatabaseSync } from 'node:sqlite';
import {
  type AppliedState,
  type CallOptions,
  type Codec,
  ConsensusError,
  type Entry,
  type ErrorCode,
  FatalError,
  type NodeId,
  SnapshotError,
  type SnapshotMeta,
  type StateMachine,
  type StateSnapshot,
  StoppedError,
  StorageError,
  type StoreIdentity,
} from 'zlayer-consensus';
import { ENTRY_BYTES_MAX } from '../batch/large-batch.ts';
import { View } from '../database/view.ts';
import { isCorruption, type ReplicaFileError } from '../errors.ts';
import { createDatabaseFile, installCopy, writeCopy } from '../file/database-file.ts';
import { readChunks } from '../file/file-snapshot.ts';
import { ReplicaFile } from '../file/replica-file.ts';
import { indexOf, positionOf, readOffset } from '../import/position-offset.ts';
import { decodeEnvelope, encodeEnvelope } from '../replica/envelope.ts';
import type { OpenTransaction } from '../replica/open-transaction.ts';
import { type AddPages, type ApplyOutcome, type ExecuteOptions, Replica } from '../replica/replica.ts';
import type { StartOptions } from '../replica/transaction-queue.ts';
import { TransactionQueue } from '../replica/transaction-queue.ts';
import { awaitWithTimeout, checkTime } from '../replica/waiting-transaction.ts';
import { LIMIT_MAX_MS } from '../replica/write-token.ts';
import type { Connection } from '../sql/connection.ts';
import { pause } from '../system/pause.ts';
import { type TableChange, TableChanges, type WatchOptions } from '../watch/table-changes.ts';
import { DeferredFlush } from './deferred-flush.ts';
import {
  appliedAfter,
  checkBatch,
  decodeAppliedState,
  encodeAppliedState,
  NOTHING_APPLIED,
  SNAPSHOT_CODEC_ID,
} from './entries.ts';
import { NodeMetadata } from './node-metadata.ts';

/** Parts of a large group that are on their way at the same time. */
const PARTS_MAX = 8;
/** Between two attempts to append the same entry. */
const RETRY_MS = 20;

/** What the caller has to know at once, instead of waiting for another attempt. */
const FINAL: ReadonlySet<ErrorCode> = new Set(['PAYLOAD_TOO_LARGE', 'NO_SPACE']);

type BatchDecoder = Pick<Codec<Uint8Array, ApplyOutcome>, 'decodeRequest'>;

/** The part of a `ConsensusNode` that transactions need. */
export interface Proposer {
  propose(entry: Uint8Array): Promise<ApplyOutcome>;
}

/**
 * - `sound`: nothing speaks against the file;
 * - `unsure`: its newest group was not seen in the log since a crash, or another program has written into it;
 * - `disputed`: a group did not fit, so that either this file is wrong or that of the group's origin.
 */
export type FileCondition = 'valid' | 'unverified' | 'disputed';

export class SqliteStateMachine implements StateMachine<Uint8Array, ApplyOutcome, View> {
  readonly isDurable = true;
  /** Unlike `read` it promises no freshness. */
  readonly view: View = new View(() => this.connection);
  readonly #path: string;
  readonly #queue: TransactionQueue;
  #codec: BatchDecoder | null = null;
  #file: ReplicaFile | null = null;
  #replica: Replica | null = null;
  #metadata: NodeMetadata | null = null;
  #nodeId: NodeId | null = null;
  #applied: AppliedState = NOTHING_APPLIED;
  #node: Proposer | null = null;
  /** Why the file has to be replaced; nothing is written until then. */
  #corruption: ReplicaFileError | null = null;
  readonly #checkpoints = new CheckpointPolicy();
  readonly #flush: DeferredFlush = new DeferredFlush({
    flush: () => {
      this.#replica?.flush();
      this.#checkpoints.recordAppend(this.#openFile().walFrames);
    },
    onFailure: () => this.#queue.requestEntry(),
  });
  /** Null unless somebody wants to know, or did a short while ago. */
  #changes: TableChanges | null = null;
  /** Resolve when a snapshot that is being read has been closed. */
  readonly #views = new Set<Promise<void>>();

  /** `path`: the database file, which is made if it is not there. */
  constructor(path: string) {
    this.#path = path;
    this.#queue = new TransactionQueue(null, {
      append: (entry) => void this.#propose(entry),
      appliedState: () => encodeAppliedState(this.#applied),
    });
  }

  /** For reads of what is committed and applied here. Another one after a snapshot was installed. */
  get connection(): Connection {
    if (this.#file === null && this.#nodeId !== null) {
      throw new StoppedError(this.#nodeId);
    }
    this.#flush.tryNow();
    return this.#openFile().connection;
  }

  /** The applied index as applications see it: see position-offset.ts. */
  get position(): number {
    return positionOf(this.#applied.lastApplied.index, readOffset(this.connection));
  }

  /** The log index that this node must apply to be at `position`. */
  indexOf(position: number): number {
    return indexOf(position, readOffset(this.connection), this.#applied.lastApplied.index);
  }

  get condition(): FileCondition {
    this.#flush.tryNow();
    if (!this.#openFile().isUsable || this.#replica?.isVerified !== true || this.#flush.hasFailed) {
      return 'unverified';
    }
    return this.#corruption === null ? 'valid' : 'disputed';
  }

  /** As many of these pages as the file has, right or wrong: a copy need not bring those that are right. */
  readPages(first: number, count: number): Uint8Array {
    this.#flush.tryNow();
    const file = this.#openFile();
    const length = file.isUsable ? Math.min(count, file.pageCount - first + 1) : 0;
    return Buffer.concat(Array.from({ length }, (_, index) => file.readPage(first + index).bytes));
  }

  /** To be called with the node that was built with this state machine, before the first transaction. */
  connect(node: Proposer): void {
    this.#node = node;
  }

  /**
   * Resolves with what `run` returns once the log has the transaction, and rejects with what it throws. `run` is called
   * again when another node was faster: it must have no effects but on the database. Without `timeoutMs` it may wait for
   * ever.
   * @throws BusyError, TimeoutError, StoppedError, the signal's reason: it was not done
   * @throws IndeterminateError: it may be done or not
   */
  transaction<T>(run: (writer: DatabaseSync) => T, options: CallOptions & StartOptions = {}): Promise<T> {
    return awaitWithTimeout(() => this.#queue.start(run, options), options);
  }

  /** Resolves with a transaction that may stay open for `limitMs`, when all others of the cluster wait for it. */
  async openTransaction(limitMs: number, options: CallOptions & ExecuteOptions): Promise<OpenTransaction> {
    checkTime('limitMs', limitMs, LIMIT_MAX_MS);
    return await awaitWithTimeout(() => this.#queue.startOpen(limitMs, options), options);
  }

  /** Resolves when the log has a group with these pages, after which other nodes write nothing for `holdMs`. */
  addPages(addPages: AddPages, holdMs: number, options: CallOptions): Promise<void> {
    return awaitWithTimeout(() => this.#queue.startPages(addPages, holdMs), options);
  }

  /** Tells which of these tables have changed, as soon as this node has applied it. */
  watch(tables: readonly string[], options: WatchOptions): AsyncGenerator<TableChange, void> {
    this.#flush.now();
    this.#changes ??= new TableChanges(this.#openFile(), this.#applied.lastApplied.index);
    return this.#changes.watch(tables, options);
  }

  /** To be called before a requested shutdown. Watches that are left when the state is closed throw a `FatalError`. */
  endWatches(): void {
    this.#changes?.end(null);
  }

  read<T>(query: (view: View) => T): T {
    this.#flush.now();
    return query(this.view);
  }

  async open(codec: BatchDecoder, identity: StoreIdentity): Promise<AppliedState> {
    this.#codec = codec;
    this.#nodeId = identity.nodeId;
    this.#metadata = existsSync(this.#path) ? NodeMetadata.open(this.#path, identity) : this.#create(identity);
    const saved = this.#metadata.position;
    this.#file = ReplicaFile.open(this.#path);
    this.#replica = Replica.recover(this.#file, saved.batchId);
    const { batchId, previousId, appliedBefore } = this.#replica.position;
    // The log may be cut up to the note, and the origin of the next group may not have applied as much.
    if (batchId === saved.batchId || previousId === saved.batchId) {
      this.#applied = saved.applied;
    } else if (appliedBefore !== null) {
      this.#applied = decodeAppliedState(appliedBefore);
    }
    this.#queue.attach(this.#replica);
    return this.#applied;
  }

  validate(entry: unknown): void {
    checkBatch(entry);
  }

  applied(): AppliedState {
    return this.#applied;
  }

  apply(entries: readonly Entry[]): readonly (ApplyOutcome | undefined)[] {
    const file = this.#openFile();
    try {
      this.#flush.assertNotFailed();
      file.assertUsable();
      const batches = entries.map((entry) => this.#batchIn(entry));
      const responses = entries.map((entry, at) => {
        const [batch = null, next = null] = batches.slice(at, at + 2);
        const response = batch === null ? 'rejected' : this.#applyBatch(batch, entry.logId.index, next);
        this.#applied = appliedAfter(this.#applied, entry);
        return entry.kind === 'normal' ? response : undefined;
      });
      this.#limitWal(file);
      return responses;
    } catch (error) {
      this.#flush.tryNow();
      if (isCorruption(error)) {
        this.#corruption = error;
        this.#queue.detach();
      }
      throw error;
    }
  }

  #batchIn({ kind, payload }: Entry): Uint8Array | null {
    const request: unknown = kind === 'normal' ? this.#codec?.decodeRequest(payload) : null;
    return request instanceof Uint8Array ? request : null;
  }

  #applyBatch(batch: Uint8Array, index: number, next: Uint8Array | null): ApplyOutcome {
    const file = this.#openFile();
    const { walFrames } = file;
    // For watchers the file is looked at after each group.
    const applied = this.#changes === null ? this.#queue.apply(batch, next, true) : this.#queue.apply(batch);
    if (this.#replica?.isAheadOfFile) {
      this.#flush.schedule();
    }
    if (file.walFrames !== walFrames) {
      this.#checkpoints.recordAppend(file.walFrames);
    }
    if (this.#changes === null || applied === 'rejected' || applied === 'duplicate' || applied === 'staged') {
      return applied;
    }
    const pageNumbers = this.#replica?.changedPages ?? [];
    this.#changes.record(file, { index, pageNumbers });
    if (this.#changes.isAbandoned) {
      this.#changes = null;
    }
    return applied;
  }

  /** Puts all that was applied on the disk: a start goes on from here, and needs none of the log before. */
  persist(): void {
    this.#flush.now();
    this.#openFile().sync();
    if (this.#replica !== null) {
      const { position, isVerified } = this.#replica;
      this.#metadata?.save({ batchId: isVerified ? position.batchId : position.previousId, applied: this.#applied });
    }
  }

  /** Of what the log has decided, while everything goes on. */
  async snapshot(): Promise<StateSnapshot> {
    this.#flush.now();
    const fileSnapshot = this.#openFile().openSnapshot();
    const applied = this.#applied;
    const { promise: closed, resolve } = Promise.withResolvers<void>();
    this.#views.add(closed);
    return {
      applied,
      codecId: SNAPSHOT_CODEC_ID,
      chunks: () => readChunks(fileSnapshot),
      close: async () => {
        this.#views.delete(closed);
        fileSnapshot.close();
        resolve();
      },
    };
  }

  get snapshotFormats(): readonly string[] {
    return [SNAPSHOT_CODEC_ID];
  }

  async restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    if (codecId !== SNAPSHOT_CODEC_ID) {
      throw new SnapshotError(`a snapshot of ${codecId} is no SQLite database`);
    }
    await writeCopy(this.#path, chunks);
    // Somebody may be making a backup, which ends with the file.
    await Promise.all(this.#views);
    this.#install({ lastApplied: meta.lastLogId, lastTimeMs: meta.lastTimeMs, membership: meta.membership });
    this.persist();
    this.#changes?.recordAll(this.#openFile(), meta.lastLogId.index);
  }

  async close(): Promise<void> {
    if (this.#file === null || this.#nodeId === null) {
      return;
    }
    this.#flush.tryNow();
    this.#queue.close(new StoppedError(this.#nodeId));
    this.#changes?.end(new FatalError(this.#nodeId, 'its log and `node.metrics()` have the cause'));
    try {
      if (this.#file.isUsable && this.#corruption === null && !this.#flush.hasFailed) {
        this.persist();
      }
    } finally {
      this.#file.close();
      this.#file = null;
    }
  }

  /** In one turn, so that no read finds the database closed. */
  #install(applied: AppliedState): void {
    let isVerified = this.condition !== 'unverified';
    this.#queue.detach();
    this.#file?.close();
    try {
      installCopy(this.#path);
      this.#applied = applied;
      this.#corruption = null;
      this.#flush.clearFailure();
      isVerified = true;
    } finally {
      this.#file = ReplicaFile.open(this.#path);
      this.#replica = Replica.open(this.#file, isVerified);
      if (this.#corruption === null) {
        this.#queue.attach(this.#replica);
      }
    }
  }

  /** An empty database, beside which nothing of an older one may lie. */
  #create(identity: StoreIdentity): NodeMetadata {
    for (const end of ['-wal', '-shm']) {
      rmSync(`${this.#path}${end}`, { force: true });
    }
    const metadata = NodeMetadata.create(this.#path, identity);
    createDatabaseFile(this.#path);
    return metadata;
  }

  #limitWal(file: ReplicaFile): void {
    if (this.#checkpoints.isDue(file.walFrames) && !this.#queue.hasOpen) {
      this.#replica?.stash();
      file.checkpoint();
      this.#checkpoints.recordCheckpoint(file.walFrames);
    } else if (this.#checkpoints.takeSync(file.walFrames)) {
      file.syncInBackground();
    }
  }

  #openFile(): ReplicaFile {
    if (this.#file === null) {
      throw new StorageError(`${this.#path} is not open`);
    }
    return this.#file;
  }

  async #propose(entry: Uint8Array): Promise<void> {
    const entries = this.#split(entry);
    const parts = entries.slice(0, -1);
    while (parts.length > 0) {
      await Promise.all(parts.splice(0, PARTS_MAX).map((part) => this.#proposeFor(entry, part, () => true)));
    }
    for (const last of entries.slice(-1)) {
      await this.#proposeFor(entry, last, () => false);
    }
  }

  #split(entry: Uint8Array): readonly Uint8Array[] {
    const envelope = decodeEnvelope(entry);
    if (envelope.batch.byteLength <= ENTRY_BYTES_MAX) {
      return [entry];
    }
    return (this.#replica?.split(envelope.batch) ?? []).map((batch) => encodeEnvelope({ ...envelope, batch }));
  }

  /**
   * A second copy of an entry does nothing: it is proposed until it is done, or the log has decided on `entry`, whatever
   * became of the first.
   */
  async #proposeFor(entry: Uint8Array, next: Uint8Array, isDone: () => boolean): Promise<void> {
    let mayBeInLog = false;
    while (this.#queue.isPending(entry)) {
      try {
        await this.#node?.propose(next);
        if (isDone() || !this.#queue.isPending(entry)) {
          return;
        }
      } catch (error) {
        if (!ConsensusError.is(error)) {
          throw error;
        }
        if (error.retry === 'unsafe') {
          mayBeInLog = true;
        } else if (!mayBeInLog && FINAL.has(error.code)) {
          this.#queue.reject(entry, error);
        }
      }
      await pause(RETRY_MS);
    }
  }
}

/**
 * When the file's log is copied into the database. That waits for the disk three times; but each group of another node
 * makes SQLite read all of the log again. So it is done when this reading has cost about as much, or the log is long.
 */
const READ_FRAMES_MAX = 10_000;
const LOG_FRAMES_MAX = 2000;
/** If somebody reads an old state the log stays, and the next attempt waits for so many more. */
const NEW_FRAMES_MIN = 250;
/** The longest of those waits is for the log itself, which goes to the disk in the background in steps of this size. */
const SYNC_FRAMES = 400;

export class CheckpointPolicy {
  #readFrames = 0;
  #leftFrames = 0;
  #syncedFrames = 0;

  recordAppend(walFrames: number): void {
    this.#readFrames += walFrames;
  }

  recordCheckpoint(walFrames: number): void {
    this.#readFrames = 0;
    this.#leftFrames = walFrames;
    this.#syncedFrames = walFrames;
  }

  /** Is a step in the background due? It counts as taken then. */
  takeSync(walFrames: number): boolean {
    const isDue = walFrames - this.#syncedFrames >= SYNC_FRAMES;
    this.#syncedFrames = isDue ? walFrames : this.#syncedFrames;
    return isDue;
  }

  isDue(walFrames: number): boolean {
    return walFrames - this.#leftFrames >= (this.#readFrames < READ_FRAMES_MAX ? LOG_FRAMES_MAX : NEW_FRAMES_MIN);
  }
}
