/** Recomputes the checksums of log segments and snapshot files in place, as far as their length fields allow. */
import { crc32 } from 'node:zlib';
import {
  BLOCK_HEADER_BYTES,
  HEADER_FIXED_BYTES,
  TRAILER_BYTES,
} from '../../../packages/consensus/src/adapters/storage/snapshots/snapshot-file.ts';
import {
  BATCH_HEADER_BYTES,
  BATCH_KIND,
  FRAME_HEADER_BYTES,
  SEGMENT_HEADER_BYTES,
  SUCCESSOR_AT,
} from '../../../packages/consensus/src/adapters/storage/wal/log-format.ts';
import { RECORD_HEADER_BYTES } from '../../../packages/consensus/src/codec/record.ts';
import { putCrc, readU32, repairChecksummed } from '../repair.ts';

const HEADER_CRC_AT = 8;
const CHECKED_FROM = 12;
const HEAD_CRC_AT = 20;
const HEADER_LENGTH_AT = 16;
const TRAILER_MARK = 0xffff_ffff;
const TRAILER_CHECKSUM_AT = 16;

export function repairSegment(bytes: Uint8Array): void {
  if (bytes.byteLength < SEGMENT_HEADER_BYTES) {
    return;
  }
  const header = bytes.subarray(CHECKED_FROM, SUCCESSOR_AT);
  const headerCrc = crc32(header);
  putCrc(bytes, HEADER_CRC_AT, header);
  const successor = bytes.subarray(SUCCESSOR_AT + 4, SUCCESSOR_AT + 12);
  if (successor.some((byte) => byte !== 0)) {
    putCrc(bytes, SUCCESSOR_AT, successor);
  }
  for (let at = SEGMENT_HEADER_BYTES; at + BATCH_HEADER_BYTES < bytes.byteLength;) {
    const end = at + BATCH_HEADER_BYTES + readU32(bytes, at + 8);
    const checksums = repairFrames(bytes.subarray(at + BATCH_HEADER_BYTES, end));
    putCrc(bytes, at + HEAD_CRC_AT, bytes.subarray(at + 4, at + HEAD_CRC_AT), headerCrc);
    putCrc(bytes, at, Buffer.concat([bytes.subarray(at + 4, at + BATCH_HEADER_BYTES), ...checksums]), headerCrc);
    at = end;
  }
}

/** Returns the checksums of the frames. */
function repairFrames(bytes: Uint8Array): Uint8Array[] {
  const checksums: Uint8Array[] = [];
  for (let at = 0; at + FRAME_HEADER_BYTES <= bytes.byteLength;) {
    const isEntry = (bytes[at + 5] ?? 0) < BATCH_KIND;
    const end = at + (isEntry ? RECORD_HEADER_BYTES : FRAME_HEADER_BYTES) + readU32(bytes, at + 8);
    putCrc(bytes, at, bytes.subarray(at + 4, end));
    checksums.push(bytes.subarray(at, at + 4));
    at = end;
  }
  return checksums;
}

export function repairSnapshotFile(bytes: Uint8Array): void {
  if (bytes.byteLength < HEADER_FIXED_BYTES + 4) {
    return;
  }
  const headerEnd = Math.min(readU32(bytes, HEADER_LENGTH_AT), bytes.byteLength);
  const descriptionAt = HEADER_FIXED_BYTES + 4 + readU32(bytes, HEADER_FIXED_BYTES);
  repairChecksummed(bytes.subarray(descriptionAt, headerEnd));
  const header = bytes.subarray(CHECKED_FROM, headerEnd);
  putCrc(bytes, HEADER_CRC_AT, header);
  const headerCrc = crc32(header);
  let contentCrc = 0;
  for (let at = headerEnd; at + BLOCK_HEADER_BYTES <= bytes.byteLength;) {
    const length = readU32(bytes, at + 4);
    const isTrailer = length === TRAILER_MARK;
    if (isTrailer && at + TRAILER_BYTES <= bytes.byteLength) {
      new DataView(bytes.buffer, bytes.byteOffset).setUint32(at + TRAILER_CHECKSUM_AT, contentCrc, true);
    }
    const end = isTrailer ? at + TRAILER_BYTES : at + BLOCK_HEADER_BYTES + length;
    contentCrc = crc32(bytes.subarray(at + BLOCK_HEADER_BYTES, end), contentCrc);
    putCrc(bytes, at, bytes.subarray(at + 4, end), headerCrc);
    at = end;
  }
}
