/** How the files of a log are called. */
import { ByteReader, ByteWriter, corruptionErrorIn, type MakeError, putCounter, putU32 } from '../../codec/bytes.ts';
import { hex } from '../../codec/checksummed-bytes.ts';
import { crcIn, crcOf } from '../../codec/crc.ts';
import { MAX_RECORD_BYTES, RECORD_HEADER_BYTES } from '../../codec/record.ts';
import { readHardState, readStoreIdentity, writeHardState, writeStoreIdentity } from '../../codec/store-bytes.ts';
import { type LogId, logId } from '../../core/ids.ts';
import type { StoreIdentity } from '../../ports/log-store.ts';
import { storeName } from '../store-identity.ts';
import { type EntryPosition, LogBounds, type LogChange } from './log-image.ts';

/** Version of all frames of a segment but the records of entries, which have one of their own. */
export const FRAME_VERSION = 1;

const DIGITS = 10;
const SUFFIX = '.log';

/** A file that was written ahead, or held a segment that is not needed any more. */
export const PREALLOCATED_NAME = 'spare';

/** The next segment until it is whole. */
export const NEXT_NAME = 'next';

export function segmentName(number: number): string {
  return `${String(number).padStart(DIGITS, '0')}${SUFFIX}`;
}

/** The numbers of the segments among the names of a directory, ascending. */
export function segmentNumbers(names: readonly string[]): readonly number[] {
  return names
    .filter((name) => /^\d{10,}\.log$/.test(name))
    .map((name) => Number(name.slice(0, -SUFFIX.length)))
    .sort((a, b) => a - b);
}

/**
 * The first 64 bytes of a segment:
 *
 * ```text
 *    0  magic: 89 5A 4C 4C 4F 47 53 0A ("ZLLOGS" between a byte that is no text and a line feed)
 *    8  CRC-32 of bytes 12 to 35 : u32
 *   12  format version : u8 | 0 : u24
 *   16  number of the segment : u64
 *   24  CRC-32 of the name of the store : u32
 *   28  number of its first batch : u64
 *   36  0 until the log goes on in the next segment, then: CRC-32 of bytes 40 to 47 : u32
 *   40  number of the next segment : u64
 *   48  0
 * ```
 *
 * The first 13 bytes mean this in all versions, for ever.
 */
export const SEGMENT_HEADER_BYTES = 64;

const SEGMENT_FORMAT_VERSION = 1;
const MAGIC: Uint8Array = new Uint8Array([0x89, 0x5a, 0x4c, 0x4c, 0x4f, 0x47, 0x53, 0x0a]);
const CHECKED_FROM = 12;
const CHECKED_TO = 36;

/** Where it says that there is a next segment. */
export const SUCCESSOR_AT: number = CHECKED_TO;
const SUCCESSOR_BYTES = 12;

interface SegmentHeader {
  readonly number: number;
  /** Detects files that belong to another store. */
  readonly storeCrc: number;
  readonly firstBatch: number;
}

export interface ParsedSegmentHeader extends SegmentHeader {
  /** The header's checksum. It seeds those of the batches, so that foreign bytes never pass for one. */
  readonly crc: number;
  /** The segment in which the log goes on; `null` when there is none yet. */
  readonly successor: number | null;
}

export function storeCrcOf(identity: StoreIdentity): number {
  return crcOf([Buffer.from(storeName(identity))]);
}

/** Puts the header at the beginning of `target`, which must be zero there; returns its checksum. */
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

/** What is written at `SUCCESSOR_AT`. */
export function encodeSuccessor(number: number): Uint8Array {
  const bytes = new Uint8Array(SUCCESSOR_BYTES);
  putCounter(bytes, 4, number);
  putU32(bytes, 0, crcOf([bytes.subarray(4)]));
  return bytes;
}

/** @throws from `makeError`, for anything but a whole header */
export function readSegmentHeader(bytes: Uint8Array, makeError: MakeError): ParsedSegmentHeader {
  const reader = new ByteReader(bytes, makeError);
  if (Buffer.compare(reader.raw(MAGIC.byteLength), MAGIC) !== 0) {
    throw makeError('it does not begin as a segment of a log does');
  }
  const expectedCrc = reader.u32();
  const version = reader.u8();
  if (version !== SEGMENT_FORMAT_VERSION) {
    throw makeError(`format version ${version}, but this release reads only version ${SEGMENT_FORMAT_VERSION}`);
  }
  const crc = crcOf([bytes.subarray(CHECKED_FROM, CHECKED_TO)]);
  if (crc !== expectedCrc) {
    throw makeError(`the checksum of its header is ${hex(crc)} instead of ${hex(expectedCrc)}`);
  }
  reader.raw(3);
  const [number, storeCrc, firstBatch] = [reader.counter(), reader.u32(), reader.counter()];
  return { number, storeCrc, firstBatch, crc, successor: readSuccessor(reader, number, makeError) };
}

