/** CRC-32, as used by zlib and Ethernet, over byte ranges and lists of chunks. */
import { crc32 } from 'node:zlib';

/** Up to this length, a JavaScript loop is faster than creating a view and calling into native code. */
const SHORT_BYTES = 128;

/** The lookup table for byte-wise CRC computation (RFC 1952, §8). */
const REMAINDERS = Int32Array.from({ length: 256 }, (_, byte) => ~crc32(Uint8Array.of(byte), 0xffff_ffff));

const POLYNOMIAL = 0xedb8_8320;

/** The factors that advance a checksum over 1, 2, 4, ... bytes: x^8, x^16, x^32, ... modulo the polynomial. */
const SHIFTS = new Int32Array(32).fill(0x80_0000);
for (let bit = 1; bit < SHIFTS.length; bit += 1) {
  SHIFTS[bit] = multiply(SHIFTS[bit - 1] ?? 0, SHIFTS[bit - 1] ?? 0);
}

/** Below this size, computing a checksum is faster than looking up a cached one. */
const CACHED_BYTES_MIN = 4096;

/** The cached checksum is stored on the bytes, because a `WeakMap` would keep them alive longer. */
const CACHED: unique symbol = Symbol('crc');

type Chunk = Uint8Array & { readonly [CACHED]?: () => number };

/** Returns the checksum of `[start, end)`. `previous` is the checksum of the preceding data. */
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

/** Returns the checksum of the concatenated chunks. `previous` is the checksum of the preceding data. */
export function crcOf(chunks: readonly Chunk[], previous = 0): number {
  let crc = previous;
  for (const chunk of chunks) {
    const own = chunk.length < CACHED_BYTES_MIN ? undefined : chunk[CACHED];
    crc = own === undefined ? crcIn(chunk, 0, chunk.length, crc) : combineCrcs(crc, own(), chunk.length);
  }
  return crc;
}

/** Caches the checksum of immutable bytes. `crcOf` then calls `compute` once, however often the bytes are sent. */
export function cacheCrc(bytes: Uint8Array, compute: (bytes: Uint8Array) => number): void {
  if (bytes.length >= CACHED_BYTES_MIN) {
    let crc: number | null = null;
    const value = (): number => {
      crc ??= compute(bytes);
      return crc;
    };
    Reflect.defineProperty(bytes, CACHED, { value });
  }
}

/** Returns the checksum of two concatenated chunks from the checksum of each (zlib's `crc32_combine`). */
export function combineCrcs(first: number, second: number, secondBytes: number): number {
  let moved = first;
  for (let rest = secondBytes, bit = 0; rest > 0; rest >>>= 1, bit += 1) {
    moved = (rest & 1) === 0 ? moved : multiply(SHIFTS[bit] ?? 0, moved);
  }
  return (moved ^ second) >>> 0;
}

/** Multiplies two polynomials modulo the CRC polynomial. The highest bit is the coefficient of x^0. */
function multiply(left: number, right: number): number {
  let product = 0;
  for (let a = left | 0, b = right | 0; a !== 0; a <<= 1) {
    product ^= b & (a >> 31);
    b = (b >>> 1) ^ (POLYNOMIAL & -(b & 1));
  }
  return product;
}
