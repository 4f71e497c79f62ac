/** A state machine whose state is on disk, and may be larger than memory. */
import {
  type AppliedState,
  type ApplyResult,
  type Codec,
  ConsensusError,
  type ContentChecksum,
  type Entry,
  FailedRequest,
  type KeepResponse,
  type LockOptions,
  type LogId,
  type LogIndex,
  type RequestVersions,
  SerializationError,
  type SnapshotMeta,
  type StateMachine,
  type StateRecord,
  type StateSnapshot,
  StorageError,
  type StoreIdentity,
  type StoreOptions,
  type TakeRecords,
} from 'zlayer-consensus';
import { NO_LOG_ID, NO_MEMBERSHIP } from 'zlayer-consensus/core';
import {
  assertSynchronous,
  checkOptionNames,
  entryFailure,
  followsApplied,
  LOCK_OPTIONS,
  NO_FAILED_ENTRIES,
  type OptionNames,
  withFailedEntry,
} from 'zlayer-consensus/internal';
import type { ApplyContext, Synchronous } from 'zlayer-consensus/storage/memory';
import { ChangeLayer } from './change-layer.ts';
import { checkFormat, LMDB_STATE_CODEC_ID } from './snapshot-format.ts';
import { StateDirectory } from './state-directory.ts';
import { FAILED_ENTRIES_KEY, RECORDS } from './state-key.ts';
import { checksumOfRows, DISCARD_TARGET, restoreState } from './state-snapshot.ts';
import { fillsWrite, StateStore } from './state-store.ts';
import {
  runRead,
  runWrite,
  type StateReadTransaction,
  type StateRows,
  type StateTransaction,
} from './state-transaction.ts';

/** A call of `apply`; there is a response for each entry that is applied already. */
interface ApplyCall<Response> {
  readonly entries: readonly Entry[];
  readonly keep: KeepResponse;
  readonly takeRecords: TakeRecords;
  readonly responses: ApplyResult<Response>[];
}

/** One that has to wait, because too much is not written yet. */
interface WaitingApply<Response> extends ApplyCall<Response> {
  readonly resolve: (responses: readonly ApplyResult<Response>[]) => void;
  readonly reject: (error: unknown) => void;
}

const NOTHING_APPLIED: AppliedState = Object.freeze({
  lastApplied: NO_LOG_ID,
  lastTimeMs: 0,
  membership: NO_MEMBERSHIP,
});

/**
 * Applies requests to tables of rows in an LMDB database.
 *
 * Reads take what was applied from memory or from the memory map, and never wait. Changes reach the disk in groups,
 * with the position in the log: see `StateStore`. After a crash the state is that after some entry, and the log has the
 * rest.
 *
 * @example
 * ```ts
 * const machine = new LmdbStateMachine<Transfer, number>({
 *   directory: 'data/state',
 *   apply(transaction, { account, amount }) {
 *     const accounts = transaction.table<string, number>('accounts');
 *     const balance = (accounts.get(account) ?? 0) + amount;
 *     accounts.put(account, balance);
 *     return balance;
 *   },
 * });
 * const balance = machine.read((transaction) => transaction.table<string, number>('accounts').get('alice'));
 * ```
 */
export class LmdbStateMachine<Request, Response> implements StateMachine<Request, Response, StateReadTransaction> {
  /** Survives a restart: so nothing is applied before this node's log has it on the disk. */
  readonly isDurable = true;
  readonly readsByCodec = true;
  readonly validate?: (request: Request) => unknown;
  /** Only with `snapshotOnDemand`. */
  readonly syncInPlace?: () => Promise<number>;
  readonly versions: RequestVersions;
  readonly #options: LmdbStateMachineOptions<Request, Response>;
  #codec: Codec<Request, Response> | null = null;
  #opened: OpenState | null = null;
  #applied: AppliedState = NOTHING_APPLIED;
  /** Set when an apply failed: this node can't go on where others do. */
  #failure: ConsensusError | null = null;
  #isApplying = false;
  #version = 1;
  /** A restored state is being put in path: nothing that is applied now would stay. */
  #isReplacing = false;
  #waiting: WaitingApply<Response>[] = [];
  #opening: Promise<AppliedState> | null = null;
  #restoring: Promise<void> | null = null;
  #closing: Promise<void> | null = null;

