/**
 * The write-ahead log (WAL) of a `ReplicaFile`. Commits get there in two ways: SQLite writes them and `takeCommit` reads
 * them back, or this class appends them in SQLite's formats (wal-format.ts). Any other commit is a foreign write.
 *
 * A *frame* is SQLite's record of one page in the WAL.
 */
import { CHANGED, LOCKED, ReplicaFileError, type ReplicaFileErrorCode } from '../sql/errors.ts';
import { BufferArena } from './buffer-arena.ts';
import type { WriteLock } from './connections.ts';
import { CHUNK_BYTES, type FileSnapshots } from './file-snapshot.ts';
import type { OpenFiles } from './open-files.ts';
import { type Batch, PageReader, type ReadBatch, readBatch } from './page-reader.ts';
import { inSteps, RESIDENT_PAGES_MAX, runSteps, STEP_PAGES } from './steps.ts';
import {
  encodeCommit,
  encodeWalHeader,
  frameOffset,
  hasSameContent,
  isSameWal,
  type PageCommit,
  type WalEnd,
} from './wal-format.ts';

export class Wal {
  readonly pageBytes: number;
  /** Reads the pages as they are after the latest commit. */
  readonly pages: PageReader;
  readonly #files: OpenFiles;
  readonly #lock: WriteLock;
  readonly #snapshots: FileSnapshots;
  readonly #frames = new BufferArena();
  /** The latest commit made through this object. Any other commit in the WAL index is a foreign write. */
  #end: WalEnd;
  /** Why `#end` may no longer describe the WAL, or null. It is never cleared. */
  #failure: ReplicaFileError | null = null;

