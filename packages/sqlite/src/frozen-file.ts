/**
 * The database as it was at one moment, read piece by piece while groups and checkpoints go on. Before a page changes
 * that was not read yet, it is put aside as it was: into a file without a name, which is gone with its descriptor.
 */
import { closeSync, openSync, readSync, unlinkSync, writeFileSync } from 'node:fs';
import { SnapshotError } from 'zlayer-consensus';
import type { PageReader } from './page-reader.ts';
import type { Group } from './read-group.ts';
import type { Page } from './wal/wal-format.ts';

export const PIECE_BYTES: number = 1024 * 1024;

export interface FrozenFileOptions {
  /** Of the file for pages that are put aside. Nothing must be there. */
  readonly path: string;
  readonly pageBytes: number;
  /** Pages of the database at that moment. */
  readonly pageCount: number;
  /** Knows the newest version of every page. */
  readonly pages: PageReader;
  readonly onThaw: () => void;
}

export class FrozenFile {
  readonly #options: FrozenFileOptions;
  readonly #descriptor: number;
  /** Where in that file a page is, by its number. */
  readonly #aside = new Map<number, number>();
  #asideBytes = 0;
  #nextPage = 1;
  /** Pages that were part of the database all the time. */
  #leastPageCount: number;
  #failure: unknown = null;
  #isOpen = true;

  constructor(options: FrozenFileOptions) {
    this.#options = options;
    this.#leastPageCount = options.pageCount;
    this.#descriptor = openSync(options.path, 'w+');
    unlinkSync(options.path);
  }

  /** To be called with each group, when `pages` still have, or find again, what it gave back. */
  putAside({ written, replaced }: Group): void {
    try {
      for (const page of replaced.pages) {
        this.#putAside(page.number, () => page);
      }
      for (; this.#leastPageCount > written.pageCount; this.#leastPageCount -= 1) {
        this.#putAside(this.#leastPageCount, (number) => this.#options.pages.readPage(number));
      }
    } catch (error) {
      // The disk may be full: that ends the copy, and nothing else.
      this.end(error);
    }
  }

  /** The next pages, or null at the end. Throws when they can't be had any more. */
  readNext(pagesMax: number = PIECE_BYTES / this.#options.pageBytes): Uint8Array | null {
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
      const offset = this.#aside.get(number);
      if (offset !== undefined) {
        readSync(this.#descriptor, bytes, (number - first) * pageBytes, pageBytes, offset);
        this.#aside.delete(number);
      }
    }
    this.#nextPage += count;
    return bytes;
  }

  /** Ends it before all was read, unless it has ended. */
  end(reason: unknown): void {
    this.#failure ??= new SnapshotError('the copy of the database could not be finished', reason);
    this.thaw();
  }

  /** To be called once it is not needed any more. */
  thaw(): void {
    if (!this.#isOpen) {
      return;
    }
    this.#isOpen = false;
    closeSync(this.#descriptor);
    this.#options.onThaw();
  }

  #putAside(number: number, read: (number: number) => Page): void {
    if (number < this.#nextPage || number > this.#options.pageCount || this.#aside.has(number)) {
      return;
    }
    writeFileSync(this.#descriptor, read(number).bytes);
    this.#aside.set(number, this.#asideBytes);
    this.#asideBytes += this.#options.pageBytes;
  }
}
