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
import {
  closeSync,
  existsSync,
  fsyncSync,
  linkSync,
  openSync,
  renameSync,
  rmSync,
  statSync,
  unlinkSync,
  writeFileSync,
} from 'node:fs';
import { type FileHandle, open, rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { SnapshotError } from 'zlayer-consensus';
import { ReplicaFileError } from '../errors.ts';
import { randomId } from '../system/random-id.ts';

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

/** Puts a copy of a node's file in the place of another one, or of none; or nothing at all. */

/** One sync of a gigabyte would hold up those of the replicated log, and so all writes. */
const UNSYNCED_BYTES_MAX = 8 * 1024 * 1024;
/** Result codes of SQLite. */
const SQLITE_CORRUPT = 11;
const SQLITE_NOTADB = 26;

/** Both steps, for a path to which other calls and processes may write at the same time: the last one to end stays. */
export async function writeBackup(path: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
  const copy = `${copyOf(path)}-${randomId(8)}`;
  await writeCopy(path, chunks, copy);
  installCopy(path, copy);
}

/**
 * Writes the copy beside the node's file, which may be in use meanwhile. By default it has the same name each time, so
 * that crashes leave no more than one.
 * @throws SnapshotError when it is not a whole database
 */
export async function writeCopy(
  path: string,
  chunks: AsyncIterable<Uint8Array>,
  copy: string = copyOf(path),
): Promise<void> {
  const file = await open(copy, 'w+');
  try {
    let unsyncedBytes = 0;
    for await (const chunk of chunks) {
      await file.writeFile(chunk);
      unsyncedBytes += chunk.byteLength;
      if (unsyncedBytes >= UNSYNCED_BYTES_MAX) {
        await file.datasync();
        unsyncedBytes = 0;
      }
    }
    await checkSize(file);
    await file.sync();
    // It may be the first to tell that the disk is full.
    await file.close();
  } catch (error) {
    await rm(copy, { force: true });
    throw error;
  } finally {
    await file.close();
  }
}

/**
 * Replaces the file by the copy that `writeCopy` made. The node's own file must be closed. Throws as `LOCKED` when another
 * process has it open: the log beside it would be taken for that of the copy. After a crash the file is either the old one
 * or the new one.
 */
export function installCopy(path: string, copy: string = copyOf(path)): void {
  try {
    endLog(path);
    renameSync(copy, path);
  } finally {
    rmSync(copy, { force: true });
  }
  syncDirectoryOf(path);
}

/** SQLite takes a file that was cut off for a smaller database, and finds out when it reads what is missing. */
async function checkSize(file: FileHandle): Promise<void> {
  const { size } = await file.stat();
  const { buffer } = await file.read(Buffer.alloc(HEADER_BYTES), 0, HEADER_BYTES, 0);
  const expected = readDatabaseBytes(buffer);
  if (expected === 0 || size < expected) {
    throw new SnapshotError(`a copy of a database has ${size} bytes, not the ${expected} that it should have at least`);
  }
}

function copyOf(path: string): string {
  return `${path}-copy`;
}

/** SQLite removes log and index when the last connection closes, and only then. A journal it plays back and removes. */
function endLog(path: string): void {
  // Opening makes a log, for which another process that replaces the file just then would be refused.
  if (existsSync(path) && (existsSync(`${path}-wal`) || existsSync(`${path}-journal`))) {
    const database = new DatabaseSync(path);
    try {
      database.prepare('SELECT count(*) FROM sqlite_schema').get();
    } catch (error) {
      // That may be why it is replaced. SQLite has opened the log all the same, unless that is empty.
      const code = Number(Object(error).errcode) % 256;
      if (code !== SQLITE_CORRUPT && code !== SQLITE_NOTADB) {
        throw error;
      }
      if (code === SQLITE_NOTADB && statSync(`${path}-wal`, { throwIfNoEntry: false })?.size === 0) {
        rmSync(`${path}-wal`, { force: true });
        rmSync(`${path}-shm`, { force: true });
      }
    } finally {
      database.close();
    }
  }
  if (existsSync(`${path}-wal`)) {
    throw new ReplicaFileError('LOCKED', `another process has ${path} open: end it, then replace the file again`);
  }
}

/** A file's name survives a power cut only once its directory is synced. */

export function syncDirectoryOf(path: string): void {
  const directory = openSync(dirname(path), 'r');
  try {
    fsyncSync(directory);
  } finally {
    closeSync(directory);
  }
}
