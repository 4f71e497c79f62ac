/**
 * The encoding of a log entry as a *record*, which is the same on disk and on the wire:
 *
 * ```text
 *    0  CRC-32 of all that follows : u32
 *    4  format version : u8 | kind : u8 | number of indexes - 1 : u16
 *    8  payload bytes : u32
 *   12  term : u64 | first index : u64 | timeMs : u64
 *   36  payload
 * ```
 */

import { ByteSlabs, SHARED_BYTES_MAX } from '../base/byte-slabs.ts';
import { CRC_BYTES, crcIn } from '../base/crc.ts';
import {
  blankEntry,
  type Entry,
  type EntryKind,
  MAX_ENTRY_COUNT,
  membershipEntry,
  normalEntry,
} from '../core/entry.ts';
import { logId } from '../core/ids.ts';
import { corruptionErrorIn, type MakeError, putCounter, putU32, u32At } from './bytes.ts';
import { hex } from './checksummed-bytes.ts';
import { decodeMembership, encodeMembership } from './membership-bytes.ts';

export const RECORD_HEADER_BYTES = 36;

/** The maximum size of a record. A longer record is never written, and is rejected before its payload is read. */
export const MAX_RECORD_BYTES: number = 256 * 1024 * 1024;

export const RECORD_FORMAT_VERSION = 1;

/** The stored number of each entry kind. A number is never reused. */
const KIND_NUMBERS: Readonly<Record<EntryKind, number>> = { normal: 1, membership: 2, blank: 3 };

const VERSION_AT = 4;
const TWO_TO_32 = 0x1_0000_0000;
const HIGH_MAX = 0x1f_ffff;

const corruption = corruptionErrorIn('log record');

const slabs = new ByteSlabs();

/**
 * The property under which an entry caches its record. A `WeakMap` would keep the bytes alive for one more garbage
 * collection.
 */
const RECORD: unique symbol = Symbol('record');

/** Marks a payload that is preceded by space for a record header. */
const HAS_HEADER_SPACE: unique symbol = Symbol('hasHeaderSpace');

type CachingEntry = Entry & { readonly [RECORD]?: Uint8Array };
type Payload = Uint8Array & { readonly [HAS_HEADER_SPACE]?: true };

/** Allocates an uninitialized payload that `recordOf` can turn into a record without copying it. */
export function allocatePayload(size: number): Uint8Array {
  const record = allocate(RECORD_HEADER_BYTES + size);
  // Version 0 means that no entry uses the header yet.
  record[VERSION_AT] = 0;
  const payload = record.subarray(RECORD_HEADER_BYTES);
  Reflect.defineProperty(payload, HAS_HEADER_SPACE, { value: true });
  return payload;
}

/**
 * Returns the record of an entry. The record must not be modified, because the log and all peers share it. An entry is
 * encoded at most once, and not at all if it comes from `decodeEntries`.
 */
export function recordOf(entry: CachingEntry): Uint8Array {
  const cached = entry[RECORD];
  if (cached !== undefined) {
    return cached;
  }
  const record = encodeInPlace(entry) ?? encodeRecord(entry);
  return remember(entry, record);
}

/** Encodes one entry. The caller owns the result. */
export function encodeRecord(entry: Entry): Uint8Array {
  const payload = payloadOf(entry);
  const bytes = allocate(RECORD_HEADER_BYTES + payload.byteLength);
  putRecord(bytes, 0, entry, payload);
  return bytes;
}

/**
 * Decodes the record at `offset`. The entry's payload is a view of `bytes`. While the payload is in use, `bytes` stays
 * in memory and must not be modified.
 * @throws CorruptionError if the record is truncated or corrupt
 */
export function decodeRecord(bytes: Uint8Array, offset: number): { entry: Entry; nextOffset: number } {
  const problem: MakeError = (what, cause) => corruption(`at byte ${offset}: ${what}`, cause);
  const record = recordAt(bytes, offset, problem);
  return { entry: entryOf(record, problem), nextOffset: offset + record.length };
}

/**
 * Decodes `count` records, which must fill `bytes` exactly. Payloads are views of `bytes`, as in `decodeRecord`.
 * @throws CorruptionError, or the error from `makeError`, if the records are truncated or corrupt
 */