  /** `lock` must be held. `snapshots` get the old contents of the pages that each commit changes. */
  constructor(files: OpenFiles, lock: WriteLock, snapshots: FileSnapshots) {
    this.#files = files;
    this.#lock = lock;
    this.#snapshots = snapshots;
    this.pageBytes = lock.readPageBytes();
    this.#end = this.#readEnd();
    this.pages = new PageReader(files, this.pageBytes);
    this.pages.indexWal(0, this.#end.frameCount);
  }

  get frameCount(): number {
    return this.#end.frameCount;
  }

  /** Page count of the database after the latest commit. */
  get pageCount(): number {
    return this.#end.pageCount;
  }

  /** Number of frames that no checkpoint has copied yet. */
  get uncopiedFrames(): number {
    return this.#end.frameCount - this.#files.readBackfilled();
  }

  /** False once `fail` has been called. */
  get isUsable(): boolean {
    return this.#failure === null;
  }

  assertUsable(): void {
    if (this.#failure !== null) {
      throw this.#failure;
    }
  }

  /** Call before SQLite begins to write. */
  prepareTransaction(): void {
    this.assertUntouched();
    if (this.uncopiedFrames <= 0) {
      // The whole WAL is checkpointed, so SQLite may restart it at the next write.
      this.pages.clearIndex();
    }
  }

  /** Takes the write lock again, after SQLite has released it without committing a change. */
  retakeLock(): void {
    this.#acceptEnd(this.#takeLock());
  }

  /** Takes the write lock again after SQLite has committed, and reads that commit. Returns null if it changed nothing. */
  takeCommit(arena?: BufferArena): ReadBatch | null {
    const found = this.#takeLock();
    if (hasSameContent(this.#end, found)) {
      this.#acceptEnd(found);
      return null;
    }
    return this.#takeBatch(found, arena);
  }

  /** Reads the last commits as one batch. See `ReplicaFile.resume`. */
  readLastBatch(mark: string | null): Batch | null {
    let before = this.pages.findCommitBefore(this.#end);
    if (before === null) {
      return null;
    }
    if (mark !== null) {
      before = this.#skipMarkedCommits(before, mark);
    }
    if (this.#files.readBackfilled() > before.frameCount) {
      return null;
    }
    const pagesBefore = new PageReader(this.#files, this.pageBytes);
    pagesBefore.indexWal(0, before.frameCount);
    return readBatch(pagesBefore, before, this.#end);
  }

  /** Goes back from `from` over the consecutive commits whose position row contains `mark`. */
  #skipMarkedCommits(from: WalEnd, mark: string): WalEnd {
    let end = from;
    for (;;) {
      const earlier = this.pages.findCommitBefore(end);
      if (earlier === null || !this.pages.contains(earlier, end, mark)) {
        return end;
      }
      end = earlier;
    }
  }

  /**
   * Makes the WAL durable. A failure is permanent: the kernel drops the dirty pages, so a retry would falsely succeed.
   */
  sync(): void {
    this.assertUsable();
    try {
      this.#files.syncWal();
    } catch (error) {
      throw this.fail('WRITE_FAILED', "cannot sync the database's write-ahead log", error);
    }
  }

  /** Writes a commit to the WAL and its index, in SQLite's formats. */
  writeCommit({ pages, pageCount }: PageCommit): void {
    const pageNumbers = pages.map(({ number }) => number);
    let end = this.beginFrames();
    runSteps(this.#snapshots.preserveInSteps(pageNumbers, pageCount));
    const arena = pages.length > RESIDENT_PAGES_MAX ? this.newStepArena() : this.#frames;
    let remainingCount = pages.length;
    for (const stepPages of inSteps(pages)) {
      remainingCount -= stepPages.length;
      const isLastStep = remainingCount === 0;
      end = this.writeFrames(end, { pages: stepPages, pageCount: isLastStep ? pageCount : 0 }, arena);
    }
    this.publish(pageNumbers, end);
  }

  /** Returns an arena that has room for the frames of one step. */
  newStepArena(): BufferArena {
    return new BufferArena(frameOffset(STEP_PAGES + 1, this.pageBytes));
  }

  /** Returns the end of the WAL, from which `writeFrames` continues. */
  beginFrames(): WalEnd {
    this.assertUntouched();
    return this.#end.frameCount === 0 ? this.#restart() : this.#end;
  }

  /** Writes frames after `end`, and returns the new end. With a page count of 0, they do not complete a commit. */
  writeFrames({ frameCount, salt, checksum }: WalEnd, commit: PageCommit, arena: BufferArena): WalEnd {
    arena.reset();
    const frames = encodeCommit(commit, salt, checksum, arena);
    this.writeOrFail(() => this.#files.writeWal(frameOffset(frameCount + 1, this.pageBytes), frames.bytes));
    const { pages, pageCount } = commit;
    return { frameCount: frameCount + pages.length, pageCount, salt, checksum: frames.checksum };
  }

  /** Makes the commit that has been written up to `end` the latest one. */
  publish(pageNumbers: readonly number[], end: WalEnd): void {
    this.writeOrFail(() => this.#files.extendIndex(pageNumbers, end, this.pageBytes));
    this.#lock.commit();
    const found = this.#takeLock();
    const firstFrame = end.frameCount - pageNumbers.length + 1;
    this.pages.indexFrames(firstFrame, pageNumbers);
    this.#end = end;
    this.#acceptEnd(found);
  }

  /** The size of the WAL file up to the end of its last commit. */
  get #committedBytes(): number {
    return frameOffset(this.#end.frameCount + 1, this.pageBytes);
  }

  /** The size of the WAL file beyond its last commit, such as the pages that SQLite has spilled from its cache. */
  get uncommittedBytes(): number {
    return this.#files.walBytes() - this.#committedBytes;
  }

  /**
   * Truncates the WAL file after its last commit, if that frees more than `CHUNK_BYTES`. SQLite itself keeps the space
   * of a transaction that did not commit, even if the transaction has filled the disk.
   */
  trim(): void {
    if (this.uncommittedBytes > CHUNK_BYTES) {
      this.writeOrFail(() => this.#files.truncateWal(this.#committedBytes));
    }
  }

  /** Writes the header of a restarted WAL, using the salt that SQLite chose for it. */
  #restart(): WalEnd {
    const { salt1, salt2 } = this.#end.salt;
    const hasSalt = salt1 !== 0 || salt2 !== 0;
    const salt = hasSalt ? this.#end.salt : this.#lock.randomSalt();
    const { bytes, checksum } = encodeWalHeader(this.pageBytes, salt);
    this.writeOrFail(() => this.#files.writeWal(0, bytes));
    // Sync the new header before writing any frame, or a power failure could leave a WAL with the old header and new
    // frames: https://sqlite.org/src/info/ff5be73dee
    this.sync();
    return { ...this.#end, salt, checksum };
  }

  /** Runs `write`, which changes the WAL or its index. If `write` throws, the file becomes unusable. */
  writeOrFail(write: () => void): void {
    try {
      write();
    } catch (error) {
      throw this.fail('WRITE_FAILED', `cannot write the database's write-ahead log (${error})`, error);
    }
  }

  /** Reacquires the write lock and returns the current end of the WAL. */
  #takeLock(): WalEnd {
    try {
      this.#lock.take();
    } catch (error) {
      throw this.fail('LOCKED', LOCKED, error);
    }
    return this.#readEnd();
  }

  #readEnd(): WalEnd {
    const end = this.#files.readIndex();
    if (end === null) {
      throw this.fail('FOREIGN_WRITE', 'the WAL index is corrupt');
    }
    // The index of an empty WAL may not contain the page count.
    return end.pageCount > 0 ? end : { ...end, pageCount: this.#files.databaseBytes() / this.pageBytes };
  }

  /**
   * Adopts `found` as the end of the WAL. Fails with `FOREIGN_WRITE` if it contains a commit that was not made here.
   */
  #acceptEnd(found: WalEnd): void {
    if (!hasSameContent(this.#end, found)) {
      throw this.fail('FOREIGN_WRITE', CHANGED);
    }
    if (!isSameWal(this.#end, found)) {
      this.pages.clearIndex();
    }
    this.#end = found;
  }

  /** Reads the batch that SQLite has just committed, which must be the only new commit. */
  #takeBatch(found: WalEnd, arena?: BufferArena): ReadBatch {
    const hasRestarted = !isSameWal(this.#end, found);
    // SQLite restarts the WAL on its own when it is fully checkpointed and has no readers.
    if (hasRestarted) {
      this.pages.clearIndex();
    }
    const before = { ...this.#end, frameCount: hasRestarted ? 0 : this.#end.frameCount };
    const batch = readBatch(this.pages, before, found, arena);
    if (batch.frames.commitCount !== 1) {
      throw this.fail('FOREIGN_WRITE', CHANGED);
    }
    this.#snapshots.preserve(batch);
    const pageNumbers = batch.frames.pages.map(({ number }) => number);
    this.pages.indexFrames(before.frameCount + 1, pageNumbers);
    this.#end = found;
    if (hasRestarted) {
      this.trim();
    }
    return batch;
  }

  /**
   * Fails with `FOREIGN_WRITE` if another writer has committed. The write lock normally excludes other writers, but the
   * lock is lost if anything in this process closes a descriptor of the file.
   */
  assertUntouched(): void {
    this.#acceptEnd(this.#readEnd());
  }

  /** Makes the file permanently unusable. Returns the error, for the caller to throw. */
  fail(code: ReplicaFileErrorCode, message: string, cause?: unknown): ReplicaFileError {
    this.#failure = new ReplicaFileError(code, message, cause);
    return this.#failure;
  }
}
