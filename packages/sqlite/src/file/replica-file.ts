/**
 * The database file of one node. SQLite writes a group into it, and pages of other nodes' groups are appended to
 * SQLite's own log as ordinary commits, so that every connection of every process sees one database.
 *
 * ```text
 *               write() gives a group
 *   settled  -------------------------->  pending
 *      ^  <--------------------------------  |
 *      |      keep(), undo()                 '  append() and checkpoint() must wait
 *   append(), checkpoint()
 * ```
 *
 * Between two groups the writer stays in a write transaction without changes: other programs can read the file, and
 * are told that it is locked when they want to write. The lock is free for a moment after each commit; whoever writes
 * in it is noticed, because the index then is not as it was left.
 */
import * as nodeFs from 'node:fs';
import { endianness } from 'node:os';
import type { DatabaseSync } from 'node:sqlite';
import { CHANGED, LOCKED, ReplicaFileError, type ReplicaFileErrorCode } from '../errors.ts';
import type { Connection } from '../sql/connection.ts';
import { BufferArena } from './buffer-arena.ts';
import { isBusy, ReadTransaction, SchemaVersion, WriteLock } from './connections.ts';
import { type FileSnapshot, FileSnapshots } from './file-snapshot.ts';
import { type FileSystemCalls, OpenFiles } from './open-files.ts';
import { type Batch, batchOf, PageReader, readBatch } from './page-reader.ts';
import {
  encodeCommit,
  encodeWalHeader,
  frameOffset,
  hasSameContent,
  isSameWal,
  type Page,
  type PageCommit,
  type WalEnd,
} from './wal-format.ts';

export interface ReplicaFileOptions {
  /** How long to wait for a lock that another process holds. Default: 5000. */
  readonly busyTimeoutMs?: number;
  /** Default: `node:fs`. */
  readonly fileSystem?: FileSystemCalls;
}

export interface Written<T> {
  readonly result: T;
  /** Null if nothing was changed; there is nothing to keep or undo then. */
  readonly batch: Batch | null;
}

export class ReplicaFile {
  readonly #files: OpenFiles;
  readonly #lock: WriteLock;
  readonly #reader: ReadTransaction;
  readonly #schema: SchemaVersion;
  readonly #pageBytes: number;
  readonly #pages: PageReader;
  /** The newest commit that is known here: the index must not name another. */
  #end: WalEnd;
  #pending: Batch | null = null;
  readonly #snapshots: FileSnapshots;
  readonly #frames = new BufferArena();
  /** While a transaction is open. */
  #schemaBefore: { readonly version: unknown } | null = null;
  #failure: ReplicaFileError | null = null;

  private constructor(path: string, lock: WriteLock, reader: ReadTransaction, files: OpenFiles) {
    this.#snapshots = new FileSnapshots(path);
    this.#lock = lock;
    this.#reader = reader;
    this.#files = files;
    this.#schema = new SchemaVersion(lock.database);
    this.#pageBytes = lock.readPageBytes();
    this.#end = this.#readEnd();
    this.#pages = new PageReader(files, this.#pageBytes);
    this.#pages.indexWal(0, this.#end.frameCount);
    // Somebody may have written between its first look and the lock.
    reader.renew();
  }

  /**
   * Opens a database that has at least one page (`createDatabaseFile`); what its log holds counts. Until it is closed,
   * nothing else in this process may open and close the file: not another SQLite library, not `fs.copyFile`.
   */
  static open(path: string, options: ReplicaFileOptions = {}): ReplicaFile {
    const { busyTimeoutMs = 5000, fileSystem = nodeFs } = options;
    const warning = checkPlatform(currentPlatform());
    if (warning !== null) {
      process.emitWarning(warning);
    }
    if (nodeFs.statSync(path).size === 0) {
      throw new RangeError(`${path} is empty: make it with createDatabaseFile`);
    }
    const lock = new WriteLock(path, busyTimeoutMs);
    let reader: ReadTransaction | null = null;
    let files: OpenFiles | null = null;
    try {
      lock.enableWal();
      reader = new ReadTransaction(path, busyTimeoutMs);
      lock.take();
      files = new OpenFiles(path, fileSystem);
      return new ReplicaFile(path, lock, reader, files);
    } catch (error) {
      reader?.database.close();
      lock.database.close();
      files?.release();
      throw isBusy(error) ? new ReplicaFileError('LOCKED', LOCKED, error) : error;
    }
  }

