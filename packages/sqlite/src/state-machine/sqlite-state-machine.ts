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
import { View } from '../database/view.ts';
import { createDatabaseFile } from '../database-file.ts';
import { isDamage, type ReplicaFileError } from '../errors.ts';
import { ENTRY_BYTES_MAX } from '../group/stored-group.ts';
import { indexOf, positionOf, readOffset } from '../import/position-offset.ts';
import { installCopy, writeCopy } from '../install-file.ts';
import { LIMIT_MAX_MS } from '../replica/needed-time.ts';
import type { OpenTransaction } from '../replica/open-transaction.ts';
import type { StartOptions } from '../replica/queue-options.ts';
import { type AddPages, type Applied, type ExecuteOptions, Replica } from '../replica/replica.ts';
import { decodeSent, encodeSent } from '../replica/sent-entry.ts';
import { TransactionQueue } from '../replica/transaction-queue.ts';
import { ReplicaFile } from '../replica-file.ts';
import type { Connection } from '../sql/connection.ts';
import { pause } from '../system/pause.ts';
import { type TableChange, TableChanges, type WatchOptions } from '../watch/table-changes.ts';
import { decodeAppliedState, encodeAppliedState, NOTHING_APPLIED } from './applied-state-bytes.ts';
import { CheckpointPlan } from './checkpoint-plan.ts';
import { appliedAfter, checkGroup, SNAPSHOT_CODEC_ID } from './group-entries.ts';
import { LateFlush } from './late-flush.ts';
import { NodeNote } from './node-note.ts';
import { readChunks } from './read-chunks.ts';
import { checkTime, settleInTime } from './settle-in-time.ts';

/** Parts of a large group that are on their way at the same time. */
const PARTS_MAX = 8;
/** Between two attempts to append the same entry. */
const RETRY_MS = 20;

/** What the caller has to know at once, instead of waiting for another attempt. */
const FINAL: ReadonlySet<ErrorCode> = new Set(['PAYLOAD_TOO_LARGE', 'NO_SPACE']);

type GroupDecoder = Pick<Codec<Uint8Array, Applied>, 'decodeRequest'>;

/** The part of a `ConsensusNode` that transactions need. */
export interface Proposer {
  propose(entry: Uint8Array): Promise<Applied>;
}

/**
 * - `sound`: nothing speaks against the file;
 * - `unsure`: its newest group was not seen in the log since a crash, or another program has written into it;
 * - `disputed`: a group did not fit, so that either this file is wrong or that of the group's origin.
 */
export type FileCondition = 'sound' | 'unsure' | 'disputed';

export class SqliteStateMachine implements StateMachine<Uint8Array, Applied, View> {
  readonly isDurable = true;
  /** Unlike `read` it promises no freshness. */
  readonly view: View = new View(() => this.connection);
  readonly #path: string;
  readonly #queue: TransactionQueue;
  #codec: GroupDecoder | null = null;
  #file: ReplicaFile | null = null;
  #replica: Replica | null = null;
  #note: NodeNote | null = null;
  #nodeId: NodeId | null = null;
  #applied: AppliedState = NOTHING_APPLIED;
  #node: Proposer | null = null;
  /** Why the file has to be replaced; nothing is written until then. */
  #damage: ReplicaFileError | null = null;
  readonly #checkpoints = new CheckpointPlan();
  readonly #flush: LateFlush = new LateFlush({
    flush: () => {
      this.#replica?.flush();
      this.#checkpoints.noteAppend(this.#openFile().logFrames);
    },
    onLoss: () => this.#queue.askForEntry(),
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
    if (!this.#openFile().isUsable || this.#replica?.isSure !== true || this.#flush.hasLoss) {
      return 'unsure';
    }
    return this.#damage === null ? 'sound' : 'disputed';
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
    return settleInTime(() => this.#queue.start(run, options), options);
  }

