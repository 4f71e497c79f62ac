/** The rows of one state in LMDB, with how far it is. */
import { closeSync, openSync } from 'node:fs';
import { devNull } from 'node:os';
import { join } from 'node:path';
import { open, type RootDatabase, type Transaction } from 'lmdb';
import { type AppliedState, CorruptionError, StorageError } from 'zlayer-consensus';
import {
  CORRUPTION_HINT,
  corruptionErrorIn,
  crcIn,
  decodeAppliedState,
  encodeAppliedState,
  hex,
  putU32,
  type Retry,
  retryTransient,
} from 'zlayer-consensus/internal';
import { checkDataFile } from './file-check.ts';
import { causeOfFailedCommit, causeOfFailedWrite, checkFreeSpace, lmdbError } from './lmdb-errors.ts';
import type { Row, RowChange } from './sorted-changes.ts';
import { putKey, ROW_KEY_BYTES_MAX, type RowKey, type RowRange } from './state-key.ts';

/** Before all rows. */
const APPLIED_KEY: RowKey = '\x01';

/** Keys are strings of bytes on this side. */
const keyEncoder = {
  writeKey: putKey,
  readKey: (source: Buffer, start: number, end: number): RowKey => source.toString('latin1', start, end),
};

/** Small copies come from a pool: the package would allocate for each, which takes as long as finding the row. */
const encoder = {
  encode: (bytes: Uint8Array): Uint8Array => bytes,
  decode: (shared: Uint8Array): Buffer => Buffer.from(shared.subarray(0, shared.length)),
};

const APPEND = { append: true };

/** LMDB opens three files. The rest is for other threads that open files at the same moment. */
const FREE_DESCRIPTORS_MIN = 8;

type Root = Omit<RootDatabase<Buffer, RowKey>, keyof Untyped> & Untyped;

/** Parts of the package that its types lack. */
interface Untyped {
  /** In memory that the next call uses again, and that may go on behind `length`. */
  getBinaryFast(key: RowKey, options?: { readonly transaction: Transaction }): Buffer | undefined;
  put(key: RowKey, value: Uint8Array): Promise<boolean>;
  putSync(key: RowKey, value: Uint8Array, options: { readonly append: boolean }): boolean;
  getStats(): { readonly pageSize: number; readonly treeLeafPageCount: number; readonly overflowPages: number };
  sync(callback: (error: unknown) => void): void;
}

/**
 * One LMDB environment, all rows in its main database. It is opened by whoever holds the lock of the directory above.
 *
 * `overlappingSync` is off: a commit writes and syncs the data pages, and only then the page that makes them valid, so
 * that the file is whole after a power failure at any instant, and what was committed is there. The file grows as it
 * needs to, and never shrinks: space that is given up is used again.
 */
export class StateEnvironment {
  readonly path: string;
  readonly #root: Root;
  readonly #rowEncoder = new RowEncoder();

  private constructor(path: string, root: Root) {
    this.path = path;
    this.#root = root;
  }

  /** @throws CorruptionError when there is no whole database in the directory */
  static async open(directory: string, retry: Retry = retryTransient): Promise<StateEnvironment> {
    const path = join(directory, 'data.mdb');
    let exists: boolean;
    try {
      exists = await retry(() => checkDataFile(directory));
    } catch (error) {
      throw lmdbError('read the state', directory, error);
    }
    if (!exists) {
      throw new CorruptionError(`${path} is missing or empty: the state is gone; remove ${directory} too`);
    }
    return await StateEnvironment.#open(directory, false, retry);
  }

  /** Makes one that nobody else reads: nothing of it is durable before `sync`. */
  static create(directory: string, retry: Retry = retryTransient): Promise<StateEnvironment> {
    return StateEnvironment.#open(directory, true, retry);
  }