export function decodeEntries(bytes: Uint8Array, count: number, makeError: MakeError = corruption): readonly Entry[] {
  return decodeEach(bytes, count, makeError, entryOf);
}

/** Like `decodeEntries`, but copies each record, so that no entry refers to `bytes`. */
export function decodeEntryCopies(
  bytes: Uint8Array,
  count: number,
  makeError: MakeError = corruption,
): readonly Entry[] {
  return decodeEach(bytes, count, makeError, (record, problem) => entryOf(record.slice(), problem));
}

function decodeEach(bytes: Uint8Array, count: number, makeError: MakeError, decode: typeof entryOf): readonly Entry[] {
  if (count * RECORD_HEADER_BYTES > bytes.byteLength) {
    throw makeError(`${count} records do not fit in ${bytes.byteLength} bytes`);
  }
  const entries: Entry[] = [];
  let offset = 0;
  const problem: MakeError = (what, cause) => makeError(`at byte ${offset}: ${what}`, cause);
  while (entries.length < count) {
    const record = recordAt(bytes, offset, problem);
    entries.push(decode(record, problem));
    offset += record.length;
  }
  if (offset !== bytes.byteLength) {
    throw makeError(`${bytes.byteLength - offset} unexpected bytes after the last of ${count} records`);
  }
  return entries;
}

/** Returns the `count` of the entry whose record starts at `offset`, without verifying the record. */
export function entryCountAt(bytes: Uint8Array, offset: number): number {
  const countMinusOne = u32At(bytes, offset + 4) >>> 16;
  return countMinusOne + 1;
}

/**
 * Writes the record's header directly before the payload. Returns `null` if there is no space for it, or if the payload
 * has already been appended in another entry, whose header occupies that space.
 */
function encodeInPlace(entry: Entry): Uint8Array | null {
  const payload: Payload = payloadOf(entry);
  if (payload[HAS_HEADER_SPACE] !== true) {
    return null;
  }
  const { buffer, byteOffset, byteLength } = payload;
  const record = new Uint8Array(buffer, byteOffset - RECORD_HEADER_BYTES, RECORD_HEADER_BYTES + byteLength);
  if (record[VERSION_AT] !== 0) {
    return null;
  }
  putHeader(record, 0, entry, byteLength);
  return record;
}

function remember(entry: Entry, record: Uint8Array): Uint8Array {
  Reflect.defineProperty(entry, RECORD, { value: record });
  return record;
}

/**
 * Allocates uninitialized memory for one record. A record stays in the log cache, or in a log in memory, so it shares
 * memory only with the records that were created around the same time, and are released around the same time.
 */
function allocate(size: number): Uint8Array {
  if (size <= SHARED_BYTES_MAX) {
    return slabs.take(size);
  }
  const { buffer, byteOffset } = Buffer.allocUnsafeSlow(size);
  return new Uint8Array(buffer, byteOffset, size);
}

function payloadOf(entry: Entry): Uint8Array {
  const { kind, count, membership } = entry;
  const hasMembership = membership !== null;
  const needsMembership = kind === 'membership';
  if (hasMembership !== needsMembership) {
    throw new RangeError(`a ${kind} entry ${membership === null ? 'must' : 'must not'} have a membership`);
  }
  if (kind !== 'normal' && entry.payload.byteLength > 0) {
    throw new RangeError(`a ${kind} entry must not have a payload`);
  }
  const countMax = kind === 'normal' ? MAX_ENTRY_COUNT : 1;
  if (!Number.isInteger(count) || count < 1 || count > countMax) {
    throw new RangeError(`a ${kind} entry cannot occupy ${count} indexes`);
  }
  const payload = membership === null ? entry.payload : encodeMembership(membership);
  if (payload.byteLength > MAX_RECORD_BYTES - RECORD_HEADER_BYTES) {
    throw new RangeError(`a payload of ${payload.byteLength} bytes exceeds the record limit of ${MAX_RECORD_BYTES}`);
  }
  return payload;
}

/** Writes one record at `at`, and returns the offset of the next record. */
function putRecord(bytes: Uint8Array, at: number, entry: Entry, payload: Uint8Array): number {
  bytes.set(payload, at + RECORD_HEADER_BYTES);
  return putHeader(bytes, at, entry, payload.byteLength);
}