  /** Resolves with a transaction that may stay open for `limitMs`, when all others of the cluster wait for it. */
  async openTransaction(limitMs: number, options: CallOptions & ExecuteOptions): Promise<OpenTransaction> {
    checkTime('limitMs', limitMs, LIMIT_MAX_MS);
    return await settleInTime(() => this.#queue.startOpen(limitMs, options), options);
  }

  /** Resolves when the log has a group with these pages, after which other nodes write nothing for `turnMs`. */
  addPages(addPages: AddPages, turnMs: number, options: CallOptions): Promise<void> {
    return settleInTime(() => this.#queue.startPages(addPages, turnMs), options);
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

  async open(codec: GroupDecoder, identity: StoreIdentity): Promise<AppliedState> {
    this.#codec = codec;
    this.#nodeId = identity.nodeId;
    this.#note = existsSync(this.#path) ? NodeNote.open(this.#path, identity) : this.#create(identity);
    const noted = this.#note.position;
    this.#file = ReplicaFile.open(this.#path);
    this.#replica = Replica.recover(this.#file, noted.groupId);
    const { groupId, previousId, appliedBefore } = this.#replica.position;
    // The log may be cut up to the note, and the origin of the next group may not have applied as much.
    if (groupId === noted.groupId || previousId === noted.groupId) {
      this.#applied = noted.applied;
    } else if (appliedBefore !== null) {
      this.#applied = decodeAppliedState(appliedBefore);
    }
    this.#queue.attach(this.#replica);
    return this.#applied;
  }

  validate(entry: unknown): void {
    checkGroup(entry);
  }

  applied(): AppliedState {
    return this.#applied;
  }

  apply(entries: readonly Entry[]): readonly (Applied | undefined)[] {
    const file = this.#openFile();
    try {
      this.#flush.assertNoLoss();
      file.assertUsable();
      const groups = entries.map((entry) => this.#groupIn(entry));
      const responses = entries.map((entry, at) => {
        const [group = null, next = null] = groups.slice(at, at + 2);
        const response = group === null ? 'refused' : this.#applyGroup(group, entry.logId.index, next);
        this.#applied = appliedAfter(this.#applied, entry);
        return entry.kind === 'normal' ? response : undefined;
      });
      this.#limitLog(file);
      return responses;
    } catch (error) {
      this.#flush.tryNow();
      if (isDamage(error)) {
        this.#damage = error;
        this.#queue.detach();
      }
      throw error;
    }
  }

  #groupIn({ kind, payload }: Entry): Uint8Array | null {
    const request: unknown = kind === 'normal' ? this.#codec?.decodeRequest(payload) : null;
    return request instanceof Uint8Array ? request : null;
  }

  #applyGroup(group: Uint8Array, index: number, next: Uint8Array | null): Applied {
    const file = this.#openFile();
    const { logFrames } = file;
    // For watchers the file is looked at after each group.
    const applied = this.#changes === null ? this.#queue.apply(group, next, true) : this.#queue.apply(group);
    if (this.#replica?.isAheadOfFile) {
      this.#flush.schedule();
    }
    if (file.logFrames !== logFrames) {
      this.#checkpoints.noteAppend(file.logFrames);
    }
    if (this.#changes === null || applied === 'refused' || applied === 'known' || applied === 'ahead') {
      return applied;
    }
    const pageNumbers = this.#replica?.changedPages ?? [];
    this.#changes.note(file, { index, pageNumbers });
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
      const { position, isSure } = this.#replica;
      this.#note?.move({ groupId: isSure ? position.groupId : position.previousId, applied: this.#applied });
    }
  }

  /** Of what the log has decided, while everything goes on. */
  async snapshot(): Promise<StateSnapshot> {
    this.#flush.now();
    const frozen = this.#openFile().freeze();
    const applied = this.#applied;
    const { promise: closed, resolve } = Promise.withResolvers<void>();
    this.#views.add(closed);
    return {
      applied,
      codecId: SNAPSHOT_CODEC_ID,
      chunks: () => readChunks(frozen),
      close: async () => {
        this.#views.delete(closed);
        frozen.thaw();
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
    this.#changes?.noteAll(this.#openFile(), meta.lastLogId.index);
  }

  async close(): Promise<void> {
    if (this.#file === null || this.#nodeId === null) {
      return;
    }
    this.#flush.tryNow();
    this.#queue.close(new StoppedError(this.#nodeId));
    this.#changes?.end(new FatalError(this.#nodeId, 'its log and `node.metrics()` have the cause'));
    try {
      if (this.#file.isUsable && this.#damage === null && !this.#flush.hasLoss) {
        this.persist();
      }
    } finally {
      this.#file.close();
      this.#file = null;
    }
  }

  /** In one turn, so that no read finds the database closed. */
  #install(applied: AppliedState): void {
    let isSure = this.condition !== 'unsure';
    this.#queue.detach();
    this.#file?.close();
    try {
      installCopy(this.#path);
      this.#applied = applied;
      this.#damage = null;
      this.#flush.forgetLoss();
      isSure = true;
    } finally {
      this.#file = ReplicaFile.open(this.#path);
      this.#replica = Replica.open(this.#file, isSure);
      if (this.#damage === null) {
        this.#queue.attach(this.#replica);
      }
    }
  }

  /** An empty database, beside which nothing of an older one may lie. */
  #create(identity: StoreIdentity): NodeNote {
    for (const end of ['-wal', '-shm']) {
      rmSync(`${this.#path}${end}`, { force: true });
    }
    const note = NodeNote.create(this.#path, identity);
    createDatabaseFile(this.#path);
    return note;
  }

  #limitLog(file: ReplicaFile): void {
    if (this.#checkpoints.isDue(file.logFrames) && !this.#queue.hasOpen) {
      this.#replica?.setAside();
      file.checkpoint();
      this.#checkpoints.noteCheckpoint(file.logFrames);
    } else if (this.#checkpoints.takeSync(file.logFrames)) {
      file.syncAhead();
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
    const sent = decodeSent(entry);
    if (sent.group.byteLength <= ENTRY_BYTES_MAX) {
      return [entry];
    }
    return (this.#replica?.split(sent.group) ?? []).map((group) => encodeSent({ ...sent, group }));
  }

  /**
   * A second copy of an entry does nothing: it is proposed until it is done, or the log has decided on `entry`, whatever
   * became of the first.
   */
  async #proposeFor(entry: Uint8Array, next: Uint8Array, isDone: () => boolean): Promise<void> {
    let isPerhapsInLog = false;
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
          isPerhapsInLog = true;
        } else if (!isPerhapsInLog && FINAL.has(error.code)) {
          this.#queue.refuse(entry, error);
        }
      }
      await pause(RETRY_MS);
    }
  }
}
