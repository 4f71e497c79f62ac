/**
 * A group as one entry of the replicated log: what changed in each page, and the checksum of each page that results.
 *
 * ```text
 *   0  format version: 1 : u8
 *      bytes of a page
 *      pages that SQLite used before the group
 *      pages of the database after it
 *      changed pages
 *   each changed page, in ascending order:
 *      its number, less that of the page before it in this list
 *      CRC-32 of the page as it results : u32
 *      changes
 *      each change:
 *         where it begins, less where the one before it ended
 *         its bytes
 *         the bytes
 * ```
 *
 * Where no type is given it is a whole number in groups of 7 bits, the lowest first, each but the last with the top bit
 * set. A page that SQLite did not use before is changed from zeros.
 */
import { crc32 } from 'node:zlib';
import { readUsedPages } from '../database-file.ts';
import { ReplicaFileError } from '../errors.ts';
import type { Group } from '../read-group.ts';
import { ReusedBytes } from '../reused-bytes.ts';
import type { Page, PageCommit } from '../wal/wal-format.ts';
import { CompactReader, CompactWriter } from './compact-bytes.ts';
import { applyChanges, findChanges, type PageChange } from './page-changes.ts';

const FORMAT_VERSION = 1;
const PAGE_BYTES_MAX = 65_536;
/** The most that SQLite has, by https://sqlite.org/limits.html. */
const PAGES_MAX = 4_294_967_294;

/** The database to which a group is applied. */
export interface PageSource {
  readonly pageBytes: number;
  readonly pageCount: number;
  /** The newest version of a page that the database has, copied into `into` if that is given. */
  readonly readPage: (pageNumber: number, into?: Uint8Array) => Page;
}

/** `usedPages`: of the database before it. Behind them may be others that SQLite does not know of. */
export function encodeGroup(
  { written, replaced }: Group,
  usedPages: number = replaced.pageCount,
  memory: ReusedBytes = new ReusedBytes(),
): Uint8Array {
  const known = replaced.pages.filter(({ number }) => number <= usedPages);
  const before = new Map(known.map(({ number, bytes }) => [number, bytes]));
  const pages = written.pages.toSorted((left, right) => left.number - right.number);
  const pageBytes = pages[0]?.bytes.byteLength ?? 0;
  const nothing = memory.take(pageBytes).fill(0);
  const writer = new CompactWriter(memory.take(pages.length * pageBytes));
  for (const value of [FORMAT_VERSION, pageBytes, usedPages, written.pageCount, pages.length]) {
    writer.number(value);
  }
  let previous = 0;
  for (const { number, bytes } of pages) {
    writer.number(number - previous);
    writer.u32(crc32(bytes));
    writeChanges(writer, findChanges(before.get(number) ?? nothing, bytes));
    previous = number;
  }
  return writer.finish();
}

/**
 * The pages that a group leaves in a database that is as the origin's was before it. Throws `MALFORMED` when the bytes
 * are no group, and `DIVERGED` when the database is another one.
 */
export function decodeGroup(
  bytes: Uint8Array,
  database: PageSource,
  memory: ReusedBytes = new ReusedBytes(),
): PageCommit {
  try {
    return readGroup(new CompactReader(bytes), database, memory);
  } catch (error) {
    if (!(error instanceof RangeError)) {
      throw error;
    }
    throw new ReplicaFileError('MALFORMED', `an entry of the log is no group: ${error.message}`, error);
  }
}

function readGroup(reader: CompactReader, database: PageSource, memory: ReusedBytes): PageCommit {
  const version = reader.number(PAGES_MAX);
  if (version !== FORMAT_VERSION) {
    throw new RangeError(`format version ${version} is not known`);
  }
  const [pageBytes, countBefore] = [reader.number(PAGE_BYTES_MAX), reader.number(PAGES_MAX)];
  const usedPages = readUsedPages(database.readPage(1, memory.take(database.pageBytes)).bytes);
  if (pageBytes !== database.pageBytes || countBefore !== usedPages) {
    const [here, there] = [`${usedPages} pages of ${database.pageBytes}`, `${countBefore} of ${pageBytes}`];
    throw new ReplicaFileError('DIVERGED', `the database has ${here} bytes, the group was made for ${there}`);
  }
  const pageCount = reader.number(PAGES_MAX);
  const pages: Page[] = [];
  for (let left = reader.number(pageCount), previous = 0; left > 0; left -= 1) {
    const number = previous + reader.number(pageCount - previous);
    if (number === previous) {
      throw new RangeError(`page ${number} is in it twice`);
    }
    const into = memory.take(pageBytes);
    const before = number > usedPages ? into.fill(0) : database.readPage(number, into).bytes;
    pages.push(readPage(reader, number, before));
    previous = number;
  }
  reader.finish();
  if (pages.length === 0) {
    throw new RangeError('it changes no page');
  }
  return { pages, pageCount };
}

function readPage(reader: CompactReader, number: number, before: Uint8Array): Page {
  const crc = reader.u32();
  const changes = readChanges(reader, before.byteLength);
  const bytes = applyChanges(before, changes);
  if (crc32(bytes) !== crc) {
    throw new ReplicaFileError(
      'DIVERGED',
      `page ${number} is not what it is on the other nodes: a fresh copy is needed`,
    );
  }
  return { number, bytes };
}

function writeChanges(writer: CompactWriter, changes: readonly PageChange[]): void {
  writer.number(changes.length);
  let end = 0;
  for (const { start, bytes } of changes) {
    writer.number(start - end);
    writer.number(bytes.byteLength);
    writer.bytes(bytes);
    end = start + bytes.byteLength;
  }
}

function readChanges(reader: CompactReader, pageBytes: number): readonly PageChange[] {
  const changes: PageChange[] = [];
  for (let left = reader.number(pageBytes), end = 0; left > 0; left -= 1) {
    const start = end + reader.number(pageBytes - end);
    const bytes = reader.bytes(reader.number(pageBytes - start));
    changes.push({ start, bytes });
    end = start + bytes.byteLength;
  }
  return changes;
}
