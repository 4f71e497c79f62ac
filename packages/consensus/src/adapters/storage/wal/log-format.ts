/**
 * The on-disk format of the write-ahead log. The log is a series of numbered files, called segments. A segment is a
 * header followed by batches, and a batch is a header followed by frames. A frame, which is unrelated to the frames on
 * the network, is either an entry record or a `LogChange`, such as a new hard state or a truncation.
 */

import { CRC_BYTES, crcIn, crcOf, crcOfChecksums } from '../../../base/crc.ts';
import type { StoreIdentity } from '../../../base/ports/log-store.ts';
import { storeName } from '../../../base/storage/store-identity.ts';
import {
  ByteReader,
  ByteWriter,
  corruptionErrorIn,
  type MakeError,
  putCounter,
  putU32,
  u32At,
} from '../../../codec/bytes.ts';
import { hex } from '../../../codec/checksummed-bytes.ts';
import { rejectNewerFormat } from '../../../codec/format-version.ts';
import { entryCountAt, MAX_RECORD_BYTES, RECORD_FORMAT_VERSION, RECORD_HEADER_BYTES } from '../../../codec/record.ts';
import { readHardState, readStoreIdentity, writeHardState, writeStoreIdentity } from '../../../codec/store-bytes.ts';
import { type LogId, logId } from '../../../core/ids.ts';
import { type EntryExtent, type EntryPosition, LogBounds, type LogChange } from './log-image.ts';

/** The format version of batches, end markers and change frames. Entry records have their own version. */
export const FRAME_VERSION = 1;

const DIGITS = 10;
const SUFFIX = '.log';

/** The name of a zero-filled file that was preallocated for a future segment. */
export const PREALLOCATED_NAME = 'spare';

/** The temporary name of a new segment until its first batch is durable. */
export const NEXT_NAME = 'next';

export function segmentName(number: number): string {
  return `${String(number).padStart(DIGITS, '0')}${SUFFIX}`;
}

/** Returns the segment numbers in a directory listing, in ascending order. */
export function segmentNumbers(names: readonly string[]): readonly number[] {
  return names
    .filter((name) => /^\d{10,}\.log$/.test(name))
    .map((name) => Number(name.slice(0, -SUFFIX.length)))
    .sort((a, b) => a - b);
}

/**
 * The segment header, which is the first 64 bytes of a segment:
 *
 * ```text
 *    0  magic: 89 5A 4C 4C 4F 47 53 0A ("ZLLOGS" between a non-ASCII byte and a line feed)
 *    8  CRC-32 of bytes 12 to 35 : u32
 *   12  format version : u8 | 0 : u24
 *   16  segment number : u64
 *   24  CRC-32 of the store name : u32
 *   28  number of the first batch : u64
 *   36  CRC-32 of bytes 40 to 47 : u32
 *   40  number of the next segment : u64
 *   48  0
 * ```
 *
 * Bytes 36 to 47 are the successor field, which is zero until the next segment exists. The first 13 bytes of the header
 * have this layout and meaning in every format version.
 */
export const SEGMENT_HEADER_BYTES = 64;

const SEGMENT_FORMAT_VERSION = 1;
const MAGIC: Uint8Array = new Uint8Array([0x89, 0x5a, 0x4c, 0x4c, 0x4f, 0x47, 0x53, 0x0a]);
const CHECKED_FROM = 12;
const CHECKED_TO = 36;

/** The offset of the successor field. */
export const SUCCESSOR_AT: number = CHECKED_TO;
const SUCCESSOR_BYTES = 12;

interface SegmentHeader {
  readonly number: number;
  /** The CRC-32 of the log store's name. It reveals segment files that belong to another store. */
  readonly storeCrc: number;
  readonly firstBatch: number;
}

export interface ParsedSegmentHeader extends SegmentHeader {
  /**
   * The header's checksum, which is also the initial value (seed) of the batch checksums in this segment. If the file
   * contains batches left over from another segment, their checksums therefore do not match.
   */
  readonly crc: number;
  /** The number of the next segment, or `null` if this is the last segment. */
  readonly successor: number | null;
}

export function storeCrcOf(identity: StoreIdentity): number {
  return crcOf([Buffer.from(storeName(identity))]);
}

