/** A state machine whose state is on disk and may be larger than memory. */

import { types } from 'node:util';
import { type ConsensusError, FailedRequest, type Migrations, StorageError } from 'zlayer-consensus';
import type {
  AppliedState,
  Command,
  Commands,
  InPlaceSnapshot,
  RequestVersions,
  SizedChecksum,
  SnapshotFormat,
  SnapshotMeta,
  StateMachine,
  StateRecord,
  StateSnapshot,
  StoreIdentity,
  StoreOptions,
} from 'zlayer-consensus/ports';
import { NO_LOG_ID, NO_MEMBERSHIP } from 'zlayer-consensus/ports';
import type { LockOptions } from 'zlayer-consensus/storage/files';
import type { ApplyContext, Synchronous } from 'zlayer-consensus/storage/memory';
import {
  assertSynchronous,
  BOOLEAN,
  checkMigrations,
  checkOptions,
  entryFailure,
  LOCK_OPTIONS,
  MigrationRequest,
  type OptionRules,
  required,
  runAtEntry,
  STRING,
  SYNC_FUNCTION,
  systemClock,
  systemFileSystem,
} from 'zlayer-consensus/toolkit';
import { finishSlicedWrite } from '../disk/sliced-write.ts';
import { StateDirectory } from '../disk/state-directory.ts';
import { ChangeLayer } from '../rows/change-layer.ts';
import { NO_ROWS, sumsOf } from '../rows/row-sums.ts';
import { RECORDS } from '../rows/state-key.ts';
import {
  type MistakeCheck,
  mistakeCheckOf,
  runRead,
  runWrite,
  type StateReadTransaction,
  type StateRows,
  type StateTransaction,
} from '../rows/state-transaction.ts';
import { checkFormat, LMDB_STATE_CODEC_ID } from '../snapshots/snapshot-format.ts';
import { restoreState } from '../snapshots/state-snapshot.ts';
import { StateStore } from './state-store.ts';
import { fillsGroup } from './write-policy.ts';