  /**
   * For reads: sees the settled state, in one read transaction from one change to the next. Don't close it, and iterate
   * with `connection`: it stays at its state as long as a statement of its own is being iterated.
   */
  get reader(): DatabaseSync {
    return this.#reader.database;
  }

  /** The same, with statements that are checked and kept prepared. */
  get connection(): Connection {
    return this.#reader.connection;
  }

  /** Frames in the log: the longer it is, the longer takes an `append`, and a start. */
  get walFrames(): number {
    return this.#end.frameCount;
  }

  /** Is it still what it should be? If not, every change throws. */
  get isUsable(): boolean {
    return this.#failure === null;
  }

  assertUsable(): void {
    if (this.#failure !== null) {
      throw this.#failure;
    }
  }

  get pageBytes(): number {
    return this.#pageBytes;
  }

  /** Pages of the database, with those of a pending group. */
  get pageCount(): number {
    return this.#end.pageCount;
  }

  /** The newest version of a page, pending or not. */
  readPage(pageNumber: number, into?: Uint8Array): Page {
    return this.#pages.readPage(pageNumber, into);
  }

  /**
   * Runs `run` in a write transaction and commits it, seen by `reader` only once it is kept. Rolls back when `run`
   * throws. `run` must neither end the transaction nor keep the connection.
   */
  write<T>(run: (writer: DatabaseSync) => T): Written<T> {
    const writer = this.begin();
    try {
      return { result: run(writer), batch: this.commit() };
    } catch (error) {
      this.rollBack();
      throw error;
    }
  }

  /** As `write` in steps: until `commit` or `rollBack` the file can only be read. */
  begin(): DatabaseSync {
    this.#assertSettled();
    this.#assertUntouched();
    if (this.#files.readBackfilled() >= this.#end.frameCount) {
      // SQLite may begin the log anew at any write from here on. All of it is in the file.
      this.#pages.clearIndex();
    }
    this.#schemaBefore = { version: this.#schema.read() };
    return this.#lock.database;
  }

