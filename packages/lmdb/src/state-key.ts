/**
 * Keys as bytes, in an order that is the same on every node and of every release:
 *
 * ```text
 *   row key = 0x02 | text of the table name | key
 *   key     = 0x03 | number                       64 bits, big-endian, see numberBytes
 *           | 0x04 | text
 *           | 0x05 | key*                         the parts of a list
 *   text    = UTF-8, each byte 0x00 as 0x00 0xff | 0x00
 * ```
 *
 * Numbers come first, then texts, then lists. Byte order is number order, code point order, and for lists the order of
 * the first part that differs; a list comes before those that continue it. No key ends where another goes on with 0xff,
 * so that everything below a prefix lies in `[prefix, prefix + 0xff)`.
 *
 * A byte is kept as a character of 0 to 255: strings can be compared, and are the keys of a `Map`, without a buffer.
 */

/** What a row can be found by. Lists are compared part by part. */
export type StateKey = string | number | readonly (string | number)[];

/** Bytes of a row, one a character. */
export type RowKey = string;

/** Rows in `[from, to)`. */
export interface RowRange {
  readonly from: RowKey;
  readonly to: RowKey;
  /** From the last one to the first. */
  readonly isReverse: boolean;
  /** Leaves out `from`; not in reverse. Default `false`. */
  readonly isAfterFrom?: boolean;
}

/** Which rows of a table; all of them when nothing is said. */
export interface KeyRange<Key extends StateKey> {
  /** The first key, inclusive. */
  readonly from?: Key;
  /** The end, exclusive. */
  readonly to?: Key;
  /** Instead of the two: texts that begin with a text, or lists that begin with these parts. */
  readonly prefix?: string | readonly (string | number)[];
  /** From the last row to the first. Default `false`. */
  readonly reverse?: boolean;
}

/** The longest key that LMDB takes on every platform, with the name of its table. */
export const ROW_KEY_BYTES_MAX = 1978;

const ROW = '\x02';
const NUMBER = '\x03';
const STRING = '\x04';
const LIST = '\x05';
const END = '\x00';
const ESCAPED = '\x00\xff';
const BEYOND = '\xff';

/** All rows of all tables. */
export const ALL_ROWS: RowRange = Object.freeze({ from: ROW, to: NUMBER, isReverse: false });

/** Of the state machine itself: in a table without a name, which no application has. See `withFailedEntry`. */
export const FAILED_ENTRIES_KEY: RowKey = `${ROW}${END}${STRING}failed entries${END}`;

/** What the library keeps in the state, in another such table: by names, or all of it. */
export const RECORDS: RowKey = `${ROW}${END}${LIST}${STRING}records${END}`;
export const RECORDS_RANGE: RowRange = Object.freeze({ from: RECORDS, to: `${RECORDS}${BEYOND}`, isReverse: false });

const NUMBER_BYTES = 8;
const scratch = new DataView(new ArrayBuffer(NUMBER_BYTES));

/** A shorter key is written byte by byte: that is faster than a call out of JavaScript. */
const LONG_KEY_BYTES = 48;

/** Writes the bytes of a key, and returns where they end. */
export function putKey(key: RowKey, target: Buffer, start: number): number {
  if (key.length >= LONG_KEY_BYTES || start + key.length > target.length) {
    return start + target.write(key, start, 'latin1');
  }
  for (let at = 0; at < key.length; at += 1) {
    target[start + at] = key.charCodeAt(at);
  }
  return start + key.length;
}

/** What all keys of a table begin with. */
export function tablePrefix(table: string): RowKey {
  if (table === '') {
    throw new TypeError('a table needs a name');
  }
  return `${ROW}${stringBytes(table)}${END}`;
}

export function rowKey(prefix: RowKey, key: StateKey): RowKey {
  const bytes = prefix + keyBytes(key);
  if (bytes.length > ROW_KEY_BYTES_MAX) {
    throw new RangeError(`a key of ${bytes.length} bytes with its table, more than ${ROW_KEY_BYTES_MAX}`);
  }
  return bytes;
}

/** @throws TypeError when `prefix` is combined with `from` or `to` */
export function rowRange<Key extends StateKey>(prefix: RowKey, range: KeyRange<Key>): RowRange {
  const isReverse = range.reverse === true;
  if (range.prefix !== undefined) {
    if (range.from !== undefined || range.to !== undefined) {
      throw new TypeError("pass 'prefix', or 'from' and 'to'");
    }
    const bytes = checkedLength(prefix + prefixBytes(range.prefix));
    return { from: bytes, to: bytes + BEYOND, isReverse };
  }
  const from = range.from === undefined ? prefix : rowKey(prefix, range.from);
  const to = range.to === undefined ? checkedLength(prefix) + BEYOND : rowKey(prefix, range.to);
  return { from, to, isReverse };
}

