/**
 * An order-preserving encoding of keys. The order is the same on every node and in every release:
 *
 * ```text
 *   row key = 0x02 | table name : string | key
 *   key     = 0x03 | number                       64 bits, big-endian, see buildNumber
 *           | 0x04 | string
 *           | 0x05 | key*                         the parts of a list
 *   string  = UTF-8, with 0x00 escaped as 0x00 0xff | 0x00
 * ```
 *
 * In the keys of declared tables, an unpaired surrogate has the three bytes of its code point, as in WTF-8.
 *
 * Numbers sort first, then strings, then lists. Numbers sort by value, strings by code point, and lists by the first
 * part that differs; a list sorts before any longer list that starts with it. In a key, the byte after a prefix is
 * never 0xff, so all keys with a given prefix are in `[prefix, prefix + 0xff)`.
 *
 * Encoded keys are held as Latin-1 strings, one character per byte, so they can be compared and used as `Map` keys.
 */

/** The key of a row: a string, a finite number, or a list of these. Lists are compared part by part. */
export type StateKey = string | number | readonly (string | number)[];

/** An encoded key including its table, with one character per byte. */
export type RowKey = string;

/** Rows in `[from, to)`. */
export interface RowRange {
  readonly from: RowKey;
  readonly to: RowKey;
  /** True to iterate in descending order. */
  readonly isReverse: boolean;
  /** True to exclude `from`. Not supported in reverse. Default `false`. */
  readonly isAfterFrom?: boolean;
}

/** Selects rows of a table by key. An empty object selects all rows. */
export interface KeyRange<Key extends StateKey> {
  /** The lower bound, inclusive. */
  readonly from?: Key;
  /** The upper bound, exclusive. */
  readonly to?: Key;
  /**
   * Selects strings that start with this string, or lists that start with these parts. Cannot be combined with `from`
   * or `to`.
   */
  readonly prefix?: string | readonly (string | number)[];
  /** True to iterate in descending order. Default `false`. */
  readonly reverse?: boolean;
}

/** The longest encoded key, including the table name, that LMDB accepts on every platform. */
export const ROW_KEY_BYTES_MAX = 1978;

const ROW = '\x02';
const NUMBER = '\x03';
const STRING = '\x04';
const LIST = '\x05';
const END = '\x00';
const ESCAPED = '\x00\xff';
/** Sorts after every byte that can follow a part of a key. */
export const BEYOND = '\xff';

/** All rows of all tables. */
export const ALL_ROWS: RowRange = Object.freeze({ from: ROW, to: NUMBER, isReverse: false });

/**
 * The key prefix of the library's named records, such as client sessions. They are in the table with the empty name,
 * which applications cannot use.
 */
export const RECORDS: RowKey = `${ROW}${END}${LIST}${STRING}records${END}`;
export const RECORDS_RANGE: RowRange = Object.freeze({ from: RECORDS, to: `${RECORDS}${BEYOND}`, isReverse: false });

/** The prefix of the table of idempotency keys, which only their sweep scans. */
export const KEYS_PREFIX: RowKey = `${ROW}zlayer/keys${END}`;

/** All rows but those of the table with the empty name. */
export const NAMED_TABLES: RowRange = Object.freeze({ from: `${ROW}${ESCAPED}`, to: NUMBER, isReverse: false });

const NUMBER_BYTES = 8;
const scratch = new DataView(new ArrayBuffer(NUMBER_BYTES));

/** The methods behind `toString` and `write` of `Buffer`, whose own checks take as long as they do. */
const { latin1Slice, latin1Write }: Latin1Methods = Buffer.prototype;

interface Latin1Methods {
  readonly latin1Slice: (this: Uint8Array, start: number, end: number) => string;
  readonly latin1Write: (this: Uint8Array, text: string, start: number, length: number) => number;
}

/** Keys below this length are written byte by byte, which is faster than a call into native code. */
const LONG_KEY_BYTES = 32;

/** Writes the bytes of a key at `start`, and returns the offset after them. */
export function putKey(key: RowKey, target: Buffer, start: number): number {
  if (key.length >= LONG_KEY_BYTES || start + key.length > target.length) {
    return start + latin1Write.call(target, key, start, Math.min(key.length, target.length - start));
  }
  for (let at = 0; at < key.length; at += 1) {
    target[start + at] = key.charCodeAt(at);
  }
  return start + key.length;
}

