/** Recomputes checksums in place, so that mutated bytes reach the code behind the checksum test. */
import { crc32 } from 'node:zlib';
import { CHECKSUM_HEADER_BYTES } from '../../packages/consensus/src/codec/checksummed-bytes.ts';
import { FRAME_TYPES } from '../../packages/consensus/src/codec/peer/peer-frame.ts';
import { RECORD_HEADER_BYTES } from '../../packages/consensus/src/codec/record.ts';

const CRC_BYTES = 4;

/** The type byte and header size of an append request. Its entries have their own checksums. */
const APPEND_REQUEST = 5;
const APPEND_HEADER_BYTES = CHECKSUM_HEADER_BYTES + 1 + 6 * 8 + 4 + 4;

/** Repairs a value that has one leading checksum over all its bytes. */
export function repairChecksummed(bytes: Uint8Array): void {
  putCrc(bytes, 0, bytes.subarray(CRC_BYTES));
}

export function repairMessage(bytes: Uint8Array): void {
  if (bytes[CHECKSUM_HEADER_BYTES] !== APPEND_REQUEST) {
    repairChecksummed(bytes);
    return;
  }
  const checksums = repairRecords(bytes.subarray(APPEND_HEADER_BYTES));
  putCrc(bytes, APPEND_HEADER_BYTES - CRC_BYTES, Buffer.concat(checksums));
  repairChecksummed(bytes.subarray(0, APPEND_HEADER_BYTES));
}

/** Repairs the body of a call, in which a checksummed snapshot header or message may follow the JSON. */
export function repairCallBody(bytes: Uint8Array): void {
  if (bytes.byteLength < 4) {
    return;
  }
  const end = 4 + readU32(bytes, 0);
  const json = Buffer.from(bytes.subarray(4, end)).toString();
  const headerBytes = /^\{"header":(\d+)/.exec(json)?.[1];
  if (headerBytes !== undefined) {
    repairChecksummed(bytes.subarray(end, end + Number(headerBytes)));
  } else if (json.includes('"snapshot-settled"')) {
    repairMessage(bytes.subarray(end));
  }
}

export function repairRequest(bytes: Uint8Array): void {
  if (bytes.byteLength >= CHECKSUM_HEADER_BYTES + 4) {
    // The method, the timeout, the urgent flag and the length of the body precede the body.
    repairCallBody(bytes.subarray(CHECKSUM_HEADER_BYTES + 4 + readU32(bytes, CHECKSUM_HEADER_BYTES) + 8 + 1 + 4));
  }
  repairChecksummed(bytes);
}

/** Repairs consecutive log records, as far as their length fields allow. Returns their checksums. */
export function repairRecords(bytes: Uint8Array): Uint8Array[] {
  const checksums: Uint8Array[] = [];
  let at = 0;
  while (at + RECORD_HEADER_BYTES <= bytes.byteLength) {
    const end = at + RECORD_HEADER_BYTES + readU32(bytes, at + 8);
    putCrc(bytes, at, bytes.subarray(at + CRC_BYTES, end));
    checksums.push(bytes.subarray(at, at + CRC_BYTES));
    at = end;
  }
  return checksums;
}

const FRAME_HEADER_BYTES = 20;
const FRAME_CRC_AT = 16;

/** Repairs the frames of a stream, as far as their length fields allow. */
export function repairFrames(bytes: Uint8Array): void {
  let at = 0;
  while (at + FRAME_HEADER_BYTES <= bytes.byteLength) {
    const end = at + FRAME_HEADER_BYTES + readU32(bytes, at + 8);
    const checkAt = at + FRAME_CRC_AT - 2;
    new DataView(bytes.buffer, bytes.byteOffset).setUint16(checkAt, crc32(bytes.subarray(at, checkAt)) & 0xffff, true);
    const headCrc = crc32(bytes.subarray(at, at + FRAME_CRC_AT));
    const body = bytes.subarray(at + FRAME_HEADER_BYTES, end);
    putCrc(
      bytes,
      at + FRAME_CRC_AT,
      bytes[at + 2] === FRAME_TYPES.message ? body.subarray(0, CRC_BYTES) : body,
      headCrc,
    );
    at = end;
  }
}

/** Writes the CRC-32 of `covered`, continued from `previous`. Does nothing if `at` is out of range. */
export function putCrc(bytes: Uint8Array, at: number, covered: Uint8Array, previous = 0): void {
  if (at + CRC_BYTES <= bytes.byteLength) {
    new DataView(bytes.buffer, bytes.byteOffset).setUint32(at, crc32(covered, previous), true);
  }
}

export function readU32(bytes: Uint8Array, at: number): number {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength).getUint32(at, true);
}
