/**
 * The three files of a database in WAL mode, opened beside SQLite's own descriptors.
 *
 * POSIX drops every lock that a process has on a file as soon as the process closes any descriptor of it, also SQLite's
 * locks (https://sqlite.org/howtocorrupt.html, section 2.2). So each file is opened once, and closed only when SQLite
 * has deleted the index, which it does when the last connection of all processes has closed.
 */
import type * as nodeFs from 'node:fs';
import { BACKFILLED_AT, decodeIndexHeader, INDEX_HEADER_BYTES, type WalEnd } from './wal-format.ts';

/** The calls of `node:fs` that are used; a test may stand in for some of them. */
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
  /** The log once more. Linux tells each descriptor once of a write that failed: this one's may go unheard. */
  readonly #backgroundWal: number;
  #syncing: Promise<void> | null = null;
  readonly #header = new Uint8Array(INDEX_HEADER_BYTES);

  /** SQLite must have opened the database in WAL mode before, and read from it. */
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

  /** Fills `bytes` and returns them. What lies beyond the end of the file is zero. */
  readDatabase(offset: number, bytes: Uint8Array): Uint8Array {
    return this.#readOrZero(this.#database, offset, bytes);
  }

  /** Fills `bytes` and returns them. Throws when the log is shorter. */
  readWal(offset: number, bytes: Uint8Array): Uint8Array {
    const readCount = this.#read(this.#wal, offset, bytes);
    if (readCount < bytes.byteLength) {
      throw new RangeError(
        `the write-ahead log ends at byte ${offset + readCount}, before ${offset + bytes.byteLength}`,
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

  /** Lets the disk begin in the background, so that a later sync has less to wait for. Promises nothing. */
  syncWalInBackground(): void {
    this.#syncing ??= new Promise<unknown>((resolve) => this.#fs.fdatasync(this.#backgroundWal, resolve)).then(() => {
      this.#syncing = null;
    });
  }

  /** The newest commit, or null while the index is invalid. */
  readIndex(): WalEnd | null {
    return decodeIndexHeader(this.#readOrZero(this.#index, 0, this.#header));
  }

  /** Frames that were copied into the database file; 0 after the index was rebuilt. */
  readBackfilled(): number {
    return new DataView(this.#readOrZero(this.#index, BACKFILLED_AT, this.#header).buffer).getUint32(0, true);
  }

  /** Makes the next connection that reads rebuild the index from the log. */
  invalidateIndex(): void {
    this.#fs.writeSync(this.#index, NO_INDEX, 0, NO_INDEX.byteLength, 0);
  }

  /**
   * To be called after the last connection of this file has closed. As long as anybody else has the database open, its
   * locks may be this process's, and the descriptors stay open until the process ends.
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

  /** Returns how many bytes were there. */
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
