/** CRC-32 (the one of zlib and Ethernet) over several pieces of memory. */
import { crc32 } from 'node:zlib';

/** Up to this length, JavaScript is faster than making a view and a native call. */
const SHORT_BYTES = 128;

/** The remainder of each byte (RFC 1952, §8). */
const REMAINDERS = Int32Array.from({ length: 256 }, (_, byte) => ~crc32(Uint8Array.of(byte), 0xffff_ffff));

const POLYNOMIAL = 0xedb8_8320;

/** What a checksum is multiplied with when 1, 2, 4 ... bytes follow: x^8, x^16, x^32 ... */
const SHIFTS = new Int32Array(32).fill(0x80_0000);
for (let bit = 1; bit < SHIFTS.length; bit += 1) {
  SHIFTS[bit] = multiply(SHIFTS[bit - 1] ?? 0, SHIFTS[bit - 1] ?? 0);
}

/** Fewer bytes are read faster than they are looked up. */
const NOTED_BYTES_MIN = 4096;

/** A `WeakMap` would keep the bytes alive for longer. */
const NOTED: unique symbol = Symbol('crc');

type Piece = Uint8Array & { readonly [NOTED]?: () => number };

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
export function crcOf(pieces: readonly Piece[], previous = 0): number {
  let crc = previous;
  for (const piece of pieces) {
    const own = piece.length < NOTED_BYTES_MIN ? undefined : piece[NOTED];
    crc = own === undefined ? crcIn(piece, 0, piece.length, crc) : combineCrcs(crc, own(), piece.length);
  }
  return crc;
}

/** Bytes that never change are read no more by `crcOf`, however often they are sent: `find` is asked once instead. */
export function cacheCrc(bytes: Uint8Array, find: (bytes: Uint8Array) => number): void {
  if (bytes.length >= NOTED_BYTES_MIN) {
    let crc: number | null = null;
    const value = (): number => {
      crc ??= find(bytes);
      return crc;
    };
    Reflect.defineProperty(bytes, NOTED, { value });
  }
}

/** The checksum of two pieces as if they were one, from that of each (zlib's `crc32_combine`). */
export function combineCrcs(first: number, second: number, secondBytes: number): number {
  let moved = first;
  for (let rest = secondBytes, bit = 0; rest > 0; rest >>>= 1, bit += 1) {
    moved = (rest & 1) === 0 ? moved : multiply(SHIFTS[bit] ?? 0, moved);
  }
  return (moved ^ second) >>> 0;
}

/** Of polynomials, modulo that of the checksum. The highest bit is x^0. */
function multiply(left: number, right: number): number {
  let product = 0;
  for (let a = left | 0, b = right | 0; a !== 0; a <<= 1) {
    product ^= b & (a >> 31);
    b = (b >>> 1) ^ (POLYNOMIAL & -(b & 1));
  }
  return product;
}
