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
import { ByteReader } from '../../codec/byte-reader.ts';
import { putCounter, putU32 } from '../../codec/byte-writer.ts';
import { crcIn, crcOf } from '../../codec/crc.ts';
import { corruptionErrorIn } from '../../codec/make-error.ts';
import type { LogId } from '../../core/ids.ts';
import { FRAME_VERSION } from './log-change.ts';

export const BATCH_HEAD_BYTES = 24;
export const BATCH_KIND = 16;

/** What `findBatch` looks for: version, kind, and two bytes that seldom follow them. */
const MARK: Uint8Array = new Uint8Array([FRAME_VERSION, BATCH_KIND, 0x5a, 0x4c]);
const END_MARK: Uint8Array = new Uint8Array([FRAME_VERSION, 24, 0x5a, 0x4c]);
const MARK_AT = 4;
const HEAD_CRC_AT = 20;
const TWO_TO_32 = 0x1_0000_0000;

/** Larger batches get memory of their own. */
const KEPT_BYTES_MAX: number = 4 * 1024 * 1024;

/** Positions in a segment are u32. */
const BATCH_BYTES_MAX: number = 2 ** 31;

export interface FoundBatch {
  readonly number: number;
  /** Where its frames begin. */
  readonly start: number;
  /** Where the next batch begins. */
  readonly end: number;
  /** Is all of it as it was written? */
  readonly isWhole: boolean;
}

/** How many bytes a batch takes, with its end marker. */
export function batchBytes(frames: readonly Uint8Array[]): number {
  return frames.reduce((sum, { byteLength }) => sum + byteLength, 2 * BATCH_HEAD_BYTES);
}

/** Memory in which one batch after the other is put together. */
export class BatchBuffer {
  #kept: Uint8Array = new Uint8Array(64 * 1024);

  /**
   * Returns the batch and its end marker, after `leadBytes` of zeros; valid until the next call. `crc` is the
   * segment header's checksum, or a function that fills in the lead and returns it.
   */
  assemble(
    frames: readonly Uint8Array[],
    { number, upTo }: { readonly number: number; readonly upTo: LogId },
    crc: number | ((lead: Uint8Array) => number),
    leadBytes = 0,
  ): Uint8Array {
    const bytes = this.#take(leadBytes + batchBytes(frames));
    const seed = typeof crc === 'number' ? crc : crc(bytes.subarray(0, leadBytes).fill(0));
    let end = leadBytes + BATCH_HEAD_BYTES;
    for (const frame of frames) {
      bytes.set(frame, end);
      end += frame.byteLength;
    }
    const batch = bytes.subarray(leadBytes, end);
    batch.set(MARK, MARK_AT);
    putU32(batch, 8, batch.byteLength - BATCH_HEAD_BYTES);
    putCounter(batch, 12, number);
    putU32(batch, HEAD_CRC_AT, crcIn(batch, MARK_AT, HEAD_CRC_AT, seed));
    putU32(batch, 0, crcOf(frames, crcIn(batch, MARK_AT, BATCH_HEAD_BYTES, seed)));
    putEndMarker(bytes.subarray(end), { number, upTo }, seed);
    return bytes;
  }

  #take(size: number): Uint8Array {
    if (size > BATCH_BYTES_MAX) {
      throw new RangeError(`${size} bytes can't be written to a log at once, only ${BATCH_BYTES_MAX}`);
    }
    if (size > KEPT_BYTES_MAX) {
      return new Uint8Array(size);
    }
    if (size > this.#kept.byteLength) {
      this.#kept = new Uint8Array(Math.min(2 * size, KEPT_BYTES_MAX));
    }
    return this.#kept.subarray(0, size);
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
  putU32(marker, 0, crcIn(marker, MARK_AT, BATCH_HEAD_BYTES, seed));
}

/** The LogId in the end marker of batch `number`; `null` if that marker is not at `offset`. `crc`: as for `batchAt`. */
export function endMarkerAt(bytes: Uint8Array, offset: number, number: number, crc: number): LogId | null {
  const marker = bytes.subarray(offset, offset + BATCH_HEAD_BYTES);
  if (marker.byteLength < BATCH_HEAD_BYTES) {
    return null;
  }
  const numberBytes = new Uint8Array(8);
  putCounter(numberBytes, 0, number);
  const reader = new ByteReader(marker, corruptionErrorIn('end marker'));
  const isValid = reader.u32() === crcOf([numberBytes, marker.subarray(MARK_AT)], crc);
  return isValid && Buffer.compare(reader.raw(END_MARK.byteLength), END_MARK) === 0 ? reader.logId() : null;
}

/** The batch whose head is at `offset`; `null` when there is no head of this segment. `crc`: that of its header. */
export function batchAt(bytes: Uint8Array, offset: number, crc: number): FoundBatch | null {
  const start = offset + BATCH_HEAD_BYTES;
  if (start > bytes.byteLength || !MARK.every((byte, at) => bytes[offset + MARK_AT + at] === byte)) {
    return null;
  }
  const head = new DataView(bytes.buffer, bytes.byteOffset + offset, BATCH_HEAD_BYTES);
  if (crcOf([bytes.subarray(offset + MARK_AT, offset + HEAD_CRC_AT)], crc) !== head.getUint32(HEAD_CRC_AT, true)) {
    return null;
  }
  const end = start + head.getUint32(8, true);
  const isWhole =
    end <= bytes.byteLength && crcOf([bytes.subarray(offset + MARK_AT, end)], crc) === head.getUint32(0, true);
  return { number: head.getUint32(16, true) * TWO_TO_32 + head.getUint32(12, true), start, end, isWhole };
}

/** The whole batches from `offset` on that follow each other, the first of them with this number. `crc`: as above. */
export function* batchesFrom(
  bytes: Uint8Array,
  { offset, batchNumber }: { readonly offset: number; readonly batchNumber: number },
  crc: number,
): Generator<FoundBatch, void> {
  let number = batchNumber;
  let batch = batchAt(bytes, offset, crc);
  while (batch?.isWhole === true && batch.number === number) {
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
    if (batch !== null && (batch.isWhole || batch.number > number)) {
      return at;
    }
    markAt = bytes.indexOf(MARK, markAt + 1);
  }
  return null;
}
