/**
 * Splits a batch that is too large for one log entry. The batch is sent in parts, which every node stages in pages
 * beyond the end of the database, where SQLite ignores them. A final entry refers to the staged bytes and applies them.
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
import { crc32 } from 'node:zlib';
import type { BufferArena } from '../buffer-arena.ts';
import { lockPageOf } from '../page-layout.ts';
import type { Page, PageCommit } from '../wal-format.ts';
import { decodeBatch, type PageSource } from './batch-codec.ts';

/** Maximum size of one entry, excluding its headers. It is below the library's default `maxRequestBytes`. */
export const ENTRY_BYTES_MAX: number = 1024 * 1024;

const PART = 2;
const REFERENCE = 3;
const PART_HEAD_BYTES = 5;
const REFERENCE_BYTES = 13;

export interface SplitBatch {
  /** Each part must be appended at least once, in any order. */
  readonly parts: readonly Uint8Array[];
  /** Must be appended after all parts. */
  readonly reference: Uint8Array;
}

/** Splits an encoded batch. The second argument describes the database before the batch. */
export function splitBatch(batch: Uint8Array, { pageBytes, pageCount }: PageSource): SplitBatch {
  const pagesOfPart = ENTRY_BYTES_MAX / pageBytes;
  const first = firstFreePage(pageCount, Math.ceil(batch.byteLength / pageBytes), pageBytes);
  const parts: Uint8Array[] = [];
  for (let offset = 0; offset < batch.byteLength; offset += pagesOfPart * pageBytes) {
    const bytes = batch.subarray(offset, offset + pagesOfPart * pageBytes);
    const part = new Uint8Array(PART_HEAD_BYTES + bytes.byteLength);
    part[0] = PART;
    new DataView(part.buffer).setUint32(1, first + offset / pageBytes);
    part.set(bytes, PART_HEAD_BYTES);
    parts.push(part);
  }
  const reference = new DataView(new ArrayBuffer(REFERENCE_BYTES));
  reference.setUint8(0, REFERENCE);
  const fields = [first, batch.byteLength, crc32(batch)];
  for (const [index, value] of fields.entries()) {
    reference.setUint32(1 + 4 * index, value);
  }
  return { parts, reference: new Uint8Array(reference.buffer) };
}

/** Returns the pages that stage a part, or null if `bytes` is not a part. */
export function readPart(bytes: Uint8Array, { pageBytes, pageCount }: PageSource): PageCommit | null {
  if (bytes[0] !== PART) {
    return null;
  }
  const first = viewOf(bytes).getUint32(1);
  // Zero the pages between the end of the database and the part: they may be truncated pages, whose contents differ
  // between nodes.
  const skipped = Array.from({ length: Math.max(0, first - pageCount - 1) }, (_, index) => pageCount + 1 + index);
  const pages: Page[] = skipped.map((number) => ({ number, bytes: new Uint8Array(pageBytes) }));
  for (let offset = PART_HEAD_BYTES, number = first; offset < bytes.byteLength; offset += pageBytes, number += 1) {
    const page = new Uint8Array(pageBytes);
    page.set(bytes.subarray(offset, offset + pageBytes));
    pages.push({ number, bytes: page });
  }
  return { pages, pageCount: Math.max(pageCount, pages.at(-1)?.number ?? 0) };
}

/**
 * True if the entry contains a complete batch. Only such an entry is guaranteed to be accepted when it follows the
 * latest batch.
 */
export function isInlineBatch(bytes: Uint8Array): boolean {
  return bytes[0] !== PART && bytes[0] !== REFERENCE;
}

/**
 * Like `decodeBatch`, but also resolves a reference to staged parts. Returns null if the staged bytes are incomplete or
 * were overwritten, in which case every node returns null. A damaged page must therefore throw, and not count as
 * overwritten.
 */
export function decodeAnyBatch(
  bytes: Uint8Array,
  database: PageSource & { readonly readVerifiedPage: (pageNumber: number) => Page },
  arena: BufferArena,
): PageCommit | null {
  if (bytes[0] !== REFERENCE) {
    return decodeBatch(bytes, database, arena);
  }
  const view = viewOf(bytes);
  const [first, byteCount] = [view.getUint32(1), view.getUint32(5)];
  const length = Math.ceil(byteCount / database.pageBytes);
  if (first + length - 1 > database.pageCount) {
    return null;
  }
  const pages = Array.from({ length }, (_, index) => database.readVerifiedPage(first + index));
  const batch = Buffer.concat(pages.map((page) => page.bytes)).subarray(0, byteCount);
  return crc32(batch) === view.getUint32(9) ? decodeBatch(batch, database, arena) : null;
}

function firstFreePage(pageCount: number, count: number, pageBytes: number): number {
  const lockPage = lockPageOf(pageBytes);
  return pageCount < lockPage && pageCount + count >= lockPage ? lockPage + 1 : pageCount + 1;
}

function viewOf({ buffer, byteOffset, byteLength }: Uint8Array): DataView {
  return new DataView(buffer, byteOffset, byteLength);
}
