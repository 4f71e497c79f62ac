/** Stores the checksummed rows of one state in LMDB, together with its applied position. */

import { constants, access as requireAccess } from 'node:fs/promises';
import { join } from 'node:path';
import type { RootDatabase, Transaction } from 'lmdb';
import { CorruptionError, StorageError } from 'zlayer-consensus';
import type { AppliedState } from 'zlayer-consensus/ports';
import {
  ByteSlabs,
  checkDescriptors,
  corruptionErrorIn,
  fileId,
  fileModeFor,
  isMissing,
  type Retry,
  retryTransient,
  ValueCodec,
} from 'zlayer-consensus/toolkit';
import { type RowSums, sumsOf } from '../rows/row-sums.ts';
import type { Row, RowChange } from '../rows/sorted-changes.ts';
import { keyIn, type RowKey, type RowRange } from '../rows/state-key.ts';
import { decodeAppliedState, encodeAppliedState } from './applied-state.ts';
import { checkDataFile } from './file-check.ts';
import {
  causeOfFailedCommit,
  causeOfFailedWrite,
  checkFreeSpace,
  isFreeListFailure,
  lmdbError,
} from './lmdb-errors.ts';
import { checkedValue, RowEncoder, type StoredRow } from './stored-row.ts';
import { withRealImmediates } from './system/real-immediates.ts';

/** The key of the applied position. It sorts before all rows. */
const APPLIED_KEY: RowKey = '\x01';

/**
 * The key of the `RowSums`. It also sorts before all rows. The sums are stored together with their applied index, so
 * that outdated sums can be recognized: release 0.1.0 applies entries without updating them.
 */
const SUMS_KEY: RowKey = '\x01sums/1';

const sumsCodec = new ValueCodec('checksum');

/** Converts between LMDB's binary keys and `RowKey` strings. */
const keyEncoder = {
  // Do not use `putKey` here. The `lmdb` package passes buffers with many different V8 shapes, which would make the
  // loop in `putKey` several times as slow for all of its callers.
  writeKey: (key: RowKey, target: Buffer, start: number): number => start + target.write(key, start, 'latin1'),
  readKey: keyIn,
};

/** Passes on the memory that the `lmdb` package reuses. It would otherwise allocate a buffer for each value. */
const encoder = {
  encode: (bytes: Uint8Array): Uint8Array => bytes,
  decode: (shared: Uint8Array): Uint8Array => shared,
};

const APPEND = { append: true };

/** The rows of a scan are copied into slabs of this size. */
const SCAN_SLAB_BYTES = 32 * 1024;

/** The number of times that a commit is tried if LMDB's free list fails it. */
const COMMIT_ATTEMPTS_MAX = 4;

type Access = 'durable' | 'unsynced' | 'read-only';

type Root = Omit<RootDatabase<Buffer, RowKey>, keyof Untyped> & Untyped;

/** Methods of the `lmdb` package that its type declarations omit. */
interface Untyped {
  /**
   * Returns memory that the next call reuses. Only its first `length` bytes are valid. It need not be a
   * `Buffer` if the value has 16 MiB or more.
   */
  getBinaryFast(key: RowKey, options?: { readonly transaction: Transaction }): Uint8Array | undefined;
  put(key: RowKey, value: Uint8Array): Promise<boolean>;
  putSync(key: RowKey, value: Uint8Array, options: { readonly append: boolean }): boolean;
  getStats(): Readonly<
    Record<'pageSize' | 'treeBranchPageCount' | 'treeLeafPageCount' | 'overflowPages' | 'lastPageNumber', number>
  >;
  sync(callback: (error: unknown) => void): void;
}

/**
 * One LMDB environment, with all rows in its main database. Writing requires the lock on the parent directory.
 *
 * `overlappingSync` is off: a commit syncs the data pages before it writes the meta page that refers to them. After a
 * power failure, the file is therefore consistent and contains every completed commit. The file grows as needed, and
 * freed pages are reused. Only a new state has a smaller file (`compact-state.ts`).
 */
