/**
 * Keeps the hashes of a `ReplicaFile`'s pages (page-checksums.ts) in step with its commits, and compares pages with
 * them, so that no damaged page leaves this node.
 */
import { rmSync } from 'node:fs';
import type { ReplicaFileError } from '../sql/errors.ts';
import { CHUNK_BYTES } from './file-snapshot.ts';
import { checksumsPathOf, damagedPageError, PageChecksums, pagesOf } from './page-checksums.ts';
import { readUsedPages } from './page-layout.ts';
import { type Batch, findFreedPages } from './page-reader.ts';
import type { Wal } from './wal.ts';
import type { Page, PageCommit } from './wal-format.ts';

export interface PageVerifierOptions {
  /** The path of the database file. */
  readonly path: string;
  /**
   * The page hashes that `writeCopy` returned, if it wrote this database file. Default: the hashes that were saved with
   * the file.
   */
  readonly checksums?: PageChecksums | undefined;
  /** Called when a page does not match its hash, before the error is thrown. */
  readonly onDamage?: (error: ReplicaFileError) => void;
}

type Database = Pick<Wal, 'pages' | 'pageBytes' | 'pageCount'>;

export class PageVerifier {
  readonly #database: Database;
  readonly #path: string;
  readonly #onDamage: PageVerifierOptions['onDamage'];
  /** A buffer for a page that is only verified. */
  readonly #scratch: Uint8Array;
  #checksums: PageChecksums;

  constructor(database: Database, { path, checksums, onDamage }: PageVerifierOptions) {
    this.#database = database;
    this.#path = path;
    this.#onDamage = onDamage;
    this.#scratch = new Uint8Array(database.pageBytes);
    this.#checksums = checksums ?? this.#load() ?? this.#hashAllPages();
  }

  /** The hashes of the latest pages, including those of a pending batch. */
  get checksums(): PageChecksums {
    return this.#checksums;
  }

  /** Call after each commit. */
  record(commit: PageCommit): void {
    this.#checksums.update(commit);
  }

  /** Call after a commit that was recorded in a clone of `checksums`. */
  adopt(checksums: PageChecksums): void {
    this.#checksums = checksums;
  }

  /** Recomputes the hashes of all pages from the file, even of damaged pages. See `ReplicaFile.rehash`. */
  rehash(): void {
    this.#checksums = this.#hashAllPages();
  }

  save(): void {
    this.#checksums.save(this.#path);
  }

  /**
   * Saves the hashes, or removes their file if saving fails: a full disk or a removed directory must not prevent
   * closing. If that file is missing, the next start computes the hashes from the pages.
   */
  saveOrRemove(): void {
    try {
      this.save();
    } catch {
      rmSync(checksumsPathOf(this.#path), { force: true });
    }
  }

  /** @throws ReplicaFileError `DIVERGED` unless the page matches its hash in `checksums` */
  verify(page: Page, checksums: PageChecksums = this.#checksums): void {
    if (!checksums.matches(page)) {
      throw this.reportDamage(page.number);
    }
  }

  /** Verifies `count` pages against their hashes, beginning at page `first`. See `ReplicaFile.verifyPages`. */
  verifyRange(first: number, count: number): void {
    try {
      for (const page of this.#readPages(first, count)) {
        this.verify(page);
      }
    } catch (error) {
      throw Object(error).code === 'EIO' ? this.reportDamage(first, error) : error;
    }
  }

  /**
   * Returns the number of a damaged page that a batch has replaced or freed, if there is one. Call it before `record`.
   * Freed pages are verified because SQLite may have moved their contents, including any damage, to another page. The
   * freed page itself need not be written in that case.
   */
  findDamagedPage(batch: Batch): number | undefined {
    const checksums = this.#checksums;
    const replaced = batch.replaced.pages.find((page) => !checksums.matches(page));
    if (replaced !== undefined) {
      return replaced.number;
    }
    const { pages } = this.#database;
    return findFreedPages(batch).find((number) => !checksums.matches(pages.readPage(number, this.#scratch)));
  }

  /** Calls `onDamage`. Returns the error, for the caller to throw. */
  reportDamage(pageNumber: number, cause?: unknown): ReplicaFileError {
    const error = damagedPageError(pageNumber, cause);
    this.#onDamage?.(error);
    return error;
  }

  /** Reads the saved hashes, and adds those of the pages in the WAL. Returns null if none were saved. */
  #load(): PageChecksums | null {
    const checksums = PageChecksums.load(this.#path);
    if (checksums === null) {
      return null;
    }
    const { pages, pageCount } = this.#database;
    const usedPages = readUsedPages(pages.readPage(1).bytes);
    checksums.setUsedPages(Math.min(usedPages, pageCount));
    for (const number of pages.walPages) {
      checksums.update({ pages: [pages.readPage(number)], pageCount });
    }
    return checksums;
  }

  #hashAllPages(): PageChecksums {
    const { pageBytes, pageCount } = this.#database;
    const checksums = new PageChecksums();
    const chunkPages = CHUNK_BYTES / pageBytes;
    for (let first = 1; first <= pageCount; first += chunkPages) {
      checksums.update({ pages: this.#readPages(first, chunkPages), pageCount });
    }
    return checksums;
  }

  #readPages(first: number, countMax: number): readonly Page[] {
    const { pages, pageBytes, pageCount } = this.#database;
    const remainingCount = pageCount - first + 1;
    const count = Math.max(0, Math.min(countMax, remainingCount));
    return pagesOf(first, pages.readPages(first, count), pageBytes);
  }
}