  /**
   * Returns null if nothing was changed. When it throws, the transaction is still open unless the file is unusable. The
   * pages of the group are in `memory`, which must not be reused while it is pending.
   */
  commit(arena?: BufferArena): Batch | null {
    this.assertUsable();
    if (this.#schemaBefore === null) {
      throw new RangeError('no transaction is open');
    }
    this.#schema.makeUnique(this.#schemaBefore.version);
    this.#lock.commit();
    this.#schemaBefore = null;
    const found = this.#takeLock();
    if (hasSameContent(this.#end, found)) {
      this.#acceptWalEnd(found);
    } else {
      this.#pending = this.#takeBatch(found, arena);
    }
    return this.#pending;
  }

  /** Takes back what was written since `begin`, if that was called. */
  rollBack(): void {
    if (this.#schemaBefore === null) {
      return;
    }
    this.#schemaBefore = null;
    this.#lock.rollBack();
    this.#acceptWalEnd(this.#takeLock());
  }

  /** Adds pages to the pending group, which may replace some that it has. SQLite does not know of them. */
  extend({ pages, pageCount }: PageCommit): Batch {
    this.assertUsable();
    if (this.#pending === null) {
      throw new RangeError('no group is pending');
    }
    const all = new Map([...this.#pending.written.pages, ...pages].map((page) => [page.number, page]));
    // So that it is one commit, which can be taken back after a crash.
    this.#append(this.#pending.replaced);
    const written = { pages: [...all.values()].filter(({ number }) => number <= pageCount), pageCount };
    const batch = batchOf(this, written);
    this.#append(written);
    this.#pending = batch;
    return batch;
  }

  /** SQLite changes this only between two transactions: the lock is free for a moment. */
  enforceForeignKeys(isEnforced: boolean): void {
    this.assertUsable();
    this.#lock.commit();
    this.#lock.database.exec(`PRAGMA foreign_keys = ${isEnforced ? 'on' : 'off'}`);
    this.#acceptWalEnd(this.#takeLock());
  }

  /** The pending group counts: readers see it from now on. */
  confirm(): void {
    this.assertUsable();
    this.#pending = null;
    this.#reader.renew();
  }

  /** Takes the pending group back. Other processes may have seen it. */
  undo(): void {
    this.assertUsable();
    if (this.#pending === null) {
      return;
    }
    this.#append(this.#pending.replaced);
    this.#pending = null;
    this.#reader.renew();
  }

  /** Makes the pages of another node's group the newest commit. */
  append(commit: PageCommit): void {
    this.#assertSettled();
    this.#append(commit);
    this.#reader.renew();
  }

  /** Puts all that was appended on the disk. A failure is final: the kernel drops the pages, so a retry would succeed. */
  sync(): void {
    this.assertUsable();
    try {
      this.#files.syncWal();
    } catch (error) {
      throw this.#fail('WRITE_FAILED', 'the log of the database could not be synced', error);
    }
  }

  /** Begins with that in the background, so that the next checkpoint waits for less. */
  syncInBackground(): void {
    this.#files.syncWalInBackground();
  }

  /**
   * Copies the log into the database file. Returns whether the log begins anew; it does not as long as another
   * connection reads an older state.
   */
  checkpoint(): boolean {
    this.#assertSettled();
    this.#reader.release();
    this.#lock.commit();
    try {
      return this.#lock.checkpoint();
    } finally {
      this.#acceptWalEnd(this.#takeLock());
      this.#reader.renew();
    }
  }

  /**
   * The settled state of now, to be copied while everything goes on. What changes meanwhile is put aside until `thaw` or
   * the end of the file.
   */
  openSnapshot(): FileSnapshot {
    this.assertUsable();
    const pending = this.#pending;
    const pageCount = pending?.replaced.pageCount ?? this.#end.pageCount;
    const frozen = this.#snapshots.openSnapshot({ pageBytes: this.#pageBytes, pageCount, pages: this.#pages });
    if (pending !== null) {
      frozen.preserve(pending);
    }
    return frozen;
  }

  /** Takes back what is open or pending, and closes the file; SQLite makes a checkpoint if nobody else has it open. */
  close(): void {
    if (this.isUsable) {
      this.rollBack();
      this.undo();
    }
    this.#snapshots.end();
    this.#reader.database.close();
    this.#lock.database.close();
    this.#files.release();
  }

  /**
   * After a start: makes the newest commit of the log a pending group again, to be kept or undone. Null if what it
   * replaced can't be had any more, because a checkpoint copied the group into the database file.
   */
  resume(): Batch | null {
    this.#assertSettled();
    const before = this.#pages.findCommitBefore(this.#end);
    if (before === null || this.#files.readBackfilled() > before.frameCount) {
      return null;
    }
    const pages = new PageReader(this.#files, this.#pageBytes);
    pages.indexWal(0, before.frameCount);
    this.#pending = readBatch(pages, before, this.#end);
    return this.#pending;
  }

  /** Appends a commit to the log as SQLite does, and lets SQLite find it there. */
  #append(commit: PageCommit): void {
    this.#assertUntouched();
    this.#snapshots.preserve(() => batchOf(this, commit));
    const { frameCount, salt, checksum } = this.#end.frameCount === 0 ? this.#restartWal() : this.#end;
    this.#frames.reset();
    const frames = encodeCommit(commit, salt, checksum, this.#frames);
    this.#writeWal(frameOffset(frameCount + 1, this.#pageBytes), frames.bytes);
    this.#files.invalidateIndex();
    this.#lock.commit();
    const found = this.#takeLock();
    const { pageCount, pages } = commit;
    const end = { frameCount: frameCount + pages.length, pageCount, salt, checksum: frames.checksum };
    this.#pages.indexCommit(frameCount + 1, pages);
    this.#end = end;
    this.#acceptWalEnd(found);
  }

  /** Writes the head of a log that begins anew, with the salt that SQLite has drawn for it. */
  #restartWal(): WalEnd {
    const { salt1, salt2 } = this.#end.salt;
    const salt = salt1 === 0 && salt2 === 0 ? this.#lock.randomSalt() : this.#end.salt;
    const { bytes, checksum } = encodeWalHeader(this.#pageBytes, salt);
    this.#writeWal(0, bytes);
    // Without this a power cut could leave new frames behind the old head: https://sqlite.org/src/info/ff5be73dee
    this.sync();
    return { ...this.#end, salt, checksum };
  }

  #writeWal(offset: number, bytes: Uint8Array): void {
    try {
      this.#files.writeWal(offset, bytes);
    } catch (error) {
      throw this.#fail('WRITE_FAILED', 'the log of the database could not be written', error);
    }
  }

  /** Takes the lock again after it was free, and tells how far the log goes now. */
  #takeLock(): WalEnd {
    try {
      this.#lock.take();
    } catch (error) {
      throw this.#fail('LOCKED', LOCKED, error);
    }
    return this.#readEnd();
  }

  #readEnd(): WalEnd {
    const end = this.#files.readIndex();
    if (end === null) {
      throw this.#fail('FOREIGN_WRITE', 'the index of the log is damaged');
    }
    // The index of an empty log may not know the size of the database.
    return end.pageCount > 0 ? end : { ...end, pageCount: this.#files.databaseBytes() / this.#pageBytes };
  }

  /** Accepts what was found if it is what was left, or the same with a log that begins anew. */
  #acceptWalEnd(found: WalEnd): void {
    if (!hasSameContent(this.#end, found)) {
      throw this.#fail('FOREIGN_WRITE', CHANGED);
    }
    if (!isSameWal(this.#end, found)) {
      this.#pages.clearIndex();
    }
    this.#end = found;
  }

  /** The group that SQLite has just committed, which must be all that is new. */
  #takeBatch(found: WalEnd, arena?: BufferArena): Batch {
    const isSame = isSameWal(this.#end, found);
    // SQLite begins the log anew by itself when all of it is in the file and nobody reads from it.
    if (!isSame) {
      this.#pages.clearIndex();
    }
    const before = { ...this.#end, frameCount: isSame ? this.#end.frameCount : 0 };
    const batch = readBatch(this.#pages, before, found, arena);
    if (batch === null) {
      throw this.#fail('FOREIGN_WRITE', CHANGED);
    }
    this.#snapshots.preserve(() => batch);
    this.#pages.indexFrames(batch.frames);
    this.#end = found;
    return batch;
  }

  #assertSettled(): void {
    this.assertUsable();
    if (this.#pending !== null) {
      throw new RangeError('a group is pending: keep or undo it first');
    }
    if (this.#schemaBefore !== null) {
      throw new RangeError('a transaction is open: commit it or roll it back first');
    }
  }

  /** The lock should keep others out, but this process loses it when it closes a descriptor of the file. */
  #assertUntouched(): void {
    this.#acceptWalEnd(this.#readEnd());
  }

  #fail(code: ReplicaFileErrorCode, message: string, cause?: unknown): ReplicaFileError {
    this.#failure = new ReplicaFileError(code, message, cause);
    return this.#failure;
  }
}

/** Where the log may be written behind SQLite's back: all must see one index, and locks must be those of POSIX. */

export interface Platform {
  readonly system: string;
  /** As in `process.versions`. */
  readonly nodeVersion: string;
  readonly endianness: 'BE' | 'LE';
}

const NODE_VERSION_MIN = [22, 16] as const;

export function currentPlatform(): Platform {
  return { system: process.platform, nodeVersion: process.versions.node, endianness: endianness() };
}

/** Throws where it can't work; returns a warning where nobody has tried it, else null. */
export function checkPlatform({ system, nodeVersion, endianness: order }: Platform): string | null {
  const [major = 0, minor = 0] = nodeVersion.split('.').map(Number);
  const [majorMin, minorMin] = NODE_VERSION_MIN;
  if (major < majorMin || (major === majorMin && minor < minorMin)) {
    throw new ReplicaFileError('UNSUPPORTED', `Node.js ${nodeVersion} is too old: 22.16 or newer is needed`);
  }
  if (system === 'win32') {
    throw new ReplicaFileError('UNSUPPORTED', 'replicated SQLite does not run on Windows: use a container, or WSL');
  }
  if (order === 'BE') {
    throw new ReplicaFileError('UNSUPPORTED', 'replicated SQLite needs a little-endian machine');
  }
  return system === 'linux' ? null : `replicated SQLite is tested on Linux only, not on ${system}: don't rely on it`;
}
