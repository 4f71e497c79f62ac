/**
 * The database as it was at one moment, read piece by piece while groups and checkpoints go on. Before a page changes
 * that was not read yet, it is put aside as it was: into a file without a name, which is gone with its descriptor.
 */
import { closeSync, openSync, readSync, unlinkSync, writeFileSync } from 'node:fs';
import { SnapshotError } from 'zlayer-consensus';
import { nowMs, pause } from '../system/pause.ts';
import type { Batch, PageReader } from './page-reader.ts';
import type { Page } from './wal-format.ts';

export const CHUNK_BYTES: number = 1024 * 1024;

export interface FileSnapshotOptions {
  /** Of the file for pages that are put aside. Nothing must be there. */
  readonly path: string;
  readonly pageBytes: number;
  /** Pages of the database at that moment. */
  readonly pageCount: number;
  /** Knows the newest version of every page. */
  readonly pages: PageReader;
  readonly onClose: () => void;
}

export class FileSnapshot {
  readonly #options: FileSnapshotOptions;
  readonly #descriptor: number;
  /** Where in that file a page is, by its number. */
  readonly #spillOffsets = new Map<number, number>();
  #spillBytes = 0;
  #nextPage = 1;
  /** Pages that were part of the database all the time. */
  #minPageCount: number;
  #failure: unknown = null;
  #isOpen = true;

  constructor(options: FileSnapshotOptions) {
    this.#options = options;
    this.#minPageCount = options.pageCount;
    this.#descriptor = openSync(options.path, 'w+');
    unlinkSync(options.path);
  }

  /** To be called with each group, when `pages` still have, or find again, what it gave back. */
  preserve({ written, replaced }: Batch): void {
    try {
      for (const page of replaced.pages) {
        this.#preserve(page.number, () => page);
      }
      for (; this.#minPageCount > written.pageCount; this.#minPageCount -= 1) {
        this.#preserve(this.#minPageCount, (number) => this.#options.pages.readPage(number));
      }
    } catch (error) {
      // The disk may be full: that ends the copy, and nothing else.
      this.end(error);
    }
  }

  /** The next pages, or null at the end. Throws when they can't be had any more. */
  readNext(pagesMax: number = CHUNK_BYTES / this.#options.pageBytes): Uint8Array | null {
    if (this.#failure !== null) {
      throw this.#failure;
    }
    const { pageBytes, pageCount, pages } = this.#options;
    const first = this.#nextPage;
    const count = Math.min(pagesMax, pageCount - first + 1);
    if (count <= 0) {
      return null;
    }
    const bytes = pages.readPages(first, count);
    for (let number = first; number < first + count; number += 1) {
      const offset = this.#spillOffsets.get(number);
      if (offset !== undefined) {
        readSync(this.#descriptor, bytes, (number - first) * pageBytes, pageBytes, offset);
        this.#spillOffsets.delete(number);
      }
    }
    this.#nextPage += count;
    return bytes;
  }

  /** Ends it before all was read, unless it has ended. */
  end(reason: unknown): void {
    this.#failure ??= new SnapshotError('the copy of the database could not be finished', reason);
    this.close();
  }

  /** To be called once it is not needed any more. */
  close(): void {
    if (!this.#isOpen) {
      return;
    }
    this.#isOpen = false;
    closeSync(this.#descriptor);
    this.#options.onClose();
  }

  #preserve(number: number, read: (number: number) => Page): void {
    if (number < this.#nextPage || number > this.#options.pageCount || this.#spillOffsets.has(number)) {
      return;
    }
    writeFileSync(this.#descriptor, read(number).bytes);
    this.#spillOffsets.set(number, this.#spillBytes);
    this.#spillBytes += this.#options.pageBytes;
  }
}

/** The copies of one database that are being read: each of them hears of every group. */

export class FileSnapshots {
  readonly #path: string;
  readonly #all = new Set<FileSnapshot>();

  /** `path`: of the database. */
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

  /** `readGroup` is called only if somebody wants to know. */
  preserve(readBatch: () => Batch): void {
    if (this.#all.size === 0) {
      return;
    }
    const batch = readBatch();
    for (const snapshot of this.#all) {
      snapshot.preserve(batch);
    }
  }

  /** The database is closed. */
  end(): void {
    for (const snapshot of this.#all) {
      snapshot.end('the database was closed');
    }
  }
}

/** Reads a frozen file to its end beside the writes of the application. */

/** Leaves three quarters of the time to writes. */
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
