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
import { ByteReader } from '../../codec/byte-reader.ts';
import { putCounter, putU32 } from '../../codec/byte-writer.ts';
import { hex } from '../../codec/checksummed-bytes.ts';
import { crcOf } from '../../codec/crc.ts';
import type { MakeError } from '../../codec/make-error.ts';
import type { StoreIdentity } from '../../ports/log-store.ts';
import { storeName } from '../store-identity.ts';

export const SEGMENT_HEADER_BYTES = 64;

const SEGMENT_FORMAT_VERSION = 1;
const MAGIC: Uint8Array = new Uint8Array([0x89, 0x5a, 0x4c, 0x4c, 0x4f, 0x47, 0x53, 0x0a]);
const CHECKED_FROM = 12;
const CHECKED_TO = 36;

/** Where it says that there is a next segment. */
export const SUCCESSOR_AT: number = CHECKED_TO;
const SUCCESSOR_BYTES = 12;

export interface SegmentHeader {
  readonly number: number;
  /** Detects files that belong to another store. */
  readonly storeCrc: number;
  readonly firstBatch: number;
}

export interface FoundHeader extends SegmentHeader {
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
export function readSegmentHeader(bytes: Uint8Array, makeError: MakeError): FoundHeader {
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