/** Writes the header of a record whose payload is in place, and returns the offset of the next record. */
function putHeader(bytes: Uint8Array, at: number, entry: Entry, payloadBytes: number): number {
  const { term, index } = entry.logId;
  if (index === 0) {
    throw new RangeError('the first entry of a log has index 1, not 0');
  }
  bytes[at + VERSION_AT] = RECORD_FORMAT_VERSION;
  bytes[at + 5] = KIND_NUMBERS[entry.kind];
  bytes[at + 6] = (entry.count - 1) & 0xff;
  bytes[at + 7] = (entry.count - 1) >>> 8;
  putU32(bytes, at + 8, payloadBytes);
  putCounter(bytes, at + 12, term);
  putCounter(bytes, at + 20, index);
  putCounter(bytes, at + 28, entry.timeMs);
  const end = at + RECORD_HEADER_BYTES + payloadBytes;
  putU32(bytes, at, crcIn(bytes, at + CRC_BYTES, end));
  return end;
}

/** Returns a view of the record at `offset`, after checking its version and that it is complete. */
function recordAt(bytes: Uint8Array, offset: number, problem: MakeError): Uint8Array {
  const left = bytes.byteLength - offset;
  if (left < RECORD_HEADER_BYTES) {
    throw problem(`truncated header: ${RECORD_HEADER_BYTES} bytes needed, but only ${left} remain`);
  }
  const version = bytes[offset + VERSION_AT];
  if (version !== RECORD_FORMAT_VERSION) {
    throw problem(`format version ${version}, but this release reads only version ${RECORD_FORMAT_VERSION}`);
  }
  const size = RECORD_HEADER_BYTES + u32At(bytes, offset + 8);
  if (size > MAX_RECORD_BYTES) {
    throw problem(`record of ${size} bytes exceeds the limit of ${MAX_RECORD_BYTES} bytes`);
  }
  if (size > left) {
    throw problem(`truncated record: ${size} bytes needed, but only ${left} remain`);
  }
  return new Uint8Array(bytes.buffer, bytes.byteOffset + offset, size);
}

/** Verifies and decodes a complete record. */
function entryOf(record: Uint8Array, problem: MakeError): Entry {
  const expectedCrc = u32At(record, 0);
  const crc = crcIn(record, CRC_BYTES, record.length);
  if (crc !== expectedCrc) {
    throw problem(`checksum mismatch: computed ${hex(crc)}, expected ${hex(expectedCrc)}`);
  }
  const entry = parseRecord(record, problem);
  remember(entry, record);
  return entry;
}

function parseRecord(record: Uint8Array, problem: MakeError): Entry {
  const kind = record[5];
  const count = entryCountAt(record, 0);
  const id = logId(counterAt(record, 12, problem), counterAt(record, 20, problem));
  const timeMs = counterAt(record, 28, problem);
  const payload = record.subarray(RECORD_HEADER_BYTES);
  // The last index is `id.index + count - 1`, but that sum could be rounded.
  const isLastIndexSafe = count - 1 <= Number.MAX_SAFE_INTEGER - id.index;
  if (id.index > 0 && isLastIndexSafe) {
    if (kind === KIND_NUMBERS.normal) {
      return normalEntry(id, timeMs, payload, count);
    }
    if (kind === KIND_NUMBERS.blank && count === 1 && payload.length === 0) {
      return blankEntry(id, timeMs);
    }
    if (kind === KIND_NUMBERS.membership && count === 1) {
      return membershipEntry(id, timeMs, decodeMembership(payload, problem));
    }
  }
  throw problem(`invalid header: kind ${kind}, count ${count}, index ${id.index}, ${payload.length} payload bytes`);
}

function counterAt(record: Uint8Array, at: number, problem: MakeError): number {
  const high = u32At(record, at + 4);
  if (high > HIGH_MAX) {
    throw problem('an integer exceeds 2^53 - 1');
  }
  // Skip the addition if the high half is 0. V8 would treat a sum, and everything derived from it, as a double.
  return high === 0 ? u32At(record, at) : high * TWO_TO_32 + u32At(record, at);
}
