/**
 * The format in which a database is copied to a new replica, or to and from a backup: all pages, followed by their
 * 8-byte checksum. The sender verifies each page as it reads it, and the receiver verifies the whole copy.
 */
import { SnapshotError } from 'zlayer-consensus';
import { CHECKSUM_BYTES, type Checksum, PageChecksums, pagesOf } from './page-checksums.ts';
import { HEADER_BYTES, readPageBytes, readUsedPages } from './page-layout.ts';

/** The name under which the action `backup` of a node sends this format. */
export const COPY_FORMAT = 'zlayer-sqlite/1';

/** Returns the last chunk of a copy. */
export function encodeCopyEnd(checksum: Checksum): Uint8Array {
  return Uint8Array.from(Buffer.from(checksum, 'hex'));
}

/** Verifies a copy that arrives in chunks of any size. */
export class CopyVerifier {
  readonly #checksums = new PageChecksums();
  #pageBytes: number | null = null;
  #pageCount = 0;
  /** The page count in the database header. It may be damaged, so `add` caps it at the number of pages received. */
  #usedPages = 0;
  /** The bytes after the last complete page. */
  #rest: Uint8Array = new Uint8Array(0);

  /** The size of the database as its header states it, or null until the header has arrived. */
  get sizeBytes(): number | null {
    return this.#pageBytes === null ? null : this.#usedPages * this.#pageBytes;
  }

  /** Returns the pages that `chunk` completes. */
  add(chunk: Uint8Array): Uint8Array {
    const bytes = this.#rest.byteLength === 0 ? chunk : Buffer.concat([this.#rest, chunk]);
    if (this.#pageBytes === null && bytes.byteLength >= HEADER_BYTES) {
      this.#pageBytes = readPageBytes(bytes);
      this.#usedPages = readUsedPages(bytes);
      if (this.#pageBytes === null) {
        throw new SnapshotError('the database copy is damaged: its header has no valid page size');
      }
    }
    const pages = this.#pageBytes === null ? [] : pagesOf(this.#pageCount + 1, bytes, this.#pageBytes);
    this.#pageCount += pages.length;
    this.#checksums.update({ pages, pageCount: this.#pageCount });
    this.#checksums.setUsedPages(Math.min(this.#usedPages, this.#pageCount));
    const end = pages.length * (this.#pageBytes ?? 0);
    this.#rest = new Uint8Array(bytes.subarray(end));
    return bytes.subarray(0, end);
  }

  /** @throws SnapshotError unless the copy is complete and matches its checksum */
  finish(): PageChecksums {
    if (this.#pageCount === 0 || this.#rest.byteLength !== CHECKSUM_BYTES) {
      throw new SnapshotError(`the database copy is incomplete: it ends after ${this.#pageCount} pages`);
    }
    const found = this.#checksums.checksum;
    const expected = Buffer.from(this.#rest).toString('hex');
    if (found !== expected) {
      throw new SnapshotError(`the database copy is damaged: its checksum is ${found}, expected ${expected}`);
    }
    return this.#checksums;
  }
}