/** Writes the header to the start of `target`, which must be zero-filled, and returns its checksum. */
export function putSegmentHeader(target: Uint8Array, { number, storeCrc, firstBatch }: SegmentHeader): number {
  target.set(MAGIC);
  target[CHECKED_FROM] = SEGMENT_FORMAT_VERSION;
  putCounter(target, 16, number);
  putU32(target, 24, storeCrc);
  putCounter(target, 28, firstBatch);
  const crc = crcOf([target.subarray(CHECKED_FROM, CHECKED_TO)]);
  putU32(target, MAGIC.byteLength, crc);
  return crc;
}

/** Returns the checksum of the header that `putSegmentHeader` has written to the start of `bytes`. */
export function segmentHeaderCrc(bytes: Uint8Array): number {
  return u32At(bytes, MAGIC.byteLength);
}

/** Encodes the successor field, to be written at `SUCCESSOR_AT`. */
export function encodeSuccessor(number: number): Uint8Array {
  const bytes = new Uint8Array(SUCCESSOR_BYTES);
  putCounter(bytes, 4, number);
  putU32(bytes, 0, crcOf([bytes.subarray(4)]));
  return bytes;
}

/** @throws the error from `makeError` if the header is truncated or corrupt; StorageError if its format is newer */
export function readSegmentHeader(bytes: Uint8Array, makeError: MakeError): ParsedSegmentHeader {
  const reader = new ByteReader(bytes, makeError);
  const magic = reader.raw(MAGIC.byteLength);
  if (Buffer.compare(magic, MAGIC) !== 0) {
    throw makeError('not a log segment (wrong magic number)');
  }
  const expectedCrc = reader.u32();
  const version = reader.u8();
  const crc = crcOf([bytes.subarray(CHECKED_FROM, CHECKED_TO)]);
  if (crc === expectedCrc) {
    rejectNewerFormat('a segment of the log', version, SEGMENT_FORMAT_VERSION);
  }
  if (version !== SEGMENT_FORMAT_VERSION) {
    throw makeError(`format version ${version}, but this release reads only version ${SEGMENT_FORMAT_VERSION}`);
  }
  if (crc !== expectedCrc) {
    throw makeError(`header checksum is ${hex(crc)} instead of ${hex(expectedCrc)}`);
  }
  reader.raw(3);
  const number = reader.counter();
  const storeCrc = reader.u32();
  const firstBatch = reader.counter();
  return { number, storeCrc, firstBatch, crc, successor: readSuccessor(reader, number, makeError) };
}

function readSuccessor(reader: ByteReader, number: number, makeError: MakeError): number | null {
  const bytes = reader.raw(SUCCESSOR_BYTES);
  const writtenBytes = bytes.findLastIndex((byte) => byte !== 0) + 1;
  if (writtenBytes === 0) {
    return null;
  }
  const next = Math.min(number + 1, Number.MAX_SAFE_INTEGER);
  // A crash may have left only the first bytes of the successor field. The next segment exists in that case too,
  // because the field is written only after that segment is durable.
  const written = bytes.subarray(0, writtenBytes);
  const expected = encodeSuccessor(next).subarray(0, writtenBytes);
  if (Buffer.compare(written, expected) === 0) {
    return next;
  }
  const successor = new ByteReader(bytes, makeError);
  const expectedCrc = successor.u32();
  const crc = crcOf([bytes.subarray(4)]);
  if (crc !== expectedCrc) {
    throw makeError(`successor checksum is ${hex(crc)} instead of ${hex(expectedCrc)}`);
  }
  return successor.counter();
}

/**
 * A batch is one atomic write: a header followed by frames. The checksums in its header and end marker are seeded with
 * the segment header's checksum, which the functions below take as `crc`. Each frame also has a checksum of its own,
 * which does not depend on the segment.
 *
 * ```text
 *    0  CRC-32 of bytes 4 to 23 and of the checksum of each frame : u32
 *    4  format version : u8 | kind = 16 : u8 | 5A 4C
 *    8  total length of the frames : u32
 *   12  batch number : u64
 *   20  CRC-32 of bytes 4 to 19 : u32
 *   24  frames: entry records and changes
 * ```
 *
 * The same write appends an end marker, which the next batch header overwrites. A log that ends in anything else,
 * including zeros, has lost its last write.
 *
 * ```text
 *    0  CRC-32 of the batch number (as a u64) and of bytes 4 to 23 : u32
 *    4  format version : u8 | kind = 24 : u8 | 5A 4C
 *    8  the maximum of the log's last LogId before the batch and all LogIds that the batch adds : u64 | u64
 * ```
 */