/** Returns the key whose bytes are in `[start, end)`. */
export function keyIn(source: Uint8Array, start: number, end: number): RowKey {
  return latin1Slice.call(source, start, end);
}

/** The common prefix of all keys of a table. */
export function tablePrefix(table: string): RowKey {
  if (table === '') {
    throw new TypeError('a table name must not be empty');
  }
  return `${ROW}${wellFormed(stringBytes(table), table)}${END}`;
}

export function rowKey(prefix: RowKey, key: StateKey): RowKey {
  const bytes = wellFormed(keyBytes(key, prefix), key);
  if (bytes.length > ROW_KEY_BYTES_MAX) {
    throw new RangeError(`key has ${bytes.length} bytes including its table name; the limit is ${ROW_KEY_BYTES_MAX}`);
  }
  return bytes;
}

/** @throws TypeError if `prefix` is combined with `from` or `to` */
export function rowRange<Key extends StateKey>(prefix: RowKey, range: KeyRange<Key>): RowRange {
  const isReverse = range.reverse === true;
  if (range.prefix !== undefined) {
    if (range.from !== undefined || range.to !== undefined) {
      throw new TypeError("pass 'prefix', or 'from' and 'to'");
    }
    const bytes = checkedLength(prefix + wellFormed(prefixBytes(range.prefix), range.prefix));
    return { from: bytes, to: bytes + BEYOND, isReverse };
  }
  const from = range.from === undefined ? prefix : rowKey(prefix, range.from);
  const to = range.to === undefined ? checkedLength(prefix) + BEYOND : rowKey(prefix, range.to);
  return { from, to, isReverse };
}

/** Decodes a key that `rowKey` encoded with the same table prefix. */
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

/** Decodes a key of any table. The table is `null` for a record of the library. */
export function splitRowKey(row: RowKey): { readonly table: string | null; readonly key: StateKey } {
  if (row.startsWith(RECORDS)) {
    return { table: null, key: row.slice(RECORDS.length) };
  }
  // `readPart` can decode the table name, which is encoded like a string key except for its first byte.
  const reader = { bytes: row, at: 0 };
  const table = String(readPart(reader));
  return { table, key: keyOf(row.slice(0, reader.at), row) };
}

function checkedLength(bytes: RowKey): RowKey {
  // The limit is one byte less than for a key, because the upper bound of the range is one byte longer.
  if (bytes.length >= ROW_KEY_BYTES_MAX) {
    throw new RangeError(
      `prefix has ${bytes.length} bytes including its table name; the limit is ${ROW_KEY_BYTES_MAX - 1}`,
    );
  }
  return bytes;
}

/**
 * Encodes a key after `prefix`, without a limit on its length. The result is one piece of memory, which V8 hashes,
 * compares and reads several times as fast as the result of `+`.
 */
export function keyBytes(key: StateKey, prefix: RowKey = ''): string {
  const end = buildKey(key, putKey(prefix, roomFor(0, prefix.length), 0));
  const bytes = keyIn(built, 0, end);
  built = ROOM;
  return bytes;
}

/** Returns `keyBytes(key, prefix) === row` for a row that has this prefix, without creating a string. */
export function isKeyOf(row: RowKey, key: StateKey, prefix: RowKey): boolean {
  const end = buildKey(key, 0);
  let isEqual = prefix.length + end === row.length;
  for (let at = 0; isEqual && at < end; at += 1) {
    isEqual = built[at] === row.charCodeAt(prefix.length + at);
  }
  built = ROOM;
  return isEqual;
}

const ROOM = Buffer.alloc(2 * ROW_KEY_BYTES_MAX);

/** The key that is being encoded. It is larger than `ROOM` only for a key that is too long to be stored. */
let built = ROOM;

/** Returns `built`, with room for `count` bytes after its first `start`. */
function roomFor(start: number, count: number): Buffer {
  if (start + count > built.length) {
    built = Buffer.concat([built], 2 * (start + count));
  }
  return built;
}

/** Like the functions below, it writes into `built` from `start` on, and returns the offset after the last byte. */
function buildKey(key: StateKey, start: number): number {
  if (typeof key !== 'object') {
    return buildPart(key, start);
  }
  if (!Array.isArray(key)) {
    throw notAKey(key);
  }
  roomFor(start, 1)[start] = LIST.charCodeAt(0);
  let at = start + 1;
  for (const part of key) {
    at = buildPart(part, at);
  }
  return at;
}