  static async #open(directory: string, noSync: boolean, retry: Retry): Promise<StateEnvironment> {
    try {
      await checkFreeSpace(directory);
      const options = {
        path: directory,
        noSubdir: false,
        encoder,
        keyEncoder,
        overlappingSync: false,
        noSync,
        // Else each batch lies in one of the package's own, whose promise nobody holds: when the commit fails, its
        // rejection is not handled, and ends the process.
        eventTurnBatching: false,
        // Not documented: a batch starts when it is complete. Else the worker starts after 1,000 changes, and takes
        // turns with the thread that adds the others, which takes that one several times as long.
        batchStartThreshold: Number.MAX_SAFE_INTEGER,
      } as const;
      const root = await retry(async () => {
        checkDescriptors();
        return open<Buffer, RowKey>(options);
      });
      // A cast, because that is how it is.
      return new StateEnvironment(directory, root as unknown as Root);
    } catch (error) {
      throw lmdbError('open the state', directory, error);
    }
  }

  /** @throws CorruptionError when the record is missing or corrupt */
  applied(view: Transaction | null = null): AppliedState {
    const corrupt = corruptionErrorIn(`record of what was applied, in ${this.path}`);
    const bytes = this.#getBytes(APPLIED_KEY, view);
    if (bytes === undefined) {
      throw corrupt('it is missing');
    }
    return decodeAppliedState(bytes, corrupt);
  }

  /** @throws CorruptionError when the row is corrupt */
  get(key: RowKey): Uint8Array | null {
    const stored = this.#getBytes(key, null);
    return stored === undefined ? null : decodeRow(key, stored, this.path);
  }

  /**
   * The rows of a range, out of a view, or as they are at the first one.
   * @throws CorruptionError when a row is corrupt
   */
  *rows(range: RowRange, view: Transaction | null = null): Generator<Row, void> {
    const { from, to, isReverse, isAfterFrom = false } = range;
    const direction = isReverse
      ? { start: to, exclusiveStart: true, end: from, inclusiveEnd: true, reverse: true }
      : { start: from, exclusiveStart: isAfterFrom, end: to };
    const found = this.#root.getRange(view === null ? direction : { ...direction, transaction: view });
    try {
      for (const { key, value } of found) {
        yield [key, decodeRow(key, value, this.path)];
      }
    } catch (error) {
      throw lmdbError('read the state', this.path, error);
    }
  }

  /** Of the pages that hold rows: more than a snapshot of these takes, and without the file's free space. */
  usedBytes(): number {
    const { pageSize, treeLeafPageCount, overflowPages } = this.#root.getStats();
    return pageSize * (treeLeafPageCount + overflowPages);
  }

  /** A view that stays as it is. While it is pinned, space that is given up is not used again. */
  pin(): Transaction {
    return this.#root.useReadTransaction();
  }

  /** All or nothing; durable when it resolves. At most one at a time, and none after one that failed. */
  async write(changes: Iterable<RowChange>, applied: AppliedState): Promise<void> {
    const root = this.#root;
    const rows = this.#rowEncoder.encode([...changes]);
    const record = encodeAppliedState(applied);
    await this.#commit(() =>
      root.batch(() => {
        // Nothing in here can throw: what was queued before would be committed all the same.
        for (const [key, stored] of rows) {
          if (stored === null) {
            void root.remove(key);
          } else {
            void root.put(key, stored);
          }
        }
        void root.put(APPLIED_KEY, record);
      }),
    );
    this.#checkVisible(applied);
  }

  /** Rows behind all that are there, in order. One call at a time. Fills pages whole, which insertions don't. */
  async append(rows: readonly Row[]): Promise<void> {
    const root = this.#root;
    const encoded = this.#rowEncoder.encode(rows);
    let isInOrder = true;
    await this.#commit(() =>
      root.transaction(() => {
        for (const [key, stored] of encoded) {
          if (stored !== null) {
            isInOrder &&= root.putSync(key, stored, APPEND);
          }
        }
      }),
    );
    if (!isInOrder) {
      throw new StorageError(`${this.path}: a row was not behind all others`);
    }
  }

  /** What was written is on the disk when it resolves. */
  async sync(): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    this.#root.sync((error) => (error ? reject(error) : resolve()));
    await promise.catch((error: unknown) => {
      throw lmdbError('write the state', this.path, error);
    });
  }

  /** All views must have been released. */
  async close(): Promise<void> {
    await this.#root.close();
  }

  async #commit(start: () => Promise<unknown>): Promise<void> {
    try {
      await start();
    } catch (error) {
      const cause = await causeOfFailedWrite(this.path, await causeOfFailedCommit(error));
      throw lmdbError('write the state', this.path, cause);
    }
  }

  /** Those who read now must find what was written: what covered it is about to be dropped. */
  #checkVisible({ lastApplied }: AppliedState): void {
    this.#root.resetReadTxn();
    const { index } = this.applied().lastApplied;
    if (index === lastApplied.index) {
      return;
    }
    throw new StorageError(
      `${this.path}: a commit up to entry ${lastApplied.index} was reported, but the state is at entry ${index}`,
    );
  }

  #getBytes(key: RowKey, view: Transaction | null): Buffer | undefined {
    try {
      const shared = this.#root.getBinaryFast(key, view === null ? undefined : { transaction: view });
      return shared && encoder.decode(shared);
    } catch (error) {
      throw lmdbError('read the state', this.path, error);
    }
  }
}