export const BATCH_HEADER_BYTES = 24;
export const BATCH_KIND = 16;

/** The pattern that `findBatch` searches for: version, kind, and two bytes that make accidental matches rare. */
const MARK: Uint8Array = new Uint8Array([FRAME_VERSION, BATCH_KIND, 0x5a, 0x4c]);
const END_MARK: Uint8Array = new Uint8Array([FRAME_VERSION, 24, 0x5a, 0x4c]);
const MARK_AT = 4;
/** The offset of the checksum that covers only the batch header, without the frames. */
const HEAD_CRC_AT = 20;
const TWO_TO_32 = 0x1_0000_0000;

/** Batches up to this size are assembled in a reused buffer. Larger batches get their own allocation. */
const REUSED_BYTES_MAX: number = 4 * 1024 * 1024;

/** The maximum size of a batch. It is limited because offsets within a segment must fit in a u32. */
const BATCH_BYTES_MAX: number = 2 ** 31;

export interface ParsedBatch {
  readonly number: number;
  /** The offset of the first frame. */
  readonly start: number;
  /** The offset of the next batch. */
  readonly end: number;
  /** True if the batch is complete, and its checksum and the checksums of its frames match. */
  readonly isIntact: boolean;
}

/** The size of a batch of these frames, including its header and end marker. */
export function batchBytes(frames: readonly Uint8Array[]): number {
  return frames.reduce((sum, { byteLength }) => sum + byteLength, 2 * BATCH_HEADER_BYTES);
}

/** A reusable buffer for assembling batches. */
export class BatchBuffer {
  #buffer: Uint8Array = new Uint8Array(64 * 1024);

  /**
   * Returns `prefixBytes` of space for a segment header, followed by the batch and its end marker. The result is valid
   * until the next call. `upTo` is the LogId for the end marker.
   * @param crc The segment header's checksum, or a function that writes the segment header into the zero-filled prefix
   * and returns the header's checksum.
   */
  assemble(
    frames: readonly Uint8Array[],
    { number, upTo }: { readonly number: number; readonly upTo: LogId },
    crc: number | ((prefix: Uint8Array) => number),
    prefixBytes = 0,
  ): Uint8Array {
    const bytes = this.#take(prefixBytes + batchBytes(frames));
    const seed = typeof crc === 'number' ? crc : crc(bytes.subarray(0, prefixBytes).fill(0));
    let end = prefixBytes + BATCH_HEADER_BYTES;
    for (const frame of frames) {
      bytes.set(frame, end);
      end += frame.byteLength;
    }
    const batch = bytes.subarray(prefixBytes, end);
    batch.set(MARK, MARK_AT);
    putU32(batch, 8, batch.byteLength - BATCH_HEADER_BYTES);
    putCounter(batch, 12, number);
    putU32(batch, HEAD_CRC_AT, crcIn(batch, MARK_AT, HEAD_CRC_AT, seed));
    const headerCrc = crcIn(batch, MARK_AT, BATCH_HEADER_BYTES, seed);
    putU32(batch, 0, crcOfChecksums(frames, headerCrc));
    putEndMarker(bytes.subarray(end), { number, upTo }, seed);
    return bytes;
  }

  #take(size: number): Uint8Array {
    if (size > BATCH_BYTES_MAX) {
      throw new RangeError(`log batch of ${size} bytes exceeds the limit of ${BATCH_BYTES_MAX} bytes`);
    }
    if (size > REUSED_BYTES_MAX) {
      return new Uint8Array(size);
    }
    if (size > this.#buffer.byteLength) {
      this.#buffer = new Uint8Array(Math.min(2 * size, REUSED_BYTES_MAX));
    }
    return this.#buffer.subarray(0, size);
  }
}

/** Writes the end marker of batch `number` to the start of `marker`. */
export function putEndMarker(marker: Uint8Array, { number, upTo }: { number: number; upTo: LogId }, crc: number): void {
  // The batch number is written only to compute the checksum. The LogId then overwrites it.
  putCounter(marker, 8, number);
  const seed = crcIn(marker, 8, 16, crc);
  marker.set(END_MARK, MARK_AT);
  putCounter(marker, 8, upTo.term);
  putCounter(marker, 16, upTo.index);
  putU32(marker, 0, crcIn(marker, MARK_AT, BATCH_HEADER_BYTES, seed));
}

