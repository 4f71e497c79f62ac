/**
 * Splits a batch that is too large for one log entry. The batch is sent in parts, which every node *stages*: it stores
 * them in pages beyond the end of the database, where SQLite ignores them. A final entry, the *reference*, points to
 * the staged bytes and applies them. Staged pages are stored in the database file like any other page. They therefore
 * survive a restart between two parts, and are included in copies and backups.
 *
 * ```text
 *   part       0  2 : u8
 *              1  first page of this part : u32
 *              5  a slice of the encoded batch (see batch-codec.ts)
 *   reference  0  3 : u8
 *              1  first page of the batch : u32
 *              5  length of the batch in bytes : u32
 *              9  CRC-32 of the batch : u32
 * ```
 */
import { closeSync, openSync, readSync, unlinkSync, writeFileSync } from 'node:fs';
import { crc32 } from 'node:zlib';
import { PayloadTooLargeError, StorageError } from 'zlayer-consensus';
import { fileModeFor } from 'zlayer-consensus/toolkit';
import type { BufferArena } from '../buffer-arena.ts';
import { lockPageOf } from '../page-layout.ts';
import { STEP_PAGES, type Steps } from '../steps.ts';
import type { Page, PageStream } from '../wal-format.ts';
import { decodeBatch, ENTRY_BYTES_MAX, type PageSource } from './batch-codec.ts';

const PART = 2;
const REFERENCE = 3;
const PART_HEAD_BYTES = 5;
const REFERENCE_BYTES = 13;
/** The largest length that a reference can state. */
const BATCH_BYTES_MAX = 2 ** 32 - 1;

/**
 * The placeholder for the reference of a batch that has not been split yet. It points to a page that no file has, so
 * every node would reject it.
 */
const UNSTAGED: Uint8Array = Uint8Array.of(REFERENCE, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 1, 0, 0, 0, 0);

/** Returns the batch that `encodeBatch` yields if it fits in one entry, and otherwise a placeholder for its reference. */
export function inlineOrPlaceholder(chunks: Iterable<Uint8Array>): Uint8Array {
  const [first = UNSTAGED] = chunks;
  return first.byteLength <= ENTRY_BYTES_MAX ? first : UNSTAGED;
}

/**
 * A large encoded batch, divided into parts for the log. The batch is kept in an unlinked temporary file. It cannot
 * stay in the database, because the writing node must undo it and then stage the parts like any other node.
 */
export class SplitBatch {
  /** The final entry, which applies the staged parts. It must be appended after all of them. */
  readonly reference: Uint8Array = new Uint8Array(REFERENCE_BYTES);
  readonly #descriptor: number;
  readonly #pageBytes: number;
  readonly #firstPage: number;
  readonly #byteCount: number;

