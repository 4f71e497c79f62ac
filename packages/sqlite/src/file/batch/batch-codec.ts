/**
 * Encodes a batch, the page changes of one or more transactions, for the replicated log. It lists the byte ranges that
 * changed in each page.
 *
 * ```text
 *   0  format version: 1 : u8
 *      page size in bytes
 *      number of pages that SQLite used before the batch
 *      number of pages in the database after the batch
 *      number of changed pages
 *   for each changed page, in ascending order:
 *      page number, as a delta from the previous page in this list
 *      number of changes
 *      for each change:
 *         offset from the end of the previous change
 *         length
 *         bytes
 * ```
 *
 * Fields without a type are unsigned LEB128 varints. A page that SQLite did not use before is diffed against zeros.
 */
import { isError, releaseBuffer } from 'zlayer-consensus/toolkit';
import { ReplicaFileError } from '../../sql/errors.ts';
import { BufferArena } from '../buffer-arena.ts';
import { readUsedPages } from '../page-layout.ts';
import type { Batch } from '../page-reader.ts';
import type { Page, PageStream } from '../wal-format.ts';

/** Maximum size of one entry, excluding its headers. It is below the library's default `maxRequestBytes`. */
export const ENTRY_BYTES_MAX: number = 1024 * 1024;

const FORMAT_VERSION = 1;
const PAGE_BYTES_MAX = 65_536;
/** SQLite's maximum page count: https://sqlite.org/limits.html. */
const PAGES_MAX = 4_294_967_294;

const firstPage = new Uint8Array(PAGE_BYTES_MAX);

/** The database to which a batch is applied. */
export interface PageSource {
  readonly pageBytes: number;
  readonly pageCount: number;
  /** Reads the latest version of a page, into the buffer `into` if one is given. */
  readonly readPage: (pageNumber: number, into?: Uint8Array) => Page;
}

/**
 * Encodes a batch. `usedPages` is the page count in SQLite's header before the batch. The file can be longer, because
 * imports and large batches temporarily store pages beyond that count.
 * @returns the encoding in chunks. Each chunk is valid until the next chunk is read. Every chunk except the last is
 * larger than `ENTRY_BYTES_MAX`.
 */
export function* encodeBatch(
  { written, replaced }: Batch,
  usedPages: number = replaced.pageCount,
  arena: BufferArena = new BufferArena(),
): Generator<Uint8Array, void> {
  const byNumber = (left: Page, right: Page): number => left.number - right.number;
  const pages = written.pages.toSorted(byNumber);
  const pagesBefore = replaced.pages.toSorted(byNumber);
  const pageBytes = pages[0]?.bytes.byteLength ?? 0;
  const zeros = arena.allocate(pageBytes).fill(0);
  const bufferBytes = Math.min(pages.length * pageBytes, 2 * ENTRY_BYTES_MAX);
  const writer = new VarintWriter(arena.allocate(bufferBytes));
  for (const value of [FORMAT_VERSION, pageBytes, usedPages, written.pageCount, pages.length]) {
    writer.number(value);
  }
  let previous = 0;
  let at = 0;
  for (const { number, bytes } of pages) {
    if (writer.byteLength > ENTRY_BYTES_MAX) {
      yield writer.take();
    }
    // Both lists are sorted, so the search for the old contents continues where the last one ended.
    let candidate = pagesBefore[at];
    while (candidate !== undefined && candidate.number < number) {
      at += 1;
      candidate = pagesBefore[at];
    }
    const wasUsed = number <= usedPages;
    const before = wasUsed && candidate?.number === number ? candidate : undefined;
    writer.number(number - previous);
    writeChanges(writer, findChanges(before?.bytes ?? zeros, bytes));
    previous = number;
  }
  yield writer.take();
}

/**
 * Computes the pages that result from applying an encoded batch to `database`, without changing the database. The pages
 * are computed on demand, so the database must not change until all pages have been read.
 * @param more the chunks that follow `bytes`; all but the last must be longer than any encoded page
 * @throws ReplicaFileError `INVALID_BATCH`, also from `read`, if the bytes are not a valid batch; `DIVERGED` if the
 * batch was executed on a database of a different size
 */
export function decodeBatch(bytes: Uint8Array, database: PageSource, more?: Iterator<Uint8Array, void>): PageStream {
  const reader = new VarintReader(bytes, more);
  const { usedPages, pageCount, length } = decoding(() => readHead(reader, database));
  const { pageBytes } = database;
  let remainingCount = length;
  let previous = 0;
  const read = (countMax: number, arena: BufferArena): readonly Page[] => {
    const pages: Page[] = [];
    while (remainingCount > 0 && pages.length < countMax) {
      const number = previous + reader.number(pageCount - previous);
      if (number === previous) {
        throw new RangeError(`page ${number} appears twice`);
      }
      const into = arena.allocate(pageBytes);
      const before = number > usedPages ? into.fill(0) : database.readPage(number, into).bytes;
      pages.push({ number, bytes: applyChanges(before, readChanges(reader, pageBytes)) });
      previous = number;
      remainingCount -= 1;
    }
    if (remainingCount === 0) {
      reader.finish();
    }
    return pages;
  };
  return { pageCount, length, read: (countMax, arena) => decoding(() => read(countMax, arena)) };
}