/** Returns the LogId in the end marker of batch `number`, or `null` if that marker is not at `offset`. */
export function endMarkerAt(bytes: Uint8Array, offset: number, number: number, crc: number): LogId | null {
  const marker = bytes.subarray(offset, offset + BATCH_HEADER_BYTES);
  if (marker.byteLength < BATCH_HEADER_BYTES) {
    return null;
  }
  const numberBytes = new Uint8Array(8);
  putCounter(numberBytes, 0, number);
  const reader = new ByteReader(marker, corruptionErrorIn('end marker'));
  const expectedCrc = reader.u32();
  if (expectedCrc !== crcOf([numberBytes, marker.subarray(MARK_AT)], crc)) {
    return null;
  }
  const mark = reader.raw(END_MARK.byteLength);
  return Buffer.compare(mark, END_MARK) === 0 ? reader.logId() : null;
}

/**
 * Parses the batch at `offset`. Returns `null` if there is no valid batch header of this segment there.
 * @throws StorageError if the batch has a newer format. Returning `null` would let recovery discard the batch as a torn
 * write.
 */
export function batchAt(bytes: Uint8Array, offset: number, crc: number): ParsedBatch | null {
  const start = offset + BATCH_HEADER_BYTES;
  if (start > bytes.byteLength || bytes[offset + MARK_AT + 1] !== BATCH_KIND) {
    return null;
  }
  const head = new DataView(bytes.buffer, bytes.byteOffset + offset, BATCH_HEADER_BYTES);
  const checkedBytes = bytes.subarray(offset + MARK_AT, offset + HEAD_CRC_AT);
  const expectedCrc = head.getUint32(HEAD_CRC_AT, true);
  if (crcOf([checkedBytes], crc) !== expectedCrc) {
    return null;
  }
  rejectNewerFormat('a batch of the log', head.getUint8(MARK_AT), FRAME_VERSION);
  if (!MARK.every((byte, at) => bytes[offset + MARK_AT + at] === byte)) {
    return null;
  }
  const end = start + head.getUint32(8, true);
  const headerCrc = crcIn(bytes, offset + MARK_AT, start, crc);
  const isIntact = end <= bytes.byteLength && crcOfIntactFrames(bytes, start, end, headerCrc) === u32At(bytes, offset);
  const numberLow = head.getUint32(12, true);
  const numberHigh = head.getUint32(16, true);
  return { number: numberHigh * TWO_TO_32 + numberLow, start, end, isIntact };
}

/** Returns `crcOfChecksums` of the frames that fill `[start, end)`, or `null` if one of them is corrupt. */
function crcOfIntactFrames(bytes: Uint8Array, start: number, end: number, previous: number): number | null {
  let crc = previous;
  let at = start;
  while (at < end) {
    const kind = bytes[at + 5] ?? 0;
    const contentBytes = u32At(bytes, at + 8);
    const isEntry = kind < BATCH_KIND;
    const headerBytes = isEntry ? RECORD_HEADER_BYTES : FRAME_HEADER_BYTES;
    const next = at + headerBytes + contentBytes;
    if (next > end || crcIn(bytes, at + CRC_BYTES, next) !== u32At(bytes, at)) {
      return null;
    }
    crc = crcIn(bytes, at, at + CRC_BYTES, crc);
    at = next;
  }
  return crc;
}

/** Yields the intact, consecutively numbered batches from `offset` on. The first must have number `batchNumber`. */
export function* batchesFrom(
  bytes: Uint8Array,
  { offset, batchNumber }: { readonly offset: number; readonly batchNumber: number },
  crc: number,
): Generator<ParsedBatch, void> {
  let number = batchNumber;
  let batch = batchAt(bytes, offset, crc);
  while (batch?.isIntact === true && batch.number === number) {
    yield batch;
    number += 1;
    batch = batchAt(bytes, batch.end, crc);
  }
}

/**
 * Searches from `offset` for a valid batch header, skipping unreadable bytes. The batch must either be intact, or have
 * a number greater than `number`. Returns its offset, or `null` if there is none.
 */
