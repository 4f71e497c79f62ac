/**
 * This package's own descriptors for the three files of a WAL-mode database: the database, the WAL and the WAL index.
 *
 * When a process closes any descriptor of a file, POSIX releases all of that process's locks on the file, including
 * SQLite's (https://sqlite.org/howtocorrupt.html, section 2.2). So the descriptors are closed only after SQLite has
 * deleted the index, which it does when the last connection of any process closes.
 */
import type * as nodeFs from 'node:fs';
import { BACKFILLED_AT, decodeIndexHeader, INDEX_HEADER_BYTES, type WalEnd } from './wal-format.ts';

/** The `node:fs` functions in use. Tests replace them to inject faults. */
export interface FileSystemCalls
  extends Pick<typeof nodeFs, 'openSync' | 'readSync' | 'fdatasync' | 'fdatasyncSync' | 'fstatSync' | 'closeSync'> {
  readonly writeSync: (
    descriptor: number,
    bytes: Uint8Array,
    offset: number,
    byteCount: number,
    position: number,
  ) => number;
}

const NO_INDEX: Uint8Array = new Uint8Array(INDEX_HEADER_BYTES);

export class OpenFiles {
  readonly #fs: FileSystemCalls;
  readonly #database: number;
  readonly #wal: number;
  readonly #index: number;
  /**
   * A second descriptor for background syncs. Linux reports a write error once per descriptor, so ignoring an error on
   * this one does not hide it from `syncWal`.
   */
  readonly #backgroundWal: number;
  #syncing: Promise<void> | null = null;
  readonly #header = new Uint8Array(INDEX_HEADER_BYTES);

  /** SQLite must already have opened the database in WAL mode and read from it, so that all three files exist. */
  constructor(path: string, fs: FileSystemCalls) {
    this.#fs = fs;
    this.#database = fs.openSync(path, 'r');
    this.#wal = fs.openSync(`${path}-wal`, 'r+');
    this.#backgroundWal = fs.openSync(`${path}-wal`, 'r+');
    this.#index = fs.openSync(`${path}-shm`, 'r+');
  }

  databaseBytes(): number {
    return this.#fs.fstatSync(this.#database).size;
  }

  /** Fills and returns `bytes`. Bytes beyond the end of the file are zero. */
  readDatabase(offset: number, bytes: Uint8Array): Uint8Array {
    return this.#readOrZero(this.#database, offset, bytes);
  }

  /** Fills and returns `bytes`. Throws if the WAL is too short. */
  readWal(offset: number, bytes: Uint8Array): Uint8Array {
    const readCount = this.#read(this.#wal, offset, bytes);
    if (readCount < bytes.byteLength) {
      throw new RangeError(
        `the WAL is truncated: it ends at byte ${offset + readCount}, expected ${offset + bytes.byteLength}`,
      );
    }
    return bytes;
  }

  writeWal(offset: number, bytes: Uint8Array): void {
    for (let done = 0; done < bytes.byteLength; ) {
      done += this.#fs.writeSync(this.#wal, bytes, done, bytes.byteLength - done, offset + done);
    }
  }

  syncWal(): void {
    this.#fs.fdatasyncSync(this.#wal);
  }

  /** Starts a background sync so that the next `syncWal` is faster. It gives no durability guarantee. */
  syncWalInBackground(): void {
    this.#syncing ??= new Promise<unknown>((resolve) => this.#fs.fdatasync(this.#backgroundWal, resolve)).then(() => {
      this.#syncing = null;
    });
  }

  /** Returns the latest commit, or null while the index header is invalid. */
  readIndex(): WalEnd | null {
    return decodeIndexHeader(this.#readOrZero(this.#index, 0, this.#header));
  }

  /** Returns the number of checkpointed frames, which is 0 after the index was rebuilt. */
  readBackfilled(): number {
    return new DataView(this.#readOrZero(this.#index, BACKFILLED_AT, this.#header).buffer).getUint32(0, true);
  }

  /** Forces the next reader to rebuild the index from the WAL. */
  invalidateIndex(): void {
    this.#fs.writeSync(this.#index, NO_INDEX, 0, NO_INDEX.byteLength, 0);
  }

  /**
   * Closes the descriptors. Call it after closing this node's connections. If any other connection is still open, it
   * may belong to this process and hold locks, so the descriptors stay open until the process exits.
   */
  release(): void {
    if (this.#fs.fstatSync(this.#index).nlink > 0) {
      return;
    }
    for (const descriptor of [this.#index, this.#wal, this.#database]) {
      this.#fs.closeSync(descriptor);
    }
    const close = (): void => this.#fs.closeSync(this.#backgroundWal);
    if (this.#syncing === null) {
      close();
    } else {
      void this.#syncing.then(close);
    }
  }

  #readOrZero(descriptor: number, offset: number, bytes: Uint8Array): Uint8Array {
    return bytes.fill(0, this.#read(descriptor, offset, bytes));
  }

  /** Returns the number of bytes read. */
  #read(descriptor: number, offset: number, bytes: Uint8Array): number {
    const byteCount = bytes.byteLength;
    let readCount = 0;
    while (readCount < byteCount) {
      const count = this.#fs.readSync(descriptor, bytes, readCount, byteCount - readCount, offset + readCount);
      if (count === 0) {
        break;
      }
      readCount += count;
    }
    return readCount;
  }
}