function decoding<T>(read: () => T): T {
  try {
    return read();
  } catch (error) {
    if (!isError(error, RangeError)) {
      throw error;
    }
    throw new ReplicaFileError('INVALID_BATCH', `cannot decode the batch in a log entry: ${error.message}`, error);
  }
}

function readHead(reader: VarintReader, database: PageSource): Record<'usedPages' | 'pageCount' | 'length', number> {
  const version = reader.number(PAGES_MAX);
  if (version !== FORMAT_VERSION) {
    throw new RangeError(`unknown format version ${version}`);
  }
  const pageBytes = reader.number(PAGE_BYTES_MAX);
  const countBefore = reader.number(PAGES_MAX);
  const usedPages = readUsedPages(database.readPage(1, firstPage.subarray(0, database.pageBytes)).bytes);
  if (pageBytes !== database.pageBytes || countBefore !== usedPages) {
    const here = `${usedPages} pages of ${database.pageBytes}`;
    const there = `${countBefore} of ${pageBytes}`;
    throw new ReplicaFileError('DIVERGED', `the database has ${here} bytes, but the batch expects ${there}`);
  }
  const pageCount = reader.number(PAGES_MAX);
  const length = reader.number(pageCount);
  if (length === 0) {
    throw new RangeError('the batch contains no pages');
  }
  return { usedPages, pageCount, length };
}

function writeChanges(writer: VarintWriter, changes: readonly PageChange[]): void {
  writer.number(changes.length);
  let end = 0;
  for (const { start, bytes } of changes) {
    writer.number(start - end);
    writer.number(bytes.byteLength);
    writer.bytes(bytes);
    end = start + bytes.byteLength;
  }
}

function readChanges(reader: VarintReader, pageBytes: number): readonly PageChange[] {
  const changes: PageChange[] = [];
  const changeCount = reader.number(pageBytes);
  let end = 0;
  while (changes.length < changeCount) {
    const start = end + reader.number(pageBytes - end);
    const bytes = reader.bytes(reader.number(pageBytes - start));
    changes.push({ start, bytes });
    end = start + bytes.byteLength;
  }
  return changes;
}

/** A range of a page that is overwritten with `bytes`, beginning at offset `start`. */
export interface PageChange {
  readonly start: number;
  readonly bytes: Uint8Array;
}

/**
 * Changes that are separated by at most this many equal words are merged, which is cheaper than encoding two ranges.
 */
const GAP_WORDS_MAX = 1;
const WORD_BYTES = 4;

/**
 * Returns the changes that turn `before` into `after`, as views of `after`. Both must have the same length, a multiple
 * of 4 bytes.
 */
export function findChanges(before: Uint8Array, after: Uint8Array): readonly PageChange[] {
  const left = wordsOf(before);
  const right = wordsOf(after);
  const changes: PageChange[] = [];
  let word = nextChanged(left, right, 0);
  while (word < right.length) {
    const end = endOfChange(left, right, word);
    changes.push(trim(before, after, word * WORD_BYTES, end * WORD_BYTES));
    word = nextChanged(left, right, end);
  }
  return changes;
}

/**
 * Returns the index of the next word that differs. Compares four words at a time, since most of a page is unchanged.
 */
function nextChanged(left: Int32Array, right: Int32Array, from: number): number {
  const differs = (at: number): number => (left[at] ?? 0) ^ (right[at] ?? 0);
  const { length } = right;
  let word = from;
  while (word + 4 <= length) {
    const changedBits = differs(word) | differs(word + 1) | differs(word + 2) | differs(word + 3);
    if (changedBits !== 0) {
      break;
    }
    word += 4;
  }
  while (word < length && differs(word) === 0) {
    word += 1;
  }
  return word;
}

function endOfChange(left: Int32Array, right: Int32Array, first: number): number {
  let last = first;
  for (let next = first + 1; next < right.length; next += 1) {
    const gapWords = next - last - 1;
    if (gapWords > GAP_WORDS_MAX) {
      break;
    }
    if (left[next] !== right[next]) {
      last = next;
    }
  }
  return last + 1;
}

/** Modifies `page` in place and returns it. Throws if a change extends past the end of the page. */
export function applyChanges(page: Uint8Array, changes: readonly PageChange[]): Uint8Array {
  for (const { start, bytes } of changes) {
    page.set(bytes, start);
  }
  return page;
}

