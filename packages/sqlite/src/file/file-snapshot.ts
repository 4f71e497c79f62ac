/**
 * A copy-on-write snapshot of the database, which is read in chunks while batches and checkpoints continue. Before an
 * unread page changes, its old contents are saved to a spill file. That file is unlinked, so it disappears when it is
 * closed. Every page is verified before it is returned.
 */

import { closeSync, openSync, readSync, unlinkSync, writeFileSync } from 'node:fs';
import { SnapshotError } from 'zlayer-consensus';
import { fileModeFor } from 'zlayer-consensus/toolkit';
import { nowMs, pause } from '../system/pause.ts';
import { encodeCopyEnd } from './copy-format.ts';
import { type Checksum, pagesOf } from './page-checksums.ts';
import type { Batch, PageReader } from './page-reader.ts';
import { inSteps, runSteps, type Steps } from './steps.ts';
import type { Page } from './wal-format.ts';

export const CHUNK_BYTES: number = 1024 * 1024;

export interface FileSnapshotOptions {
  /** Path of the spill file, which must not be in use. */
  readonly path: string;
  readonly pageBytes: number;
  /** Page count of the database when the snapshot is taken. */
  readonly pageCount: number;
  /** Reads the latest version of a page. */
  readonly pages: PageReader;
  /** The checksum of the database when the snapshot is taken. */
  readonly checksum: Checksum;
  /** Throws unless the page has the contents that it had when the snapshot was taken. */
  readonly verify: (page: Page) => void;
  readonly onClose: () => void;
}

export class FileSnapshot {
  readonly #options: FileSnapshotOptions;
  readonly #descriptor: number;
  /** Offsets in the spill file, by page number. */
  readonly #spillOffsets = new Map<number, number>();
  #spillBytes = 0;
  #nextPage = 1;
  /** The smallest page count of the database since the snapshot was taken. */
  #minPageCount: number;
  #failure: unknown = null;
  #isOpen = true;

  constructor(options: FileSnapshotOptions) {
    this.#options = options;
    this.#minPageCount = options.pageCount;
    this.#descriptor = openSync(options.path, 'w+', fileModeFor(options.path));
    unlinkSync(options.path);
  }

  /**
   * Saves the pages that a batch overwrites or truncates. Call it for each batch, while `pages` can still read the
   * truncated pages.
   */
  preserve({ written, replaced }: Batch): void {
    for (const page of replaced.pages) {
      this.#spill(page.number, page);
    }
    runSteps(this.preserveInSteps([], written.pageCount));
  }

  /**
   * Like `preserve`, but in steps. Call it before appending a commit that writes the pages `pageNumbers` and leaves the
   * database with `pageCount` pages.
   */
  *preserveInSteps(pageNumbers: readonly number[], pageCount: number): Steps<void> {
    const truncatedCount = Math.max(0, this.#minPageCount - pageCount);
    const truncated = Array.from({ length: truncatedCount }, (_, index) => pageCount + 1 + index);
    for (const numbers of inSteps(pageNumbers.concat(truncated))) {
      for (const number of numbers) {
        this.#spill(number);
      }
      yield;
    }
    this.#minPageCount -= truncatedCount;
  }

  /**
   * Returns the next chunk of a copy (see copy-format.ts), or null at the end.
   * @throws SnapshotError if the snapshot has failed; ReplicaFileError `DIVERGED` if a page is damaged
   */
  readNext(pagesMax: number = CHUNK_BYTES / this.#options.pageBytes): Uint8Array | null {
    if (this.#failure !== null) {
      throw this.#failure;
    }
    const { pageBytes, pageCount, pages, checksum, verify } = this.#options;
    const first = this.#nextPage;
    const remainingCount = pageCount - first + 1;
    const count = Math.min(pagesMax, remainingCount);
    if (count <= 0) {
      // The checksum takes the place of the page after the last one. Nothing follows it.
      this.#nextPage += 1;
      return count === 0 ? encodeCopyEnd(checksum) : null;
    }
    const bytes = pages.readPages(first, count);
    for (let number = first; number < first + count; number += 1) {
      const offset = this.#spillOffsets.get(number);
      if (offset !== undefined) {
        readSync(this.#descriptor, bytes, (number - first) * pageBytes, pageBytes, offset);
        this.#spillOffsets.delete(number);
      }
    }
    pagesOf(first, bytes, pageBytes).forEach(verify);
    this.#nextPage += count;
    return bytes;
  }

  /** Fails and closes the snapshot. The first reason is retained. */
  end(reason: unknown): void {
    this.#failure ??= new SnapshotError('the database copy was interrupted', reason);
    this.close();
  }

  /** Releases the spill file. Idempotent. */
  close(): void {
    if (!this.#isOpen) {
      return;
    }
    this.#isOpen = false;
    closeSync(this.#descriptor);
    this.#options.onClose();
  }

  #spill(number: number, page?: Page): void {
    const { pages, pageCount, pageBytes } = this.#options;
    const isUnread = this.#nextPage <= number && number <= pageCount;
    if (!this.#isOpen || !isUnread || this.#spillOffsets.has(number)) {
      return;
    }
    try {
      const { bytes } = page ?? pages.readPage(number);
      writeFileSync(this.#descriptor, bytes);
      this.#spillOffsets.set(number, this.#spillBytes);
      this.#spillBytes += pageBytes;
    } catch (error) {
      // The disk may be full. That fails the snapshot, but not the batch.
      this.end(error);
    }
  }
}

/** The open snapshots of one database. Each is notified of every batch. */
export class FileSnapshots {
  readonly #path: string;
  readonly #all = new Set<FileSnapshot>();

  /** `path` is the path of the database file. */
  constructor(path: string) {
    this.#path = path;
  }

  openSnapshot(options: Omit<FileSnapshotOptions, 'path' | 'onClose'>): FileSnapshot {
    const snapshot: FileSnapshot = new FileSnapshot({
      ...options,
      path: `${this.#path}-aside`,
      onClose: () => this.#all.delete(snapshot),
    });
    this.#all.add(snapshot);
    return snapshot;
  }

  /** Lets each open snapshot save the pages that the batch overwrites or truncates. See `FileSnapshot.preserve`. */
  preserve(batch: Batch): void {
    for (const snapshot of this.#all) {
      snapshot.preserve(batch);
    }
  }

  /** Calls `FileSnapshot.preserveInSteps` on each snapshot, including snapshots that are opened between the steps. */
  *preserveInSteps(pageNumbers: readonly number[], pageCount: number): Steps<void> {
    for (const snapshot of this.#all) {
      yield* snapshot.preserveInSteps(pageNumbers, pageCount);
    }
  }

  /** Fails all snapshots because the database is closing. */
  end(): void {
    for (const snapshot of this.#all) {
      snapshot.end('the database was closed');
    }
  }
}

/**
 * Reads a snapshot to its end. Pauses after each chunk, to leave three quarters of the thread's time to the
 * application.
 */
export async function* readChunks(snapshot: FileSnapshot): AsyncIterable<Uint8Array> {
  for (;;) {
    const startMs = nowMs();
    const chunk = snapshot.readNext();
    if (chunk === null) {
      return;
    }
    const tookMs = nowMs() - startMs;
    yield chunk;
    await pause(3 * tookMs);
  }
}