/**
 * A failed `open` of LMDB cannot be retried safely, so this tests first that it will not run out of file descriptors.
 * It is synchronous, so that no incoming connection takes them in between.
 * @throws an error with code `EMFILE` or `ENFILE`
 */
function checkDescriptors(): void {
  const descriptors: number[] = [];
  try {
    while (descriptors.length < FREE_DESCRIPTORS_MIN) {
      descriptors.push(openSync(devNull, 'r'));
    }
  } finally {
    for (const descriptor of descriptors) {
      closeSync(descriptor);
    }
  }
}

/**
 * A row as LMDB keeps it. LMDB has no checksums of its own: what the disk changed would come back as a value.
 *
 * ```text
 *   value | CRC-32 of key and value : u32
 * ```
 */
/** What is stored under a key, or `null` for nothing. */
type StoredRow = readonly [key: RowKey, stored: Uint8Array | null];

const CRC_BYTES = 4;

/** Larger writes get memory of their own. */
const REUSED_BYTES_MAX = 4 * 1024 * 1024;

const scratch = Buffer.alloc(ROW_KEY_BYTES_MAX);

/** The rows of a write lie in one chunk of memory, because LMDB's binding asks for the address of each chunk. */
class RowEncoder {
  /** Fresh memory would cost a page fault for every few rows. */
  #buffer: Buffer = Buffer.allocUnsafeSlow(0);

  /** Valid until the next call. */
  encode(changes: readonly RowChange[]): readonly StoredRow[] {
    let sizeBytes = 0;
    for (const [key, value] of changes) {
      if (value !== null) {
        sizeBytes += key.length + value.byteLength + CRC_BYTES;
      }
    }
    const slab = this.#take(sizeBytes);
    const { buffer } = slab;
    const stored: StoredRow[] = [];
    let at = 0;
    for (const [key, value] of changes) {
      if (value === null) {
        stored.push([key, null]);
        continue;
      }
      // The key only lies there to be covered by the checksum.
      const start = putKey(key, slab, at);
      slab.set(value, start);
      const end = start + value.byteLength;
      putU32(slab, end, crcIn(new Uint8Array(buffer, at, end - at), 0, end - at));
      at = end + CRC_BYTES;
      stored.push([key, new Uint8Array(buffer, start, at - start)]);
    }
    return stored;
  }

  #take(sizeBytes: number): Buffer {
    if (sizeBytes > REUSED_BYTES_MAX) {
      return Buffer.allocUnsafeSlow(sizeBytes);
    }
    if (sizeBytes > this.#buffer.byteLength) {
      this.#buffer = Buffer.allocUnsafeSlow(Math.min(2 * sizeBytes, REUSED_BYTES_MAX));
    }
    return this.#buffer;
  }
}

/**
 * The value, which may be a view.
 * @throws CorruptionError
 */
function decodeRow(key: RowKey, stored: Buffer, path: string): Uint8Array {
  const valueBytes = stored.byteLength - CRC_BYTES;
  if (valueBytes < 0) {
    throw corrupt(path, key, `it has ${stored.byteLength} bytes`);
  }
  const value = firstBytes(stored, valueBytes);
  const expected = stored.readUInt32LE(valueBytes);
  const found = crcIn(value, 0, valueBytes, crcIn(scratch, 0, putKey(key, scratch, 0)));
  if (found !== expected) {
    throw corrupt(path, key, `the checksum is ${hex(found)} instead of ${hex(expected)}`);
  }
  return value;
}

/** V8 keeps up to 64 bytes in its heap, and would move them out for a view: a copy is ten times as fast. */
function firstBytes(stored: Buffer, count: number): Uint8Array {
  if (stored.byteLength > 64) {
    return new Uint8Array(stored.buffer, stored.byteOffset, count);
  }
  const copy = new Uint8Array(count);
  for (let at = 0; at < count; at += 1) {
    copy[at] = stored[at] ?? 0;
  }
  return copy;
}

function corrupt(path: string, key: RowKey, problem: string): CorruptionError {
  return new CorruptionError(`row ${JSON.stringify(key)} in ${path} is corrupt: ${problem}; ${CORRUPTION_HINT}`);
}