/** A call to `apply` that is paused because too many changes are waiting to be written. */
interface WaitingApply<Request, Response> {
  readonly commands: Commands<Request, Response>;
  readonly resolve: () => void;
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
 * Reads are served from memory or from the memory map, and never wait. Changes are written to disk in batches, together
 * with the applied index. After a crash the state on disk may lack the latest entries, and the node replays them from
 * its log.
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
  /** The state survives a restart, so an entry is applied only after it is durable in this node's log. */
  readonly isDurable = true;
  readonly validate?: (request: Request) => unknown;
  readonly versions: RequestVersions;
  readonly snapshotFormat: Required<SnapshotFormat> = {
    ids: [LMDB_STATE_CODEC_ID],
    verify: async (meta, codecId, chunks) => {
      checkFormat(codecId);
      await restoreState(null, { meta, chunks, check: () => void this.#checkOpen('verify') });
    },
  };
  /**
   * Lets the database files take the place of a snapshot: before the node purges its log, it only flushes the state to
   * disk. It copies the state only when a peer, a backup or an operator needs a snapshot.
   */
  readonly inPlaceSnapshot: InPlaceSnapshot = {
    flush: async () => {
      await this.flush();
      await this.#checkLockAndDataFile();
    },
    sizeBytes: () => this.#checkOpen('sizeBytes').store.environment.usedBytes(),
    reusableBytes: () => this.#opened?.store.environment.reusableBytes() ?? 0,
    freeBytes: () => systemFileSystem.freeBytes(this.#options.directory),
  };
  readonly #options: LmdbStateMachineOptions<Request, Response>;
  /** True from the call of `open` until it fails or `close` is called. */
  #isInUse = false;
  #opened: OpenState | null = null;
  /** The fatal error of an apply, or of installing a restored state. Nothing can be applied while it is set. */
  #failure: ConsensusError | null = null;
  #isApplying = false;
  /** True while a restored state replaces the current one. Applies are paused, because their changes would be lost. */
  #isReplacing = false;
  #waiting: WaitingApply<Request, Response> | null = null;
  #opening: Promise<AppliedState> | null = null;
  #restoring: Promise<void> | null = null;
  #closing: Promise<void> | null = null;
  #onRepeatedWrite: StoreOptions['onRepeatedWrite'];

  /**
   * Does no I/O. The node opens the state machine when it starts.
   * @throws TypeError if an option is unknown or invalid
   */
  constructor(options: LmdbStateMachineOptions<Request, Response>) {
    checkOptions('LmdbStateMachine', options, LMDB_STATE_MACHINE_OPTIONS);
    checkMigrations(options.migrations, options.versions);
    this.#options = options;
    this.versions = options.versions ?? { min: 1, max: 1 };
    if (options.validate !== undefined) {
      this.validate = options.validate;
    }
  }

  /**
   * Locks the directory and opens the state, or creates an empty state.
   * @param identity The identity of the node's log store. Tools may omit it to skip the ownership check.
   * @returns The position up to which entries have been applied.
   * @throws IdentityError (`IDENTITY`) if the state belongs to another log
   * @throws StorageError (`STORAGE`) if the directory is in use or cannot be written
   * @throws CorruptionError (`CORRUPTION`) if the database is corrupt
   */
  open(identity?: StoreIdentity, options?: StoreOptions): Promise<AppliedState> {
    if (this.#isInUse || this.#closing !== null) {
      return Promise.reject(new StorageError('this LmdbStateMachine is already open: each node needs its own'));
    }
    this.#isInUse = true;
    this.#onRepeatedWrite = options?.onRepeatedWrite;
    this.#opening = this.#open(identity, options).finally(() => {
      this.#opening = null;
    });
    return this.#opening;
  }

  /**
   * Checks that the directory and its files have not been removed or replaced. During the periodic scan for corrupt
   * rows, each call also checks the next 64 KiB of rows, or more while the state has no checksum yet. The node calls
   * this method once per heartbeat interval.
   * @throws StorageError (`STORAGE`) if the directory or one of its files was removed or replaced, or a write has failed
   * @throws CorruptionError (`CORRUPTION`) if a row is corrupt, or the rows do not have the stored checksum
   */
  async checkFiles(): Promise<void> {
    await this.#opened?.store.scrub();
    await this.#checkLockAndDataFile();
    await this.#opened?.store.watchRoom();
  }

  /**
   * Runs a synchronous query on the local state, which reflects exactly the entries applied so far.
   * @param read The query. Its transaction is valid only until the query returns.
   * @returns The result of the query.
   * @throws TypeError if the query returns a promise, or `read` is called inside `apply`
   * @throws CorruptionError (`CORRUPTION`) if the query reads a corrupt row
   */
  read<T>(read: (transaction: StateReadTransaction) => T): T {
    const { store } = this.#checkOpen('read');
    // Inside an apply, the result would depend on how entries were batched, which differs between nodes.
    if (this.#isApplying) {
      throw new TypeError('cannot read inside an apply: use the transaction that apply receives');
    }
    const result = runRead(store.rows, read);
    if (types.isPromise(result)) {
      // The promise rejects if the query uses the transaction later. That must not end the process.
      result.catch(() => undefined);
      throw new TypeError('the read function returned a promise: it must be synchronous');
    }
    return result;
  }

  /**
   * Executes committed requests in order. It is synchronous unless too many changes are waiting to be written. After an
   * exception, all later calls fail.
   * @throws StorageError (`STORAGE`) if the state could not be written
   * @throws StorageError (`STORAGE`) if the application threw an error that may be specific to this node, or any error
   * if `fatalApplyErrors` is set. The message names the entry, and `cause` is the application's error. The code is
   * `CORRUPTION` if that error has this code.
   */
  apply(commands: Commands<Request, Response>): void | Promise<void> {
    if (this.#hasCapacity()) {
      return this.#applySome(commands);
    }
    return new Promise((resolve, reject) => {
      this.#waiting = { commands, resolve, reject };
    });
  }

  activationRequest(fromVersion: number, toVersion: number): unknown {
    return MigrationRequest.between(this.#options.migrations, fromVersion, toVersion);
  }

  /** Runs the migrations in a transaction that is never committed. */
  async tryMigration(fromVersion: number, context: ApplyContext): Promise<FailedRequest | null> {
    const { migrations } = this.#options;
    const request = MigrationRequest.between(migrations, fromVersion, context.version);
    if (request === undefined) {
      return null;
    }
    const { store } = this.#checkUsable('tryMigration');
    const changes = new ChangeLayer();
    const watchState = (): (() => boolean) => {
      const { writeCount } = changes;
      return () => changes.writeCount !== writeCount;
    };
    this.#isApplying = true;
    try {
      return runWrite(store.rows, changes, (rows) => request.attempt(migrations, rows, context, watchState));
    } finally {
      this.#isApplying = false;
    }
  }

  /** Calls `run` in a transaction that is never committed, and returns the rows that it has changed. @internal */
  rehearse(run: (transaction: StateTransaction) => void): { readonly value: unknown }[] {
    const { store } = this.#checkUsable('rehearse');
    const changes = new ChangeLayer();
    runWrite(store.rows, changes, run);
    return Array.from(changes.entries(), (value) => ({ value }));
  }

  /** @internal Call it from `apply` to have the changes so far written without waiting for a full batch. */
  writeSoon(): void {
    this.#checkUsable('writeSoon').store.isWriteDue = true;
  }

  records(): Iterable<StateRecord> {
    return this.#checkOpen('records').store.records();
  }

  /**
   * Writes the applied state to disk now. That is not needed for durability, which the log provides.
   * @returns The size of the pages that hold rows, in bytes. The file also contains free pages.
   * @throws StorageError (`STORAGE`) if the state cannot be written, or is closed or replaced first
   */
  async flush(): Promise<number> {
    return await this.#checkUsable('flush').store.sync();
  }

  /** Waits until the applied state is on disk, and returns a consistent view of it. */
  async snapshot(): Promise<StateSnapshot> {
    return await this.#checkUsable('snapshot').store.view();
  }

  /**
   * Returns a checksum of the keys and the decoded values of all rows, including rows that are not written yet. It
   * is kept up to date, so a call reads no rows.
   * @returns `null` for a state that release 0.1.0 has written, until `checkFiles` has read all of its rows.
   */
  async checksum(): Promise<SizedChecksum | null> {
    return this.#checkUsable('checksum').store.checksum();
  }

  /**
   * Postpones automatic disk writes until the returned function is called, for up to 96 MiB of changes. If `close` is
   * called first, it discards the unwritten changes. The node holds writes while it replays its log, so that the result
   * of the replay is not stored if the node then refuses to start.
   */
  holdWrites(): () => void {
    const { store } = this.#checkOpen('holdWrites');
    store.isHeld = true;
    return () => {
      store.isHeld = false;
    };
  }

  /**
   * Replaces the state with the state in a snapshot, atomically and durably.
   * @throws SnapshotError (`SNAPSHOT`) if the data is corrupt, incomplete or in another format. The state is then
   * unchanged.
   */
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

  /** Writes the applied state, then closes the files and releases the lock. Open snapshots become unreadable. */
  close(): Promise<void> {
    this.#closing ??= this.#close().finally(() => {
      this.#closing = null;
    });
    return this.#closing;
  }