function readSuccessor(reader: ByteReader, number: number, makeError: MakeError): number | null {
  const bytes = reader.raw(SUCCESSOR_BYTES);
  const writtenBytes = bytes.findLastIndex((byte) => byte !== 0) + 1;
  if (writtenBytes === 0) {
    return null;
  }
  const next = Math.min(number + 1, Number.MAX_SAFE_INTEGER);
  // A write that failed may have left its first bytes. It was begun when the next segment was whole.
  if (Buffer.compare(bytes.subarray(0, writtenBytes), encodeSuccessor(next).subarray(0, writtenBytes)) === 0) {
    return next;
  }
  const successor = new ByteReader(bytes, makeError);
  const expectedCrc = successor.u32();
  const crc = crcOf([bytes.subarray(4)]);
  if (crc !== expectedCrc) {
    throw makeError(`the checksum of its successor is ${hex(crc)} instead of ${hex(expectedCrc)}`);
  }
  return successor.counter();
}

/**
 * One atomic write to a log: a head followed by frames.
 *
 * ```text
 *    0  CRC-32 of all that follows, counted on from that of the segment's header : u32
 *    4  format version : u8 | 16 : u8 | 5A 4C
 *    8  bytes of the frames : u32
 *   12  number of the batch : u64
 *   20  CRC-32 of bytes 4 to 19, counted on from that of the segment's header : u32
 *   24  frames: records of entries, and changes
 * ```
 *
 * An end marker follows in the same write, where the head of the next batch will be. A log that ends in anything else,
 * including zeros, has lost its last write.
 *
 * ```text
 *    0  CRC-32 of the batch's number as a u64 and of bytes 4 to 23, counted on from that of the segment's header : u32
 *    4  format version : u8 | 24 : u8 | 5A 4C
 *    8  the highest LogId in the log before or after the batch : u64 | u64
 * ```
 */
export const BATCH_HEADER_BYTES = 24;
export const BATCH_KIND = 16;

/** What `findBatch` looks for: version, kind, and two bytes that seldom follow them. */
const MARK: Uint8Array = new Uint8Array([FRAME_VERSION, BATCH_KIND, 0x5a, 0x4c]);
const END_MARK: Uint8Array = new Uint8Array([FRAME_VERSION, 24, 0x5a, 0x4c]);
const MARK_AT = 4;
const HEAD_CRC_AT = 20;
const TWO_TO_32 = 0x1_0000_0000;

/** Larger batches get memory of their own. */
const REUSED_BYTES_MAX: number = 4 * 1024 * 1024;

/** Positions in a segment are u32. */
const BATCH_BYTES_MAX: number = 2 ** 31;

export interface ParsedBatch {
  readonly number: number;
  /** Where its frames begin. */
  readonly start: number;
  /** Where the next batch begins. */
  readonly end: number;
  /** Is all of it as it was written? */
  readonly isIntact: boolean;
}

/** How many bytes a batch takes, with its end marker. */
export function batchBytes(frames: readonly Uint8Array[]): number {
  return frames.reduce((sum, { byteLength }) => sum + byteLength, 2 * BATCH_HEADER_BYTES);
}

/** Memory in which one batch after the other is put together. */
export class BatchBuffer {
  #buffer: Uint8Array = new Uint8Array(64 * 1024);

