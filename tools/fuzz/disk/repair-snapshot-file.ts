/** Puts the checksums of a snapshot file right, in place, as far as its lengths make sense. */
import { crc32 } from 'node:zlib';
import {
  BLOCK_HEADER_BYTES,
  HEADER_FIXED_BYTES,
  TRAILER_BYTES,
} from '../../../packages/consensus/src/storage/snapshots/snapshot-file.ts';
import { putCrc, readU32, repairSealed } from '../mutation/repair.ts';

const HEADER_CRC_AT = 8;
const CHECKED_FROM = 12;
const HEADER_LENGTH_AT = 16;
const TRAILER_MARK = 0xffff_ffff;
const TRAILER_CHECKSUM_AT = 16;

export function repairSnapshotFile(bytes: Uint8Array): void {
  if (bytes.byteLength < HEADER_FIXED_BYTES + 4) {
    return;
  }
  const headerEnd = Math.min(readU32(bytes, HEADER_LENGTH_AT), bytes.byteLength);
  const descriptionAt = HEADER_FIXED_BYTES + 4 + readU32(bytes, HEADER_FIXED_BYTES);
  repairSealed(bytes.subarray(descriptionAt, headerEnd));
  const header = bytes.subarray(CHECKED_FROM, headerEnd);
  putCrc(bytes, HEADER_CRC_AT, header);
  const headerCrc = crc32(header);
  let contentCrc = 0;
  for (let at = headerEnd; at + BLOCK_HEADER_BYTES <= bytes.byteLength; ) {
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
