/** A state machine whose state is on disk and may be larger than memory. */

import { types } from 'node:util';
import { type ConsensusError, FailedRequest, type Migrations, StorageError } from 'zlayer-consensus';
import type { Rehearsed } from 'zlayer-consensus/extension';
import type {
  AppliedState,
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
  TrackedReads,
  Trial,
  VersionDeclarations,
} from 'zlayer-consensus/ports';
import { NO_LOG_ID, NO_MEMBERSHIP } from 'zlayer-consensus/ports';
import type { ApplyContext } from 'zlayer-consensus/storage/memory';
import {
  checkMigrations,
  checkOptions,
  entryFailure,
  heapForStateBytes,
  MigrationRequest,
  systemClock,
  systemFileSystem,
} from 'zlayer-consensus/toolkit';
import { finishSlicedWrite } from '../disk/sliced-write.ts';
import { StateDirectory } from '../disk/state-directory.ts';
import { BUDGET_HEAP_SHARE } from '../rows/change-budget.ts';
import { ChangeLayer } from '../rows/change-layer.ts';
import { NO_ROWS, sumsOf } from '../rows/row-sums.ts';
import { RECORDS } from '../rows/state-key.ts';
import { rulesOf, runRead, type StateReadTransaction, type StateTransaction } from '../rows/state-transaction.ts';
import { checkFormat, LMDB_STATE_CODEC_ID } from '../snapshots/snapshot-format.ts';
import { restoreState } from '../snapshots/state-snapshot.ts';
import { Activation, executeCommand } from './execute-command.ts';
import { LMDB_STATE_MACHINE_OPTIONS, type LmdbStateMachineOptions } from './options.ts';
import { StateStore } from './state-store.ts';
import { ReadRecorder, RecentChanges } from './tracked-reads.ts';
import { TrialChanges } from './trial-changes.ts';
import { fillsGroup } from './write-policy.ts';

/** A call to `apply` that is paused because too many changes are waiting to be written. */
interface WaitingApply<Request, Response> {
  readonly commands: Commands<Request, Response>;
  readonly resolve: (applying: void | Promise<void>) => void;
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
  readonly maxChangeBytes: number;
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
  /** @internal Returns the migrations for one activation. Declared tables add the changes of their indexes. */
  migrationsFor: (
    fromVersion: number,
    declared: VersionDeclarations | null,
  ) => Migrations<StateTransaction> | undefined = () => this.#options.migrations;
  readonly #options: LmdbStateMachineOptions<Request, Response>;
  /** True from the call of `open` until it fails or `close` is called. */
  #isInUse = false;
  #opened: OpenState | null = null;
  /** The fatal error of an apply, or of installing a restored state. Nothing can be applied while it is set. */
  #failure: ConsensusError | null = null;
  #isApplying = false;
  /** Set during `trackReads`. */
  #recorder: ReadRecorder | null = null;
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
    const byHeap = options.fatalApplyErrors ? Number.POSITIVE_INFINITY : BUDGET_HEAP_SHARE * heapForStateBytes();
    this.maxChangeBytes = options.maxChangeBytes ?? byHeap;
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
    const result = runRead(this.#recorder ?? store.rows, read);
    if (types.isPromise(result)) {
      // The promise rejects if the query uses the transaction later. That must not end the process.
      result.catch(() => undefined);
      throw new TypeError('the read function returned a promise: it must be synchronous');
    }
    return result;
  }

  /** Calls `run`, and returns what its calls of `read` depend on. */
  trackReads(run: () => void): TrackedReads {
    const { store } = this.#checkOpen('trackReads');
    const recorder = new ReadRecorder(store.rows);
    this.#recorder = recorder;
    try {
      run();
    } finally {
      this.#recorder = null;
    }
    store.recentChanges ??= new RecentChanges();
    return recorder.end(store.recentChanges, () => this.#opened?.store === store);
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

  activationRequest(fromVersion: number, toVersion: number, declared: VersionDeclarations | null = null): unknown {
    const migrations = this.migrationsFor(fromVersion, declared);
    const request = MigrationRequest.between(migrations, fromVersion, toVersion);
    return request && new Activation(request, migrations);
  }

  /** Runs the migrations in a transaction that is never committed. */
  async tryMigration(fromVersion: number, context: ApplyContext, trial?: Trial): Promise<FailedRequest | null> {
    const migrations = this.migrationsFor(fromVersion, trial?.declared ?? null);
    const request = MigrationRequest.between(migrations, fromVersion, context.version);
    const changes = new TrialChanges(this.#checkUsable('tryMigration').store.rows);
    this.#isApplying = true;
    try {
      const failed = request === undefined ? null : changes.migrate(request, migrations, context);
      if (failed === null) {
        trial?.onResult?.(changes.checksum());
      }
      return failed;
    } finally {
      this.#isApplying = false;
    }
  }

  /** Calls `run` in a transaction that is never committed, and returns its changes. @internal */
  rehearse(run: (transaction: StateTransaction) => void): Rehearsed {
    // The leader stores or lowers the budget only together with a request, and so after that request's rehearsal.
    const changes = new TrialChanges(this.#checkUsable('rehearse').store.rows, this.maxChangeBytes);
    changes.run(run);
    return changes;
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
      waiting.resolve(this.#applySome(waiting.commands));
    } catch (error) {
      waiting.reject(error);
    }
  }

  /** Applies the next commands atomically. Stops early once their changes fill a group, or the stack has overflowed. */
  #applySome(commands: Commands<Request, Response>): void | Promise<void> {
    const { store } = this.#checkUsable('apply');
    store.check();
    const changes = new ChangeLayer(store.derived);
    const startedMs = systemClock.nowMs();
    let hasOverflowed = false;
    this.#isApplying = true;
    try {
      let command = commands.next();
      while (command !== null) {
        try {
          const response = executeCommand(
            this.#options,
            { rows: store.rows, changes, rules: rulesOf(commands) },
            command,
          );
          hasOverflowed = response instanceof FailedRequest && response.isOverflow;
          commands.respond(response);
        } catch (error) {
          throw entryFailure(command.context.logId, error, 'request');
        }
        command = hasOverflowed || fillsGroup(changes) ? null : commands.next();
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
    return hasOverflowed
      ? this.#commitIfConfirmed(store, changes, commands)
      : store.commit(changes, commands.applied, startedMs);
  }

  /** Another node may have completed the command that has overflowed here. The store learns nothing until that is known. */
  async #commitIfConfirmed(
    store: StateStore,
    changes: ChangeLayer,
    commands: Commands<Request, Response>,
  ): Promise<void> {
    const { applied } = commands;
    try {
      await (commands.confirmOverflows?.() ?? Promise.reject(new RangeError('the stack has overflowed')));
    } catch (error) {
      this.#failure = entryFailure(applied.lastApplied, error, 'library');
      throw this.#failure;
    }
    store.check();
    // A replay would have to ask again, and the other members forget.
    store.isWriteDue = true;
    store.commit(changes, applied, systemClock.nowMs());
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