  /**
   * Returns the batch and its end marker, after `prefixBytes` of zeros; valid until the next call. `crc` is the
   * segment header's checksum, or a function that fills in the prefix and returns it.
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
    putU32(batch, 0, crcOf(frames, crcIn(batch, MARK_AT, BATCH_HEADER_BYTES, seed)));
    putEndMarker(bytes.subarray(end), { number, upTo }, seed);
    return bytes;
  }

  #take(size: number): Uint8Array {
    if (size > BATCH_BYTES_MAX) {
      throw new RangeError(`${size} bytes can't be written to a log at once, only ${BATCH_BYTES_MAX}`);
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

/** Writes the end marker of batch `number` at the start of `marker`. `crc`: that of the segment's header. */
export function putEndMarker(marker: Uint8Array, { number, upTo }: { number: number; upTo: LogId }, crc: number): void {
  // The number only enters the checksum, and is overwritten.
  putCounter(marker, 8, number);
  const seed = crcIn(marker, 8, 16, crc);
  marker.set(END_MARK, MARK_AT);
  putCounter(marker, 8, upTo.term);
  putCounter(marker, 16, upTo.index);
  putU32(marker, 0, crcIn(marker, MARK_AT, BATCH_HEADER_BYTES, seed));
}

/** The LogId in the end marker of batch `number`; `null` if that marker is not at `offset`. `crc`: as for `batchAt`. */
export function endMarkerAt(bytes: Uint8Array, offset: number, number: number, crc: number): LogId | null {
  const marker = bytes.subarray(offset, offset + BATCH_HEADER_BYTES);
  if (marker.byteLength < BATCH_HEADER_BYTES) {
    return null;
  }
  const numberBytes = new Uint8Array(8);
  putCounter(numberBytes, 0, number);
  const reader = new ByteReader(marker, corruptionErrorIn('end marker'));
  const isValid = reader.u32() === crcOf([numberBytes, marker.subarray(MARK_AT)], crc);
  return isValid && Buffer.compare(reader.raw(END_MARK.byteLength), END_MARK) === 0 ? reader.logId() : null;
}

/** The batch whose head is at `offset`; `null` when there is no head of this segment. `crc`: that of its header. */
export function batchAt(bytes: Uint8Array, offset: number, crc: number): ParsedBatch | null {
  const start = offset + BATCH_HEADER_BYTES;
  if (start > bytes.byteLength || !MARK.every((byte, at) => bytes[offset + MARK_AT + at] === byte)) {
    return null;
  }
  const head = new DataView(bytes.buffer, bytes.byteOffset + offset, BATCH_HEADER_BYTES);
  if (crcOf([bytes.subarray(offset + MARK_AT, offset + HEAD_CRC_AT)], crc) !== head.getUint32(HEAD_CRC_AT, true)) {
    return null;
  }
  const end = start + head.getUint32(8, true);
  const isIntact =
    end <= bytes.byteLength && crcOf([bytes.subarray(offset + MARK_AT, end)], crc) === head.getUint32(0, true);
  return { number: head.getUint32(16, true) * TWO_TO_32 + head.getUint32(12, true), start, end, isIntact };
}

/** The whole batches from `offset` on that follow each other, the first of them with this number. `crc`: as above. */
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
 * Where the first batch from `offset` on is that is whole, or was begun after the one with this number, whatever lies
 * before it; `null` when there is none.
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
 * The frames of a log that are not entries. Each begins like an entry's record, so that readers can skip it:
 *
 * ```text
 *    0  CRC-32 of all that follows : u32
 *    4  format version : u8 | kind : u8 | 0 : u16
 *    8  bytes of the content : u32
 *   12  content
 * ```
 */

/** A number is never reused, and none is that of a kind of entry. */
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
const CRC_BYTES = 4;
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
  putU32(bytes, 0, crcOf([bytes.subarray(CRC_BYTES)]));
  return bytes;
}

/** `frame` is one whole frame, whose batch has been checked. */
export function decodeChange(frame: Uint8Array, makeError: MakeError): LogChange {
  const reader = new ByteReader(frame, makeError);
  reader.u32();
  const [version, kind] = [reader.u8(), reader.u8()];
  if (version !== FRAME_VERSION) {
    throw makeError(`format version ${version}, but this release reads only version ${FRAME_VERSION}`);
  }
  const [reserved, contentBytes] = [reader.u16(), reader.u32()];
  if (reserved !== 0 || contentBytes !== frame.byteLength - FRAME_HEADER_BYTES) {
    throw makeError(`a frame of ${frame.byteLength} bytes with ${contentBytes} of content`);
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
      throw reader.problem(`a frame of kind ${kind}`);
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
  const [lastPurged, last] = [reader.logId(), reader.logId()];
  const terms = Array.from({ length: reader.count(LOG_ID_BYTES) }, () => reader.logId());
  return new LogBounds(lastPurged, last, terms);
}

/** Segment by segment: number, how many positions, and these. */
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

const HIGH_MAX = 0x1f_ffff;

export class FrameCursor {
  /** Where the present frame begins; it ends at `end`. */
  start: number;
  end: number;
  type: 'batch' | 'entry' | 'change' = 'batch';
  readonly #bytes: Uint8Array;
  readonly #view: DataView;
  readonly #makeError: MakeError;

  /** `offset`: where a frame begins. */
  constructor(bytes: Uint8Array, offset: number, makeError: MakeError) {
    this.start = offset;
    this.end = offset;
    this.#bytes = bytes;
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    this.#makeError = makeError;
  }

  /**
   * Goes to the next frame. `false` when that is not all there: `end - start` says how many bytes it needs at least.
   * @throws from `makeError`, for an invalid frame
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

  /** The LogId in an entry's record. */
  logId(): LogId {
    return logId(this.#counter(this.start + 12), this.#counter(this.start + 20));
  }

  #frameBytes(): number {
    const kind = this.#view.getUint8(this.start + 5);
    const contentBytes = this.#view.getUint32(this.start + 8, true);
    if (kind === BATCH_KIND) {
      this.type = 'batch';
      return BATCH_HEADER_BYTES;
    }
    if (kind === 0 || contentBytes > MAX_RECORD_BYTES) {
      throw this.#makeError(`a frame of kind ${kind} with ${contentBytes} bytes`);
    }
    this.type = kind < BATCH_KIND ? 'entry' : 'change';
    return contentBytes + (this.type === 'entry' ? RECORD_HEADER_BYTES : FRAME_HEADER_BYTES);
  }

  #counter(at: number): number {
    const high = this.#view.getUint32(at + 4, true);
    if (high > HIGH_MAX) {
      throw this.#makeError('an integer beyond 2^53 - 1');
    }
    return high * TWO_TO_32 + this.#view.getUint32(at, true);
  }
}
