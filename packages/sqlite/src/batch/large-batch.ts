/**
 * A group that is too large for one entry of the log. It travels ahead in parts, which all nodes keep behind the end of the
 * database, where SQLite does not look; then an entry tells where it is.
 *
 * ```text
 *   part    0  2 : u8
 *           1  the page where it begins : u32
 *           5  bytes of the group, as group-bytes.ts has them
 *   place   0  3 : u8
 *           1  the page where the group begins : u32
 *           5  its bytes : u32
 *           9  CRC-32 of its bytes : u32
 * ```
 */
import { crc32 } from 'node:zlib';
import type { BufferArena } from '../file/buffer-arena.ts';
import type { Page, PageCommit } from '../file/wal-format.ts';
import { decodeBatch, type PageSource } from './batch-codec.ts';

/** What an entry has at the most, besides its head; the log takes more by default. */
export const ENTRY_BYTES_MAX: number = 1024 * 1024;

const PART = 2;
const REFERENCE = 3;
const PART_HEAD_BYTES = 5;
const REFERENCE_BYTES = 13;
/** The page at this byte is never used: SQLite has its locks there. */
const LOCK_BYTE = 0x40000000;

export interface SplitBatch {
  /** In any order, and each at least once. */
  readonly parts: readonly Uint8Array[];
  /** After all of them. */
  readonly reference: Uint8Array;
}

/** `database` is as it was before the group. */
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

/** The pages that a part fills, or null for another entry. */
export function readPart(bytes: Uint8Array, { pageBytes, pageCount }: PageSource): PageCommit | null {
  if (bytes[0] !== PART) {
    return null;
  }
  const first = viewOf(bytes).getUint32(1);
  // Before it may be pages that were given back: what is in them is not the same on all nodes.
  const skipped = Array.from({ length: Math.max(0, first - pageCount - 1) }, (_, index) => pageCount + 1 + index);
  const pages: Page[] = skipped.map((number) => ({ number, bytes: new Uint8Array(pageBytes) }));
  for (let offset = PART_HEAD_BYTES, number = first; offset < bytes.byteLength; offset += pageBytes, number += 1) {
    const page = new Uint8Array(pageBytes);
    page.set(bytes.subarray(offset, offset + pageBytes));
    pages.push({ number, bytes: page });
  }
  return { pages, pageCount: Math.max(pageCount, pages.at(-1)?.number ?? 0) };
}

/** Is it a group in one entry? Only that is certain to count when it follows the newest one. */
export function isInlineBatch(bytes: Uint8Array): boolean {
  return bytes[0] !== PART && bytes[0] !== REFERENCE;
}

/** As `decodeGroup`, also for a group that came ahead. Null if not all of that is there, on this node as on all. */
export function decodeAnyBatch(bytes: Uint8Array, database: PageSource, arena: BufferArena): PageCommit | null {
  if (bytes[0] !== REFERENCE) {
    return decodeBatch(bytes, database, arena);
  }
  const view = viewOf(bytes);
  const [first, byteCount] = [view.getUint32(1), view.getUint32(5)];
  const pages = Array.from({ length: Math.ceil(byteCount / database.pageBytes) }, (_, index) =>
    database.readPage(first + index),
  );
  const batch = Buffer.concat(pages.map((page) => page.bytes)).subarray(0, byteCount);
  return crc32(batch) === view.getUint32(9) ? decodeBatch(batch, database, arena) : null;
}

function firstFreePage(pageCount: number, count: number, pageBytes: number): number {
  const lockPage = LOCK_BYTE / pageBytes + 1;
  return pageCount < lockPage && pageCount + count >= lockPage ? lockPage + 1 : pageCount + 1;
}

function viewOf({ buffer, byteOffset, byteLength }: Uint8Array): DataView {
  return new DataView(buffer, byteOffset, byteLength);
}