  constructor(options: LmdbStateMachineOptions<Request, Response>) {
    checkOptionNames('LmdbStateMachine', options, LMDB_STATE_MACHINE_OPTIONS);
    this.#options = options;
    this.versions = options.versions ?? { min: 1, max: 1 };
    if (options.validate !== undefined) {
      this.validate = options.validate;
    }
    if (options.snapshotOnDemand === true) {
      this.syncInPlace = async () => await this.#checkUsable('sync').store.sync();
    }
  }

  /**
   * Without `identity` the state may be anybody's: for tools.
   * @throws IdentityError when the state was kept beside another log
   * @throws StorageError when another process has the directory, or it can't be written
   * @throws CorruptionError when what is in it is corrupt
   */
  open(codec: Codec<Request, Response>, identity?: StoreIdentity, options?: StoreOptions): Promise<AppliedState> {
    if (this.#codec !== null || this.#closing !== null) {
      return Promise.reject(new StorageError('this LmdbStateMachine is open already: each node needs its own'));
    }
    this.#codec = codec;
    this.#opening = this.#open(identity, options).finally(() => {
      this.#opening = null;
    });
    return this.#opening;
  }

  useVersion(version: number): void {
    this.#version = version;
  }

  /** @throws StorageError if the directory or its lock was removed or replaced */
  async checkFiles(): Promise<void> {
    await this.#opened?.directory.checkLock();
  }

  applied(): AppliedState {
    return this.#opened?.store.applied ?? this.#applied;
  }

  /**
   * Reads the state as it is now: all that was applied, nothing else. The transaction is over when `read` returns.
   * @throws TypeError when the function returns a promise, or when called inside an apply
   */
  read<T>(read: (transaction: StateReadTransaction) => T): T {
    const { store } = this.#checkOpen('read');
    // What a read shows in there depends on how entries were grouped, which differs from node to node.
    if (this.#isApplying) {
      throw new TypeError('read inside an apply: use the transaction of the apply');
    }
    const result = runRead(store, read);
    if (result instanceof Promise) {
      // The promise rejects if the query uses the transaction later. That must not end the process.
      result.catch(() => undefined);
      throw new TypeError('the function of a read returned a promise: it must be synchronous');
    }
    return result;
  }

  /**
   * Synchronous, unless too much waits to be written. After an exception nothing can be applied any more.
   * @throws StorageError when the state could not be written; or with the entry, and as `cause` why: it can't be decoded,
   *   or the application threw what others may not have met, or anything with `fatalApplyErrors`
   */
  apply(
    entries: readonly Entry[],
    keep: KeepResponse = (_logId, response) => response,
    takeRecords: TakeRecords = () => [],
  ): readonly ApplyResult<Response>[] | Promise<readonly ApplyResult<Response>[]> {
    const call: ApplyCall<Response> = { entries, keep, takeRecords, responses: [] };
    if (this.#waiting.length === 0 && this.#applyUntilFull(call)) {
      return call.responses;
    }
    return new Promise((resolve, reject) => {
      this.#waiting.push({ ...call, resolve, reject });
    });
  }

  records(): Iterable<StateRecord> {
    return this.#checkOpen('records').store.records();
  }

  /** Waits until what is applied now is on the disk. */
  async snapshot(): Promise<StateSnapshot> {
    return await this.#checkUsable('snapshot').store.view();
  }

  get snapshotFormats(): readonly string[] {
    return [LMDB_STATE_CODEC_ID];
  }

  /** @throws SnapshotError when the bytes are of another format, corrupt or incomplete; the state is as before then */
  async restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const opened = this.#checkOpen('restore');
    checkFormat(codecId);
    if (this.#restoring !== null) {
      throw new StorageError('restore: another snapshot is being restored');
    }
    this.#restoring = this.#restore(opened.directory, meta, chunks).finally(() => {
      this.#restoring = null;
    });
    await this.#restoring;
  }

  async verify(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    checkFormat(codecId);
    await restoreState(DISCARD_TARGET, { meta, chunks, check: () => void this.#checkOpen('verify') });
  }

  checksumOf(_codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<ContentChecksum> {
    return checksumOfRows(chunks);
  }

  /** Writes what is applied, then releases files and lock. Views that are open can't be read any more. */
  close(): Promise<void> {
    this.#closing ??= this.#close().finally(() => {
      this.#closing = null;
    });
    return this.#closing;
  }

  async #open(identity?: StoreIdentity, options?: StoreOptions): Promise<AppliedState> {
    try {
      const directory = await StateDirectory.open(this.#options.directory, identity, { ...this.#options, ...options });
      try {
        if (directory.isEmpty) {
          const built = await directory.build((environment) => environment.write([], NOTHING_APPLIED));
          await built.publish();
        }
        this.#use(directory, await this.#openStore(directory));
      } catch (error) {
        await directory.close();
        throw error;
      }
    } catch (error) {
      this.#codec = null;
      throw error;
    }
    return this.applied();
  }

  async #openStore(directory: StateDirectory): Promise<StateStore> {
    const environment = await directory.openState();
    try {
      return new StateStore(environment, () => this.#applyWaiting());
    } catch (error) {
      await environment.close();
      throw error;
    }
  }

  #use(directory: StateDirectory, store: StateStore): void {
    this.#opened = { directory, store, retired: this.#opened?.retired ?? new Map() };
    this.#failure = null;
  }

  #hasCapacity(): boolean {
    const opened = this.#opened;
    return opened === null || (opened.store.hasCapacity && !this.#isReplacing);
  }

  /** What waited for room, in the order of the calls, before anything else can be applied. */
  #applyWaiting(): void {
    for (let next = this.#waiting[0]; next !== undefined; next = this.#waiting[0]) {
      try {
        if (!this.#applyUntilFull(next)) {
          return;
        }
        next.resolve(next.responses);
      } catch (error) {
        next.reject(error);
      }
      this.#waiting.shift();
    }
  }

  /** Applies as much as there is room for. Returns whether that was all. */
  #applyUntilFull(call: ApplyCall<Response>): boolean {
    while (this.#hasCapacity()) {
      this.#applySome(call);
      if (call.responses.length === call.entries.length) {
        return true;
      }
    }
    return false;
  }

  /** Applies the next entries, all or none: at least one, and no more than are worth a write. */
  #applySome({ entries, keep, takeRecords, responses }: ApplyCall<Response>): void {
    const { store, codec } = this.#checkUsable('apply');
    store.check();
    const { apply, fatalApplyErrors = false } = this.#options;
    const changes = new ChangeLayer();
    let { lastApplied, lastTimeMs, membership } = store.applied;
    this.#isApplying = true;
    try {
      for (let entry = entries[responses.length]; entry !== undefined; entry = entries[responses.length]) {
        if (fillsWrite(changes)) {
          break;
        }
        checkFollows(entry, lastApplied);
        const response = applyEntry({ store, changes, codec, version: this.#version, apply, fatalApplyErrors }, entry);
        // A caller that keeps a response gets back what it kept.
        responses.push(keep(entry.logId, response) as ApplyResult<Response>);
        lastApplied = entry.logId;
        lastTimeMs = entry.timeMs;
        if (entry.membership !== null) {
          membership = { logId: entry.logId, membership: entry.membership };
        }
      }
      for (const [name, bytes] of takeRecords()) {
        changes.set(RECORDS + name, bytes);
      }
    } catch (error) {
      this.#failure = entryFailure(entries[responses.length]?.logId ?? lastApplied, error);
      throw this.#failure;
    } finally {
      this.#isApplying = false;
    }
    if (lastApplied !== store.applied.lastApplied) {
      store.commit(changes, { lastApplied, lastTimeMs, membership });
    }
  }

  async #restore(directory: StateDirectory, meta: SnapshotMeta, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const check = (): void => {
      this.#checkOpen('restore');
    };
    const built = await directory.build((environment) => restoreState(environment, { meta, chunks, check }));
    try {
      check();
    } catch (error) {
      await built.discard();
      throw error;
    }
    this.#isReplacing = true;
    try {
      await built.publish();
      this.#replaceStore(directory, await this.#openStore(directory));
    } catch (error) {
      this.#failure = new StorageError('a restored state could not be put in path', error);
      throw error;
    } finally {
      this.#isReplacing = false;
      this.#dropWaiting('the state was replaced by that of a snapshot');
    }
  }

  #replaceStore(directory: StateDirectory, store: StateStore): void {
    const opened = this.#opened;
    this.#use(directory, store);
    if (opened === null) {
      return;
    }
    const old = opened.store;
    // Open views go on reading the old state, which nothing changes any more.
    const retired = old
      .retire(new StorageError('the state was replaced by that of a snapshot'))
      .then(() => directory.removeState(old.environment));
    opened.retired.set(old, retired);
    // A failure is reported by `close`; until then the old state is only in the way.
    retired.then(
      () => opened.retired.delete(old),
      () => undefined,
    );
  }

  async #close(): Promise<void> {
    await this.#opening?.catch(() => undefined);
    this.#codec = null;
    this.#dropWaiting('the state machine was closed');
    await this.#restoring?.catch(() => undefined);
    const opened = this.#opened;
    if (opened === null) {
      return;
    }
    const { directory, store, retired } = opened;
    this.#applied = store.applied;
    this.#opened = null;
    try {
      for (const each of [store, ...retired.keys()]) {
        each.closeViews();
      }
      await store.flush();
    } finally {
      await store.retire(new StorageError('the state machine was closed'));
      await directory.close();
    }
    await Promise.all(retired.values());
  }

  #dropWaiting(reason: string): void {
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const { reject } of waiting) {
      reject(new StorageError(`apply: ${reason}`));
    }
  }

  #checkOpen(action: string): UsableState<Request, Response> {
    if (this.#opened === null || this.#codec === null) {
      throw new StorageError(`${action}: the state machine is not open`);
    }
    return { ...this.#opened, codec: this.#codec };
  }

  #checkUsable(action: string): UsableState<Request, Response> {
    if (this.#failure !== null) {
      throw new StorageError(`${action}: ${this.#failure.message}`, this.#failure.cause);
    }
    return this.#checkOpen(action);
  }
}