  /**
   * @param database describes the database before the batch
   * @throws PayloadTooLargeError; the error of the file system
   */
  constructor(chunks: Iterable<Uint8Array>, database: Omit<PageSource, 'readPage'> & { readonly path: string }) {
    const { pageBytes, pageCount } = database;
    const path = `${database.path}-parts`;
    this.#descriptor = openSync(path, 'w+', fileModeFor(path));
    this.#pageBytes = pageBytes;
    let byteCount = 0;
    let crc = 0;
    try {
      unlinkSync(path);
      for (const chunk of chunks) {
        writeFileSync(this.#descriptor, chunk);
        crc = crc32(chunk, crc);
        byteCount += chunk.byteLength;
      }
      if (byteCount > BATCH_BYTES_MAX) {
        throw new PayloadTooLargeError(byteCount, BATCH_BYTES_MAX, 'the limit of one transaction');
      }
    } catch (error) {
      this.close();
      throw error;
    }
    this.#byteCount = byteCount;
    const stagedPageCount = Math.ceil(byteCount / pageBytes);
    this.#firstPage = firstFreePage(pageCount, stagedPageCount, pageBytes);
    this.reference[0] = REFERENCE;
    const view = viewOf(this.reference);
    view.setUint32(1, this.#firstPage);
    view.setUint32(5, byteCount);
    view.setUint32(9, crc);
  }

  /**
   * Yields the parts. Each part must be appended to the log at least once, in any order. A part's buffer is valid only
   * until the next part is read.
   */
  *parts(): Generator<Uint8Array, void> {
    const part = new Uint8Array(PART_HEAD_BYTES + ENTRY_BYTES_MAX);
    part[0] = PART;
    for (let offset = 0; offset < this.#byteCount; offset += ENTRY_BYTES_MAX) {
      const byteCount = Math.min(ENTRY_BYTES_MAX, this.#byteCount - offset);
      viewOf(part).setUint32(1, this.#firstPage + offset / this.#pageBytes);
      const readCount = readSync(this.#descriptor, part, PART_HEAD_BYTES, byteCount, offset);
      if (readCount < byteCount) {
        throw new StorageError('cannot read a large transaction from its temporary file');
      }
      yield part.subarray(0, PART_HEAD_BYTES + byteCount);
    }
  }

  /** Closes the temporary file. Must be called exactly once. */
  close(): void {
    closeSync(this.#descriptor);
  }
}

/** Returns the pages that stage a part. */
export function readPart(bytes: Uint8Array, { pageBytes, pageCount }: PageSource): PageStream {
  const first = viewOf(bytes).getUint32(1);
  const last = lastPageOf(first, bytes.byteLength - PART_HEAD_BYTES, pageBytes);
  // Zero the pages between the end of the database and the part: they may be truncated pages, whose contents differ
  // between nodes.
  let number = Math.min(first, pageCount + 1);
  const read = (countMax: number, arena: BufferArena): readonly Page[] => {
    const pages: Page[] = [];
    while (number <= last && pages.length < countMax) {
      const page = arena.allocate(pageBytes).fill(0);
      const offset = PART_HEAD_BYTES + (number - first) * pageBytes;
      if (number >= first) {
        page.set(bytes.subarray(offset, offset + pageBytes));
      }
      pages.push({ number, bytes: page });
      number += 1;
    }
    return pages;
  };
  return { pageCount: Math.max(pageCount, last), length: last - number + 1, read };
}

/**
 * True if the entry contains a complete batch, as opposed to a part or a reference. A complete batch is always accepted
 * if it builds on the latest batch, whereas a reference also needs its staged parts.
 */
export function isInlineBatch(bytes: Uint8Array): boolean {
  return !isPart(bytes) && !isReference(bytes);
}

export function isPart(bytes: Uint8Array): boolean {
  return bytes[0] === PART;
}

function isReference(bytes: Uint8Array): boolean {
  return bytes[0] === REFERENCE;
}

/**
 * Like `decodeBatch`, but also resolves a reference to staged parts. Returns null if the staged bytes are incomplete or
 * were overwritten. All nodes must agree on this result, so a page that is damaged on this node causes an error instead
 * of null.
 */
export function* decodeAnyBatch(
  bytes: Uint8Array,
  database: PageSource & { readonly readVerifiedPage: PageSource['readPage'] },
): Steps<PageStream | null> {
  if (!isReference(bytes)) {
    return decodeBatch(bytes, database);
  }
  const view = viewOf(bytes);
  const { pageBytes } = database;
  const first = view.getUint32(1);
  const byteCount = view.getUint32(5);
  if (lastPageOf(first, byteCount, pageBytes) > database.pageCount) {
    return null;
  }
  const chunk = new Uint8Array(STEP_PAGES * pageBytes);
  const readStaged = function* (): Generator<Uint8Array, void> {
    for (let offset = 0; offset < byteCount; offset += chunk.byteLength) {
      const length = Math.min(chunk.byteLength, byteCount - offset);
      for (let at = 0; at < length; at += pageBytes) {
        const pageNumber = first + (offset + at) / pageBytes;
        database.readVerifiedPage(pageNumber, chunk.subarray(at, at + pageBytes));
      }
      yield chunk.subarray(0, length);
    }
  };
  let crc = 0;
  for (const staged of readStaged()) {
    crc = crc32(staged, crc);
    yield;
  }
  return crc === view.getUint32(9) ? decodeBatch(new Uint8Array(0), database, readStaged()) : null;
}

/** Returns the last of the pages that hold `byteCount` bytes from page `first` on. */
function lastPageOf(first: number, byteCount: number, pageBytes: number): number {
  return first + Math.ceil(byteCount / pageBytes) - 1;
}

/** Returns where `count` consecutive pages can begin after the end of the database. */
function firstFreePage(pageCount: number, count: number, pageBytes: number): number {
  const lockPage = lockPageOf(pageBytes);
  const wouldIncludeLockPage = pageCount < lockPage && lockPage <= pageCount + count;
  return wouldIncludeLockPage ? lockPage + 1 : pageCount + 1;
}

function viewOf({ buffer, byteOffset, byteLength }: Uint8Array): DataView {
  return new DataView(buffer, byteOffset, byteLength);
}