export function findBatch(bytes: Buffer, offset: number, crc: number, number: number): number | null {
  let markAt = bytes.indexOf(MARK, offset + MARK_AT);
  while (markAt !== -1) {
    const at = markAt - MARK_AT;
    const batch = batchAt(bytes, at, crc);
    if (batch !== null && (batch.isIntact || batch.number > number)) {
      return at;
    }
    markAt = bytes.indexOf(MARK, markAt + 1);
  }
  return null;
}

/**
 * Change frames are the frames that are not entries. They start like an entry record, so that readers can skip them:
 *
 * ```text
 *    0  CRC-32 of the rest of the frame : u32
 *    4  format version : u8 | kind : u8 | 0 : u16
 *    8  content length : u32
 *   12  content
 * ```
 */

/** The `kind` byte of each change frame. A number must never be reused, or equal the kind of an entry record. */
const KIND_NUMBERS: Readonly<Record<LogChange['type'], number>> = {
  identity: 17,
  'hard-state': 18,
  committed: 19,
  purge: 20,
  truncate: 21,
  contents: 22,
  closed: 23,
};

export const FRAME_HEADER_BYTES = 12;
const LOG_ID_BYTES = 16;
const ENCODED_SEGMENT_BYTES_MIN = 12;
const ENCODED_POSITION_BYTES = 12;

export function encodeChange(change: LogChange): Uint8Array {
  const writer = new ByteWriter(64);
  writer.u32(0);
  writer.u8(FRAME_VERSION);
  writer.u8(KIND_NUMBERS[change.type]);
  writer.u16(0);
  writer.u32(0);
  writeContent(writer, change);
  const bytes = writer.finish();
  putU32(bytes, 8, bytes.byteLength - FRAME_HEADER_BYTES);
  putU32(bytes, 0, crcIn(bytes, CRC_BYTES, bytes.length));
  return bytes;
}

/** Decodes one complete frame. The caller must have verified that its batch is intact. */
export function decodeChange(frame: Uint8Array, makeError: MakeError): LogChange {
  const reader = new ByteReader(frame, makeError);
  reader.u32();
  const version = reader.u8();
  const kind = reader.u8();
  if (version !== FRAME_VERSION) {
    throw makeError(`format version ${version}, but this release reads only version ${FRAME_VERSION}`);
  }
  const reserved = reader.u16();
  const contentBytes = reader.u32();
  if (reserved !== 0 || contentBytes !== frame.byteLength - FRAME_HEADER_BYTES) {
    throw makeError(`frame of ${frame.byteLength} bytes has an invalid header (content length ${contentBytes})`);
  }
  const change = readContent(kind, reader);
  reader.end();
  return change;
}

function writeContent(writer: ByteWriter, change: LogChange): void {
  switch (change.type) {
    case 'identity':
      writeStoreIdentity(writer, change.identity);
      return;
    case 'hard-state':
      writeHardState(writer, change.hardState);
      return;
    case 'committed':
      writer.logId(change.committed);
      return;
    case 'purge':
      writer.logId(change.upTo);
      return;
    case 'truncate':
      writer.counter(change.fromIndex);
      return;
    case 'contents':
      writeBounds(writer, change.bounds);
      writePositions(writer, change.positions);
      return;
    case 'closed':
      return;
  }
}

function readContent(kind: number, reader: ByteReader): LogChange {
  switch (kind) {
    case KIND_NUMBERS.identity:
      return { type: 'identity', identity: readStoreIdentity(reader) };
    case KIND_NUMBERS['hard-state']:
      return { type: 'hard-state', hardState: readHardState(reader) };
    case KIND_NUMBERS.committed:
      return { type: 'committed', committed: reader.logId() };
    case KIND_NUMBERS.purge:
      return { type: 'purge', upTo: reader.logId() };
    case KIND_NUMBERS.truncate:
      return { type: 'truncate', fromIndex: reader.counter() };
    case KIND_NUMBERS.contents:
      return { type: 'contents', bounds: readBounds(reader), positions: readPositions(reader) };
    case KIND_NUMBERS.closed:
      return { type: 'closed' };
    default:
      throw reader.problem(`unknown frame kind ${kind}`);
  }
}