  async #checkLockAndDataFile(): Promise<void> {
    const opened = this.#opened;
    await opened?.directory.checkLock();
    await opened?.store.environment.checkFile().catch((error: unknown) => {
      // Ignore the error if the state was closed or replaced during the check: a restore removes the old files.
      if (opened === this.#opened) {
        throw error;
      }
    });
  }

  async #open(identity?: StoreIdentity, options?: StoreOptions): Promise<AppliedState> {
    try {
      const directory = await StateDirectory.open(this.#options.directory, identity, { ...this.#options, ...options });
      try {
        if (directory.isEmpty) {
          const built = await directory.build((environment) => environment.write([], NOTHING_APPLIED, sumsOf(NO_ROWS)));
          await built.publish();
        }
        this.#use(directory, await this.#openStore(directory));
      } catch (error) {
        await directory.close();
        throw error;
      }
    } catch (error) {
      this.#isInUse = false;
      throw error;
    }
    return this.#opened?.store.applied ?? NOTHING_APPLIED;
  }

  async #openStore(directory: StateDirectory): Promise<StateStore> {
    const environment = await directory.openState();
    try {
      environment.onRepeatedWrite = this.#onRepeatedWrite;
      await finishSlicedWrite(environment);
      const store = new StateStore(environment, (durationMs) => {
        this.#applyWaiting();
        this.#options.onWrite?.(durationMs);
      });
      await store.measureRoom();
      return store;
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

  /** Resumes the paused call of `apply`, if there is capacity now. */
  #applyWaiting(): void {
    const waiting = this.#waiting;
    if (waiting === null || !this.#hasCapacity()) {
      return;
    }
    this.#waiting = null;
    try {
      this.#applySome(waiting.commands);
      waiting.resolve();
    } catch (error) {
      waiting.reject(error);
    }
  }

  /** Applies the next commands atomically. Stops early once their changes fill a group. */
  #applySome(commands: Commands<Request, Response>): void {
    const { store } = this.#checkUsable('apply');
    store.check();
    const changes = new ChangeLayer(store.derived);
    const startedMs = systemClock.nowMs();
    this.#isApplying = true;
    try {
      let command = commands.next();
      while (command !== null) {
        try {
          commands.respond(this.#execute(store.rows, changes, command, mistakeCheckOf(commands)));
        } catch (error) {
          throw entryFailure(command.context.logId, error, 'request');
        }
        if (fillsGroup(changes)) {
          break;
        }
        command = commands.next();
      }
      for (const [name, bytes] of commands.changedRecords()) {
        changes.set(RECORDS + name, bytes);
      }
    } catch (error) {
      this.#failure = entryFailure(commands.applied.lastApplied, error, 'library');
      throw this.#failure;
    } finally {
      this.#isApplying = false;
    }
    store.commit(changes, commands.applied, startedMs);
  }

  /**
   * Adds the changes of one command to `changes`, all or none. If the application throws, returns a `FailedRequest`.
   * In two cases the error is rethrown and stops the node: if `fatalApplyErrors` is set, and if the constructor of
   * `FailedRequest` finds that the error may be specific to this node.
   */
  #execute(
    rows: StateRows,
    changes: ChangeLayer,
    { request, context }: Command<Request>,
    checkMistake: MistakeCheck,
  ): Response | FailedRequest {
    const { apply, migrations, fatalApplyErrors = false } = this.#options;
    try {
      return changes.atomically(() => {
        const response = runWrite(
          rows,
          changes,
          (transaction) =>
            request instanceof MigrationRequest
              ? request.run(migrations, transaction, context)
              : runAtEntry(context, apply, transaction, request, context),
          checkMistake,
        );
        assertSynchronous(response, 'the request was not applied, and its transaction is closed');
        // Safe: promises were excluded above.
        return response as Response;
      });
    } catch (error) {
      if (fatalApplyErrors) {
        throw error;
      }
      return new FailedRequest(error, { isUndone: true });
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
      this.#failure = new StorageError('the restored state could not be installed', error);
      throw error;
    } finally {
      this.#isReplacing = false;
      this.#dropWaiting('the state was replaced by a snapshot');
    }
  }

  #replaceStore(directory: StateDirectory, store: StateStore): void {
    const opened = this.#opened;
    this.#use(directory, store);
    if (opened === null) {
      return;
    }
    const old = opened.store;
    // Open snapshots keep reading the old state, which is no longer modified.
    const retired = old
      .retire(new StorageError('the state was replaced by a snapshot'))
      .then(() => directory.removeState(old.environment));
    opened.retired.set(old, retired);
    // If the old state cannot be removed, its promise stays in `opened.retired`, so that `close` reports the error.
    // Until then, the old state only wastes disk space.
    retired.then(
      () => opened.retired.delete(old),
      () => undefined,
    );
  }

  async #close(): Promise<void> {
    await this.#opening?.catch(() => undefined);
    this.#isInUse = false;
    this.#dropWaiting('the state machine was closed');
    await this.#restoring?.catch(() => undefined);
    const opened = this.#opened;
    if (opened === null) {
      return;
    }
    const { directory, store, retired } = opened;
    this.#opened = null;
    try {
      for (const each of [store, ...retired.keys()]) {
        each.closeViews();
      }
      if (!store.isHeld) {
        await store.flush();
      }
    } finally {
      await store.retire(new StorageError('the state machine was closed'));
      await directory.close();
    }
    await Promise.all(retired.values());
  }

  #dropWaiting(reason: string): void {
    this.#waiting?.reject(new StorageError(`apply: ${reason}`));
    this.#waiting = null;
  }

  #checkOpen(action: string): OpenState {
    if (this.#opened === null || !this.#isInUse) {
      throw new StorageError(`${action}: the state machine is not open`);
    }
    return this.#opened;
  }

  #checkUsable(action: string): OpenState {
    if (this.#failure !== null) {
      throw new StorageError(`${action}: ${this.#failure.message}`, this.#failure.cause);
    }
    return this.#checkOpen(action);
  }
}