/** What there is while the machine is open. */
interface OpenState {
  readonly directory: StateDirectory;
  readonly store: StateStore;
  /** Stores that a restore has replaced, and their end, which is when the last view of them is closed. */
  readonly retired: Map<StateStore, Promise<void>>;
}

interface UsableState<Request, Response> extends OpenState {
  readonly codec: Codec<Request, Response>;
}

function checkFollows(entry: Entry, last: LogId): void {
  if (followsApplied(entry, last)) {
    return;
  }
  const what = `entry ${entry.logId.term}:${entry.logId.index}`;
  throw new StorageError(`${what} does not follow the last applied one, ${last.term}:${last.index}`);
}

/** Where the state is, and what a request does to it. */
export interface LmdbStateMachineOptions<Request, Response> extends LockOptions {
  /** Of this state machine alone; made if need be. On a local disk. */
  readonly directory: string;
  /**
   * Applies a request to the state. Synchronous and deterministic: it may use nothing but its arguments, or the nodes
   * drift apart. The transaction is over when it returns. When it throws, nothing of it is applied, and the caller gets
   * an `ApplyFailedError`. A failure of the disk stops the node, also one that it catches. Any number of rows can be
   * changed, as long as the changes fit into memory.
   */
  apply(transaction: StateTransaction, request: Request, context: ApplyContext): Synchronous<Response>;
  /**
   * Rejects a request that is invalid whatever the state, by throwing or by returning a failure such as `false`: see
   * `StateMachine.validate`. It runs on the leader before the request is appended, and the caller gets an
   * `InvalidRequestError`. Synchronous. `apply` must still cope with such requests: an older release may have accepted them.
   */
  readonly validate?: (request: Request) => unknown;
  /**
   * The versions of the requests that this `apply` knows, `{ min, max }`. Which one holds is in its `context`: the cluster
   * goes on to a newer one as soon as all members have it. Default: only 1.
   */
  readonly versions?: RequestVersions | undefined;
  /**
   * Stop the node when `apply` throws, instead of failing the request? As all others do the same, that ends the
   * cluster. Default `false`; the same on all nodes.
   */
  readonly fatalApplyErrors?: boolean;
  /**
   * Purge the log as soon as the state is on the disk, and copy the state into a snapshot only for a peer that needs
   * one, or on request? Then the nodes don't compare their states, a lost `directory` is not rebuilt, and a backup needs
   * a snapshot first: see the README of this package. Default `false`; the same on all nodes.
   */
  readonly snapshotOnDemand?: boolean;
}