export class StateEnvironment {
  readonly path: string;
  /** Called before a failed commit is repeated. */
  onRepeatedWrite: ((error: unknown) => void) | undefined;
  readonly #root: Root;
  readonly #slabs = new ByteSlabs(SCAN_SLAB_BYTES);
  readonly #rowEncoder = new RowEncoder();
  readonly #fileId: string | null;

  private constructor(path: string, root: Root, id: string | null) {
    this.#fileId = id;
    this.path = path;
    this.#root = root;
  }

  /** @throws CorruptionError if the database is missing or corrupt */
  static open(directory: string, retry: Retry = retryTransient): Promise<StateEnvironment> {
    return StateEnvironment.#openExisting(directory, 'durable', retry);
  }

  /** Like `open`, for a directory that cannot be written. LMDB then takes no lock, so no node may be running on it. */
  static openReadOnly(directory: string): Promise<StateEnvironment> {
    return StateEnvironment.#openExisting(directory, 'read-only', retryTransient);
  }

  static async #openExisting(directory: string, access: Access, retry: Retry): Promise<StateEnvironment> {
    const path = join(directory, 'data.mdb');
    let exists: boolean;
    try {
      exists = await retry(() => checkDataFile(directory));
    } catch (error) {
      throw lmdbError('read the state', directory, error);
    }
    if (!exists) {
      throw new CorruptionError(`${path} is missing or empty: the state is lost; remove ${directory} too`);
    }
    return await StateEnvironment.#open(directory, access, retry);
  }

  /** Creates an environment for building a new state. Its writes are not durable until `sync`. */
  static create(directory: string, retry: Retry = retryTransient): Promise<StateEnvironment> {
    return StateEnvironment.#open(directory, 'unsynced', retry);
  }

  static async #open(directory: string, access: Access, retry: Retry): Promise<StateEnvironment> {
    const { open } = await loadLmdb();
    try {
      if (access !== 'read-only') {
        await checkFreeSpace(directory);
        await checkLockFile(directory);
      }
      const options = {
        path: directory,
        noSubdir: false,
        // Undocumented option: by default, all users may read the files.
        permissionsMode: fileModeFor(join(directory, 'data.mdb')),
        encoder,
        keyEncoder,
        overlappingSync: false,
        noSync: access === 'unsynced',
        readOnly: access === 'read-only',
        // With this option on, the package wraps each batch in an outer batch, whose promise is not exposed. A failed
        // commit could then not be handled.
        eventTurnBatching: false,
        // Undocumented option: start a batch only once it is complete. By default the writer thread starts after 1,000
        // changes and contends with the main thread, which then takes several times as long to queue the rest.
        batchStartThreshold: Number.MAX_SAFE_INTEGER,
      } as const;
      const id = await retry(() => fileId(join(directory, 'data.mdb')));
      const root = await retry(async () => {
        // A failed `open` cannot be retried safely.
        checkDescriptors();
        return open<Buffer, RowKey>(options);
      });
      // The cast adds the methods in `Untyped`, which exist at run time.
      return new StateEnvironment(directory, root as unknown as Root, id);
    } catch (error) {
      throw lmdbError('open the state', directory, error);
    }
  }

  /** @throws CorruptionError if the record of the applied position is missing or corrupt */
  applied(view: Transaction | null = null): AppliedState {
    const makeError = corruptionErrorIn(`record of the applied position in ${this.path}`);
    const bytes = this.#getBytes(APPLIED_KEY, view);
    if (bytes === undefined) {
      throw makeError('it is missing');
    }
    return decodeAppliedState(new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length), makeError);
  }

  /**
   * The sums of the stored rows. The total is unknown if the last write came from release 0.1.0, which does not update
   * the sums.
   * @throws CorruptionError if their record is corrupt
   */
  sums(view: Transaction | null = null): RowSums {
    const stored = this.#getBytes(SUMS_KEY, view);
    // Safe: the row has passed its checksum, so `write` has encoded it.
    const record = stored && (sumsCodec.decode(checkedValue(SUMS_KEY, stored, this.path)) as [number, RowSums]);
    return record?.[0] === this.applied(view).lastApplied.index ? record[1] : sumsOf(null);
  }

  /**
   * Returns a value that is valid only until the next read, because it may be a view of a buffer that LMDB reuses.
   * @throws CorruptionError if the row is corrupt
   */
  get(key: RowKey, view: Transaction | null = null): Uint8Array | null {
    const stored = this.#getBytes(key, view);
    return stored === undefined ? null : checkedValue(key, stored, this.path);
  }

  /**
   * Yields the rows of a range from `view` or, without a view, as they are when the iteration starts.
   * @throws CorruptionError if a row is corrupt
   */
  *rows(range: RowRange, view: Transaction | null = null): Generator<Row, void> {
    const { from, to, isReverse, isAfterFrom = false } = range;
    const direction = isReverse
      ? { start: to, exclusiveStart: true, end: from, inclusiveEnd: true, reverse: true }
      : { start: from, exclusiveStart: isAfterFrom, end: to };
    requireStack();
    const found = this.#root.getRange(view === null ? direction : { ...direction, transaction: view });
    try {
      for (const { key, value } of found) {
        yield [key, this.#slabs.copyOf(checkedValue(key, value, this.path))];
      }
    } catch (error) {
      throw lmdbError('read the state', this.path, error);
    }
  }

  count({ from, to }: RowRange): number {
    requireStack();
    try {
      return this.#root.getKeysCount({ start: from, end: to });
    } catch (error) {
      throw lmdbError('read the state', this.path, error);
    }
  }

  /** The size of the pages that hold rows, excluding free pages. It is an upper bound for the size of a snapshot. */
  usedBytes(): number {
    const { pageSize, treeLeafPageCount, overflowPages } = this.#root.getStats();
    return pageSize * (treeLeafPageCount + overflowPages);
  }

  /** Returns the approximate size of the file's free pages. */
  reusableBytes(): number {
    const { pageSize, lastPageNumber, treeBranchPageCount, treeLeafPageCount, overflowPages } = this.#root.getStats();
    return pageSize * Math.max(0, lastPageNumber - treeBranchPageCount - treeLeafPageCount - overflowPages);
  }

  /**
   * Checks that the database file is still in place, because writes to a deleted file succeed but are lost at the next
   * start. Use it only on an environment from `open`, not from `create`.
   * @throws StorageError if the file was removed or replaced
   */
  async checkFile(): Promise<void> {
    const path = join(this.path, 'data.mdb');
    if ((await retryTransient(() => fileId(path))) !== this.#fileId) {
      throw new StorageError(`${path} was removed or replaced while in use`);
    }
  }

  /** Opens a read transaction. While it is open, LMDB does not reuse freed pages. */
  pin(): Transaction {
    return this.#root.useReadTransaction();
  }

  /** Writes atomically, and resolves when durable. Calls must not overlap, and none may follow a call that has rejected. */
  async write(changes: Iterable<RowChange>, applied: AppliedState, sums: RowSums): Promise<void> {
    const sumsRow: RowChange = [SUMS_KEY, sumsCodec.encode([applied.lastApplied.index, sums])];
    await this.#store([...this.#rowEncoder.encode([...changes, sumsRow]), [APPLIED_KEY, encodeAppliedState(applied)]]);
    this.#checkVisible(applied);
  }

  /** Like `write`, but leaves the position and the sums as they are. */
  async writeRows(changes: readonly RowChange[]): Promise<void> {
    await this.#store(this.#rowEncoder.encode(changes));
  }

  /**
   * Appends sorted rows after all existing rows. Unlike inserts, this fills pages completely. Calls must not overlap.
   */
  async append(rows: readonly Row[]): Promise<void> {
    const root = this.#root;
    const encoded = this.#rowEncoder.encode(rows);
    let isInOrder = true;
    await this.#commit(() =>
      root.transaction(() => {
        for (const [key, stored] of encoded) {
          if (stored !== null && isInOrder) {
            isInOrder = root.putSync(key, stored, APPEND);
          }
        }
      }),
    );
    if (!isInOrder) {
      throw new StorageError(`${this.path}: cannot append a row whose key is not greater than all existing keys`);
    }
  }

  /** Resolves when all earlier writes are durable. */
  async sync(): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    this.#root.sync((error) => (error ? reject(error) : resolve()));
    await promise.catch((error: unknown) => {
      throw lmdbError('write the state', this.path, error);
    });
  }

  /** Closes the environment. All read transactions from `pin` must have ended. */
  async close(): Promise<void> {
    await this.#root.close();
  }

  async #store(rows: readonly StoredRow[]): Promise<void> {
    const root = this.#root;
    await this.#commit(() =>
      root.batch(() => {
        // This callback must not throw: the operations queued so far would still be committed.
        for (const [key, stored] of rows) {
          if (stored === null) {
            void root.remove(key);
          } else {
            void root.put(key, stored);
          }
        }
      }),
    );
    root.resetReadTxn();
  }

  /**
   * The free list of lmdb 3.5.12 fails a few valid commits, before they write anything. The outcome depends on the layout
   * of that list, so a commit that changes no row comes before each further attempt.
   */
  async #commit(start: () => Promise<unknown>): Promise<void> {
    for (let attempt = 1; ; attempt += 1) {
      try {
        if (attempt > 1) {
          await this.#commitNothing();
        }
        await withRealImmediates(start);
        return;
      } catch (failure) {
        const cause = await causeOfFailedWrite(this.path, await causeOfFailedCommit(failure));
        const error = lmdbError('write the state', this.path, cause);
        if (!isFreeListFailure(cause) || attempt === COMMIT_ATTEMPTS_MAX) {
          throw error;
        }
        this.onRepeatedWrite?.(error);
      }
    }
  }

  /** Stores the record of the applied position again. A state that is being built has none yet. */
  async #commitNothing(): Promise<void> {
    // An outdated record beside newer rows would apply entries twice after a crash.
    this.#root.resetReadTxn();
    const record = this.#getBytes(APPLIED_KEY, null);
    if (record !== undefined) {
      await withRealImmediates(() => this.#root.put(APPLIED_KEY, Buffer.copyBytesFrom(record, 0, record.length)));
    }
  }

  /** Checks that reads see the commit, because the in-memory copy of its changes is about to be dropped. */
  #checkVisible({ lastApplied }: AppliedState): void {
    const { index } = this.applied().lastApplied;
    if (index === lastApplied.index) {
      return;
    }
    throw new StorageError(
      `${this.path}: a commit up to entry ${lastApplied.index} was reported, but the state is at entry ${index}`,
    );
  }

  /** The result is valid until the next read, and only its first `length` bytes are. */
  #getBytes(key: RowKey, view: Transaction | null): Uint8Array | undefined {
    try {
      return this.#root.getBinaryFast(key, view === null ? undefined : { transaction: view });
    } catch (error) {
      throw lmdbError('read the state', this.path, error);
    }
  }
}

/** As arguments, these take 16 KiB of the stack. */
const STACK_RESERVE: readonly number[] = Array.from({ length: 2048 }, () => 0);

/**
 * Overflows the stack unless there is room to open and close a cursor. An overflow inside the `lmdb` package would leave
 * its read transaction open for good, and LMDB could then reuse no page.
 */
function requireStack(): void {
  Reflect.apply(Function.prototype, undefined, STACK_RESERVE);
}

/** Loads the native package on first use, so that a bundle that stores nothing on disk can run without it. */
async function loadLmdb(): Promise<typeof import('lmdb')> {
  try {
    return await import('lmdb');
  } catch (error) {
    const hint = 'it has native code, so a bundle must leave it external, and it must be installed next to the bundle';
    throw new StorageError(`cannot load the package lmdb: ${hint}`, error);
  }
}

/**
 * Rejects if LMDB's lock file exists but cannot be written. It checks without opening the file, because closing it
 * again would release this process's locks on it.
 */
async function checkLockFile(directory: string): Promise<void> {
  try {
    await requireAccess(join(directory, 'lock.mdb'), constants.R_OK | constants.W_OK);
  } catch (error) {
    if (!isMissing(error)) {
      throw error;
    }
  }
}