/** The resources of an open state machine. */
interface OpenState {
  readonly directory: StateDirectory;
  readonly store: StateStore;
  /**
   * Stores that a restore has replaced. Each promise resolves when the last snapshot that reads from the store has been
   * closed and the store's files have been removed.
   */
  readonly retired: Map<StateStore, Promise<void>>;
}

/** Options for `LmdbStateMachine`. */
export interface LmdbStateMachineOptions<Request, Response> extends LockOptions {
  /** A directory on a local disk, used by this state machine only. It is created if it does not exist. */
  readonly directory: string;
  /**
   * Applies a request to the state. It must be synchronous and deterministic: if it uses anything but its arguments,
   * the replicas diverge. While it runs, `Date.now()` is `context.timeMs`, and `Math.random()` is seeded from the entry.
   * The transaction is valid only until `apply` returns. A request may change any number of rows, as long as the
   * changes fit in memory.
   *
   * If `apply` throws, its changes are rolled back and the caller gets an `ApplyFailedError`. A disk failure stops the
   * node, even if `apply` catches the error.
   */
  apply(transaction: StateTransaction, request: Request, context: ApplyContext): Synchronous<Response>;
  /**
   * Rejects a request that is invalid in any state, by throwing or by returning `false` (see
   * `StateMachine.validate`). It runs synchronously on the leader before the request is appended, and the caller gets
   * an `InvalidRequestError`. `apply` must still handle such requests, because an older release may have accepted them.
   */
  readonly validate?: (request: Request) => unknown;
  /**
   * The range of request versions that `apply` supports, `{ min, max }`. The active version is `context.version`. The
   * cluster switches to a newer version as soon as all members support it. Default: version 1 only.
   */
  readonly versions?: RequestVersions | undefined;
  /** Changes the shape of the state when a version is activated. See `Migrations`. Default: none. */
  readonly migrations?: Migrations<StateTransaction> | undefined;
  /**
   * If true, an exception from `apply` stops the node instead of failing the request. Every node applies the same
   * request, so this stops the entire cluster. It must be the same on all nodes. Default `false`.
   */
  readonly fatalApplyErrors?: boolean;
  /** Called after each LMDB transaction with its duration in milliseconds, for metrics. It must not throw. */
  readonly onWrite?: ((durationMs: number) => void) | undefined;
}

export const LMDB_STATE_MACHINE_OPTIONS: OptionRules<LmdbStateMachineOptions<unknown, unknown>> = {
  directory: required(STRING),
  ...LOCK_OPTIONS,
  apply: required(SYNC_FUNCTION),
  validate: SYNC_FUNCTION,
  versions: true,
  migrations: true,
  fatalApplyErrors: BOOLEAN,
  onWrite: SYNC_FUNCTION,
};