/** The key of a row of the table with this prefix. The bytes are those that `rowKey` made. */
export function keyOf(prefix: RowKey, row: RowKey): StateKey {
  const reader = { bytes: row, at: prefix.length };
  if (row[reader.at] !== LIST) {
    return readPart(reader);
  }
  reader.at += 1;
  const parts: (string | number)[] = [];
  while (reader.at < row.length) {
    parts.push(readPart(reader));
  }
  return parts;
}

function checkedLength(bytes: RowKey): RowKey {
  // One byte less than a key may have, because the end of the range is one longer.
  if (bytes.length >= ROW_KEY_BYTES_MAX) {
    throw new RangeError(`a prefix of ${bytes.length} bytes with its table; keys have at most ${ROW_KEY_BYTES_MAX}`);
  }
  return bytes;
}

function keyBytes(key: StateKey): string {
  return typeof key === 'object' ? LIST + partsBytes(key) : partBytes(key);
}

function prefixBytes(prefix: string | readonly (string | number)[]): string {
  return typeof prefix === 'string' ? STRING + stringBytes(prefix) : LIST + partsBytes(prefix);
}

function partsBytes(parts: readonly (string | number)[]): string {
  if (!Array.isArray(parts)) {
    throw notAKey(parts);
  }
  let bytes = '';
  for (const part of parts) {
    bytes += partBytes(part);
  }
  return bytes;
}

function partBytes(part: string | number): string {
  if (typeof part === 'string') {
    return `${STRING}${stringBytes(part)}${END}`;
  }
  if (typeof part === 'number') {
    return NUMBER + numberBytes(part);
  }
  throw notAKey(part);
}

function notAKey(value: unknown): TypeError {
  return new TypeError(`${String(value)} is no key: use a string, a number, or a list of them`);
}

/** An IEEE double with the sign bit turned round, negative ones with all others too: then bytes compare as numbers. */
function numberBytes(value: number): string {
  if (!Number.isFinite(value)) {
    throw new RangeError(`${value} is no key: use a finite number`);
  }
  // The two zeros are one key.
  scratch.setFloat64(0, value + 0);
  invert(value < 0);
  const high = scratch.getUint32(0);
  const low = scratch.getUint32(4);
  // biome-ignore format: a word a line
  return String.fromCharCode(
    high >>> 24, (high >>> 16) & 0xff, (high >>> 8) & 0xff, high & 0xff,
    low >>> 24, (low >>> 16) & 0xff, (low >>> 8) & 0xff, low & 0xff,
  );
}

function readNumber(bytes: string, start: number): number {
  for (let at = 0; at < NUMBER_BYTES; at += 1) {
    scratch.setUint8(at, bytes.charCodeAt(start + at));
  }
  invert(scratch.getUint8(0) < 0x80);
  return scratch.getFloat64(0);
}

function invert(isNegative: boolean): void {
  scratch.setUint32(0, scratch.getUint32(0) ^ (isNegative ? 0xffff_ffff : 0x8000_0000));
  scratch.setUint32(4, scratch.getUint32(4) ^ (isNegative ? 0xffff_ffff : 0));
}

function stringBytes(text: string): string {
  if (isPlain(text)) {
    return text;
  }
  if (!text.isWellFormed()) {
    throw new RangeError(`${JSON.stringify(text)} holds half of a surrogate pair`);
  }
  return Buffer.from(text).toString('latin1').replaceAll(END, ESCAPED);
}

function readPart(reader: { readonly bytes: string; at: number }): string | number {
  const { bytes } = reader;
  const start = reader.at + 1;
  if (bytes[reader.at] === NUMBER) {
    reader.at = start + NUMBER_BYTES;
    return readNumber(bytes, start);
  }
  let end = bytes.indexOf(END, start);
  while (bytes[end + 1] === BEYOND) {
    end = bytes.indexOf(END, end + 2);
  }
  reader.at = end + 1;
  const text = bytes.slice(start, end);
  return isPlain(text) ? text : Buffer.from(text.replaceAll(ESCAPED, END), 'latin1').toString();
}

/** ASCII without the end mark is its own encoding. */
function isPlain(text: string): boolean {
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i);
    if (code === 0 || code > 0x7f) {
      return false;
    }
  }
  return true;
}