function writeBounds(writer: ByteWriter, { lastPurged, last, terms }: LogBounds): void {
  writer.logId(lastPurged);
  writer.logId(last);
  writer.u32(terms.length);
  for (const first of terms) {
    writer.logId(first);
  }
}

function readBounds(reader: ByteReader): LogBounds {
  const lastPurged = reader.logId();
  const last = reader.logId();
  const terms = Array.from({ length: reader.count(LOG_ID_BYTES) }, () => reader.logId());
  return new LogBounds(lastPurged, last, terms);
}

/** Writes the positions grouped by segment: segment number, count, then index and offset of each position. */
function writePositions(writer: ByteWriter, positions: readonly EntryPosition[]): void {
  const bySegment = Map.groupBy(positions, ({ segment }) => segment);
  writer.u32(bySegment.size);
  for (const [segment, inSegment] of bySegment) {
    writer.counter(segment);
    writer.u32(inSegment.length);
    for (const { index, offset } of inSegment) {
      writer.counter(index);
      writer.u32(offset);
    }
  }
}

function readPositions(reader: ByteReader): readonly EntryPosition[] {
  const positions: EntryPosition[] = [];
  for (let segments = reader.count(ENCODED_SEGMENT_BYTES_MIN); segments > 0; segments -= 1) {
    const segment = reader.counter();
    for (let inSegment = reader.count(ENCODED_POSITION_BYTES); inSegment > 0; inSegment -= 1) {
      positions.push({ segment, index: reader.counter(), offset: reader.u32() });
    }
  }
  return positions;
}

/** The largest value of the upper 32 bits of a u64 that is a safe integer in JavaScript. */
const HIGH_MAX = 0x1f_ffff;

/** Iterates over the batch headers, entry records and change frames in a buffer, without verifying checksums. */
export class FrameCursor {
  /** The offset of the current frame, which ends at `end`. */
  start: number;
  end: number;
  type: 'batch' | 'entry' | 'change' = 'batch';
  readonly #bytes: Uint8Array;
  readonly #view: DataView;
  readonly #makeError: MakeError;

  /** @param offset The offset of the first frame to read. */
  constructor(bytes: Uint8Array, offset: number, makeError: MakeError) {
    this.start = offset;
    this.end = offset;
    this.#bytes = bytes;
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    this.#makeError = makeError;
  }

  /**
   * Advances to the next frame. Returns false if the buffer ends within that frame; `end - start` is then the minimum
   * number of bytes needed.
   * @throws the error from `makeError` if the frame header is invalid
   */
  next(): boolean {
    this.start = this.end;
    if (this.start + FRAME_HEADER_BYTES > this.#bytes.byteLength) {
      this.end = this.start + FRAME_HEADER_BYTES;
      return false;
    }
    this.end = this.start + this.#frameBytes();
    return this.end <= this.#bytes.byteLength;
  }

  /** @throws StorageError if the current frame, which must be intact, has a newer format */
  checkVersion(): void {
    const supported = this.type === 'entry' ? RECORD_FORMAT_VERSION : FRAME_VERSION;
    rejectNewerFormat('a record of the log', this.#view.getUint8(this.start + CRC_BYTES), supported);
  }

  /** The term and the indexes of the current frame, which must be an entry record. */
  extent(): EntryExtent {
    const id = logId(this.#counter(this.start + 12), this.#counter(this.start + 20));
    return { logId: id, count: entryCountAt(this.#bytes, this.start) };
  }

  #frameBytes(): number {
    const kind = this.#view.getUint8(this.start + 5);
    const contentBytes = this.#view.getUint32(this.start + 8, true);
    if (kind === BATCH_KIND) {
      this.type = 'batch';
      return BATCH_HEADER_BYTES;
    }
    if (kind === 0 || contentBytes > MAX_RECORD_BYTES) {
      throw this.#makeError(`invalid frame (kind ${kind}, ${contentBytes} bytes)`);
    }
    this.type = kind < BATCH_KIND ? 'entry' : 'change';
    return contentBytes + (this.type === 'entry' ? RECORD_HEADER_BYTES : FRAME_HEADER_BYTES);
  }

  #counter(at: number): number {
    const high = this.#view.getUint32(at + 4, true);
    if (high > HIGH_MAX) {
      throw this.#makeError('integer exceeds 2^53 - 1');
    }
    return high * TWO_TO_32 + this.#view.getUint32(at, true);
  }
}
