/**
 * An empty database, the same bytes on every node: SQLite itself would write its version into the first page, and the
 * nodes of a cluster need not have the same.
 *
 * ```text
 *     0  "SQLite format 3" and 0          https://sqlite.org/fileformat2.html, "The Database Header"
 *    16  bytes of a page, 1 for 65536 : u16
 *    18  2, 2: written and read with a write-ahead log
 *    21  64, 32, 32: parts of a page that a row may fill
 *    24  change counter: 1 : u32
 *    28  pages: 1 : u32
 *    44  schema format: 4 : u32
 *    52  largest root page: 1 : u32       not 0: pages that were freed can be given back ...
 *    56  text is UTF-8: 1 : u32
 *    64  1 : u32                          ... with PRAGMA incremental_vacuum
 *    92  change counter for which the next number holds: 1 : u32
 *    96  version of SQLite that wrote the file: 3022000 : u32
 *   100  13: a table without rows, which is the schema
 *   105  where its rows begin: at the end of the page : u16
 * ```
 */
import { linkSync, unlinkSync, writeFileSync } from 'node:fs';
import { syncDirectoryOf } from './sync-directory.ts';

const SQLITE_VERSION = 3_022_000;
/** Of the databases that nodes make. */
export const PAGE_BYTES = 4096;
export const HEADER_BYTES = 100;

export interface DatabaseFileOptions {
  /** A power of two from 512 to 65536. Default: `PAGE_BYTES`. */
  readonly pageBytes?: number;
}

/** Makes the file, whole or not at all; throws when it exists. */
export function createDatabaseFile(path: string, options: DatabaseFileOptions = {}): void {
  const unfinished = `${path}-new`;
  writeFileSync(unfinished, emptyDatabase(options.pageBytes ?? PAGE_BYTES), { flush: true });
  try {
    linkSync(unfinished, path);
  } finally {
    unlinkSync(unfinished);
  }
  syncDirectoryOf(path);
}

/** How many bytes SQLite uses of the file that begins with this header; 0 for bytes that are no header. */
export function readDatabaseBytes(header: Buffer): number {
  const pageBytes = header.readUInt16BE(16);
  return (pageBytes === 1 ? 65_536 : pageBytes) * readUsedPages(header);
}

/** How many pages SQLite uses, by the first one. There are more while a database is imported. */
export function readUsedPages(firstPage: Uint8Array): number {
  return new DataView(firstPage.buffer, firstPage.byteOffset).getUint32(28);
}

function emptyDatabase(pageBytes: number): Uint8Array {
  const page = new Uint8Array(pageBytes);
  const view = new DataView(page.buffer);
  page.set(Buffer.from('SQLite format 3\0'));
  view.setUint16(16, pageBytes === 65_536 ? 1 : pageBytes);
  page.set([2, 2, 0, 64, 32, 32], 18);
  for (const at of [24, 28, 52, 56, 64, 92]) {
    view.setUint32(at, 1);
  }
  view.setUint32(44, 4);
  view.setUint32(96, SQLITE_VERSION);
  view.setUint8(100, 13);
  // For a page of 65536 bytes 0 stands for its end.
  view.setUint16(105, pageBytes % 65_536);
  return page;
}
