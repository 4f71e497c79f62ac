/**
 * What this package reads from SQLite's own pages (https://sqlite.org/fileformat2.html): the database header, and the
 * pointer map. The pointer map of an auto-vacuum database has an entry for each page:
 *
 * ```text
 *   0  page type : u8    1 root, 2 free, 3 and 4 overflow, 5 non-root b-tree page
 *   1  parent page, 0 for root and free pages : u32
 * ```
 */

export const HEADER_BYTES = 100;
export const POINTER_BYTES = 5;
/** The type of a free page in the pointer map. */
export const FREE_PAGE = 2;

const LOCK_BYTE = 0x40000000;
/** Offset in the database header of the number of reserved bytes per page. */
const RESERVED_AT = 20;
const FIRST_MAP_PAGE = 2;

/**
 * Returns the page count in SQLite's header. The file has more pages than this while it holds the parts of an
 * unfinished import or large batch.
 */
export function readUsedPages(firstPage: Uint8Array): number {
  return new DataView(firstPage.buffer, firstPage.byteOffset).getUint32(28);
}

/** Returns the page size in SQLite's header, or null if it is invalid. */
export function readPageBytes(header: Uint8Array): number | null {
  const value = new DataView(header.buffer, header.byteOffset).getUint16(16);
  const pageBytes = value === 1 ? 65_536 : value;
  const isPowerOfTwo = Number.isInteger(Math.log2(pageBytes));
  return isPowerOfTwo && pageBytes >= 512 ? pageBytes : null;
}

/** True for a leaf page of a table (type 13) that has one cell. It does not recognize page 1. */
export function isSingleRowLeaf(page: Uint8Array): boolean {
  const isTableLeaf = page[0] === 13;
  // The number of cells is a big-endian u16 at offset 3.
  const hasOneCell = page[3] === 0 && page[4] === 1;
  return isTableLeaf && hasOneCell;
}

/** Returns the number of the lock-byte page, which never holds data. */
export function lockPageOf(pageBytes: number): number {
  return LOCK_BYTE / pageBytes + 1;
}

/**
 * Returns the number of the pointer map page that holds the entry for `pageNumber`. The first entry of a map page
 * describes the page that directly follows the map page.
 */
export function mapPageOf(pageNumber: number, firstPage: Uint8Array): number {
  const pageBytes = firstPage.byteLength;
  const usableBytes = pageBytes - (firstPage[RESERVED_AT] ?? 0);
  // A group is a map page and the pages that it describes.
  const groupPages = 1 + Math.floor(usableBytes / POINTER_BYTES);
  const group = Math.floor((pageNumber - FIRST_MAP_PAGE) / groupPages);
  const map = FIRST_MAP_PAGE + group * groupPages;
  return map === lockPageOf(pageBytes) ? map + 1 : map;
}