/** Removes the equal bytes at both ends of a range. The range must contain a difference. */
function trim(before: Uint8Array, after: Uint8Array, from: number, to: number): PageChange {
  let start = from;
  let end = to;
  while (before[start] === after[start]) {
    start += 1;
  }
  while (before[end - 1] === after[end - 1]) {
    end -= 1;
  }
  return { start, bytes: after.subarray(start, end) };
}

function wordsOf(bytes: Uint8Array): Int32Array {
  const aligned = bytes.byteOffset % WORD_BYTES === 0 ? bytes : bytes.slice();
  return new Int32Array(aligned.buffer, aligned.byteOffset, aligned.byteLength / WORD_BYTES);
}

/** Writes unsigned LEB128 varints and raw bytes to a growing buffer. */
class VarintWriter {
  #bytes: Uint8Array;
  #length = 0;

  /** `buffer` is used until it is full, and is then replaced by a larger one. */
  constructor(buffer: Uint8Array) {
    this.#bytes = buffer;
  }

  /** Writes an integer from 0 to 2^32 - 1 as a varint. */
  number(value: number): void {
    this.#reserve(5);
    let rest = value;
    while (rest >= 0x80) {
      // The highest bit of a byte says that another byte follows.
      this.#put((rest % 0x80) + 0x80);
      rest = Math.floor(rest / 0x80);
    }
    this.#put(rest);
  }

  bytes(bytes: Uint8Array): void {
    this.#reserve(bytes.byteLength);
    this.#bytes.set(bytes, this.#length);
    this.#length += bytes.byteLength;
  }

  get byteLength(): number {
    return this.#length;
  }

  /** Returns a view of the bytes written since the last call. Later writes overwrite them. */
  take(): Uint8Array {
    const bytes = this.#bytes.subarray(0, this.#length);
    this.#length = 0;
    return bytes;
  }

  #put(byte: number): void {
    this.#bytes[this.#length] = byte;
    this.#length += 1;
  }

  #reserve(byteCount: number): void {
    if (this.#length + byteCount <= this.#bytes.byteLength) {
      return;
    }
    const larger = new Uint8Array(Math.max(2 * this.#bytes.byteLength, this.#length + byteCount));
    larger.set(this.#bytes);
    this.#bytes = larger;
  }
}

/** Reads the output of `VarintWriter`. Throws a RangeError on truncated or invalid input. */
class VarintReader {
  #bytes: Uint8Array;
  #offset = 0;
  readonly #more: Iterator<Uint8Array, void> | undefined;
  readonly #joined: Uint8Array[] = [];

  constructor(bytes: Uint8Array, more?: Iterator<Uint8Array, void>) {
    this.#bytes = bytes;
    this.#more = more;
  }

  /** Reads a varint. Throws if it exceeds `max`. */
  number(max: number): number {
    const at = this.#offset;
    let value = 0;
    let factor = 1;
    for (;;) {
      const byte = this.#byte();
      value += (byte % 0x80) * factor;
      const isTooLong = factor > 2 ** 28;
      if (value > max || isTooLong) {
        throw new RangeError(`the varint at byte ${at} exceeds ${max}`);
      }
      const isLastByte = byte < 0x80;
      if (isLastByte) {
        return value;
      }
      factor *= 0x80;
    }
  }

  /** Returns a view of the next `byteCount` bytes. */
  bytes(byteCount: number): Uint8Array {
    const start = this.#advance(byteCount);
    return this.#bytes.subarray(start, this.#offset);
  }

  /** Throws if unread bytes remain. */
  finish(): void {
    this.#load();
    const rest = this.#bytes.byteLength - this.#offset;
    if (rest > 0) {
      throw new RangeError(`${rest} unexpected trailing bytes`);
    }
  }

  #byte(): number {
    const at = this.#advance(1);
    return this.#bytes[at] ?? 0;
  }

  /** Advances by `byteCount` bytes and returns the previous offset. */
  #advance(byteCount: number): number {
    while (this.#offset + byteCount > this.#bytes.byteLength) {
      const hasLoaded = this.#load();
      if (!hasLoaded) {
        throw new RangeError(`truncated input: ${this.#bytes.byteLength} bytes, expected ${this.#offset + byteCount}`);
      }
    }
    this.#offset += byteCount;
    return this.#offset - byteCount;
  }

  /**
   * Appends the next chunk to the unread bytes. Returns false if there is none. Only the last two buffers are kept, so
   * a view from `bytes` stays valid across one call of this method, but not across two.
   */
  #load(): boolean {
    const chunk = this.#more?.next().value;
    if (chunk === undefined) {
      return false;
    }
    this.#bytes = Buffer.concat([this.#bytes.subarray(this.#offset), chunk]);
    this.#joined.push(this.#bytes);
    const outdated = this.#joined.splice(0, this.#joined.length - 2);
    outdated.forEach(releaseBuffer);
    this.#offset = 0;
    return true;
  }
}