const LMDB_STATE_MACHINE_OPTIONS: OptionNames<LmdbStateMachineOptions<unknown, unknown>> = {
  directory: 'text',
  ...LOCK_OPTIONS,
  apply: 'synchronous',
  validate: 'synchronous?',
  versions: true,
  fatalApplyErrors: 'flag?',
  snapshotOnDemand: 'flag?',
};

interface ApplyDeps<Request, Response> {
  readonly store: StateRows;
  /** Of the entries before it that are not committed to the store yet; takes those of this one. */
  readonly changes: ChangeLayer;
  readonly codec: Codec<Request, Response>;
  readonly apply: (transaction: StateTransaction, request: Request, context: ApplyContext) => Synchronous<Response>;
  readonly fatalApplyErrors?: boolean;
  /** Of the requests. */
  readonly version: number;
}

/** @throws what this node can't go on after */
function applyEntry<Request, Response>(
  { store, changes, codec, apply, fatalApplyErrors = false, version }: ApplyDeps<Request, Response>,
  { logId, kind, timeMs, payload }: Entry,
): ApplyResult<Response> {
  if (kind !== 'normal') {
    return undefined;
  }
  const request = decodeRequest(codec, payload);
  const context = { logId: { term: logId.term, index: logId.index }, timeMs, version };
  try {
    return changes.atomically(() => {
      const response = runWrite(store, changes, (transaction) => apply(transaction, request, context));
      assertSynchronous(response, 'nothing of the request was applied, and its transaction is over');
      // What is no promise is a Response.
      return response as Response;
    });
  } catch (error) {
    if (fatalApplyErrors) {
      throw error;
    }
    const failed = new FailedRequest(error, { isUndone: true });
    recordFailedEntry(store, changes, logId.index);
    return failed;
  }
}

/** A row like others, so that it is in each snapshot and counts when states are compared. */
function recordFailedEntry(store: StateRows, changes: ChangeLayer, index: LogIndex): void {
  const stored = changes.get(FAILED_ENTRIES_KEY) ?? store.get(FAILED_ENTRIES_KEY);
  const before = stored === null ? NO_FAILED_ENTRIES : Buffer.from(stored).readUInt32LE();
  const row = Buffer.alloc(4);
  row.writeUInt32LE(withFailedEntry(before, index));
  changes.set(FAILED_ENTRIES_KEY, row);
}

function decodeRequest<Request>(codec: Codec<Request, unknown>, payload: Uint8Array): Request {
  try {
    return codec.decodeRequest(payload);
  } catch (error) {
    if (ConsensusError.is(error)) {
      throw error;
    }
    throw new SerializationError("the request can't be decoded", error);
  }
}
