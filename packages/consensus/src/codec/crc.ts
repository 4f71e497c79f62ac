/** CRC-32 (the one of zlib and Ethernet) over several pieces of memory. */
import { crc32 } from 'node:zlib';

/** Up to this length, JavaScript is faster than making a view and a native call. */
const SHORT_BYTES = 128;

/** The remainder of each byte (RFC 1952, §8). */
const REMAINDERS = Int32Array.from({ length: 256 }, (_, byte) => ~crc32(Uint8Array.of(byte), 0xffff_ffff));

/** The checksum of the bytes from `start` to before `end`; `previous` is that of what came before them. */
export function crcIn(bytes: Uint8Array, start: number, end: number, previous = 0): number {
  if (end - start > SHORT_BYTES) {
    return crc32(end - start === bytes.length ? bytes : bytes.subarray(start, end), previous);
  }
  let crc = ~previous;
  for (let at = start; at < end; at += 1) {
    crc = (REMAINDERS[(crc ^ (bytes[at] ?? 0)) & 0xff] ?? 0) ^ (crc >>> 8);
  }
  return ~crc >>> 0;
}

/** The checksum of the pieces as if they were one; `previous` is that of what came before them. */
export function crcOf(pieces: readonly Uint8Array[], previous = 0): number {
  let crc = previous;
  for (const piece of pieces) {
    crc = crcIn(piece, 0, piece.length, crc);
  }
  return crc;
}