function buildPart(part: string | number, start: number): number {
  if (typeof part === 'string') {
    return buildString(part, start);
  }
  if (typeof part === 'number') {
    return buildNumber(part, start);
  }
  throw notAKey(part);
}

function buildString(text: string, start: number): number {
  const bytes = stringBytes(text);
  const target = roomFor(start, bytes.length + 2);
  target[start] = STRING.charCodeAt(0);
  const end = putKey(bytes, target, start + 1);
  target[end] = END.charCodeAt(0);
  return end + 1;
}

function prefixBytes(prefix: string | readonly (string | number)[]): string {
  if (typeof prefix !== 'string' && typeof prefix !== 'object') {
    throw notAKey(prefix);
  }
  return typeof prefix === 'string' ? STRING + stringBytes(prefix) : keyBytes(prefix);
}

function notAKey(value: unknown): TypeError {
  return new TypeError(`${String(value)} is not a valid key: use a string, a number, or a list of them`);
}

/**
 * Encodes an IEEE 754 double so that byte order is numeric order: flips the sign bit, or all bits if it is negative.
 */
function buildNumber(value: number, start: number): number {
  if (!Number.isFinite(value)) {
    throw new RangeError(`${value} is not a valid key: use a finite number`);
  }
  // Adding 0 turns -0 into 0, so that both are the same key.
  scratch.setFloat64(0, value + 0);
  invert(value < 0);
  const target = roomFor(start, 1 + NUMBER_BYTES);
  target[start] = NUMBER.charCodeAt(0);
  for (let at = 0; at < NUMBER_BYTES; at += 1) {
    target[start + 1 + at] = scratch.getUint8(at);
  }
  return start + 1 + NUMBER_BYTES;
}

function readNumber(bytes: string, start: number): number {
  for (let at = 0; at < NUMBER_BYTES; at += 1) {
    scratch.setUint8(at, bytes.charCodeAt(start + at));
  }
  const isNegative = scratch.getUint8(0) < 0x80;
  invert(isNegative);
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
  const bytes = text.isWellFormed() ? utf8Of(text) : text.replace(NOT_ASCII, utf8Of);
  return bytes.replaceAll(END, ESCAPED);
}

/** Matches an unpaired surrogate, or else a run of other characters that take several bytes. */
const NOT_ASCII = /(\p{Surrogate})|[^\p{ASCII}\p{Surrogate}]+/gu;

/** Matches the bytes of an unpaired surrogate, or else those of a run of other characters that take several bytes. */
const NOT_ASCII_BYTES = /(\xed[\xa0-\xbf].)|(?:[\x80-\xec\xee-\xff]|\xed(?![\xa0-\xbf]))+/gs;

function utf8Of(text: string, surrogate?: string): string {
  if (surrogate === undefined) {
    return Buffer.from(text).toString('latin1');
  }
  const code = surrogate.charCodeAt(0);
  return String.fromCharCode(0xed, 0x80 | ((code >> 6) & 0x3f), 0x80 | (code & 0x3f));
}

function textOf(bytes: string, surrogate?: string): string {
  if (surrogate === undefined) {
    return Buffer.from(bytes, 'latin1').toString();
  }
  return String.fromCharCode(0xd000 | ((bytes.charCodeAt(1) & 0x3f) << 6) | (bytes.charCodeAt(2) & 0x3f));
}

/** Returns `bytes`, which encode `key`. @throws RangeError if the key has an unpaired surrogate */
function wellFormed(bytes: string, key: StateKey): string {
  const text = bytes.includes('\xed') && [key].flat().find((part) => typeof part === 'string' && !part.isWellFormed());
  if (text) {
    throw new RangeError(`${JSON.stringify(text)} contains an unpaired surrogate`);
  }
  return bytes;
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
  if (isPlain(text)) {
    return text;
  }
  const unescaped = text.replaceAll(ESCAPED, END);
  return unescaped.includes('\xed') ? unescaped.replace(NOT_ASCII_BYTES, textOf) : textOf(unescaped);
}

/** True for ASCII without NUL, which needs no encoding. */
function isPlain(text: string): boolean {
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i);
    if (code === 0 || code > 0x7f) {
      return false;
    }
  }
  return true;
}
