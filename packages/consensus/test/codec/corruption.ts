/** Assertions that corrupt bytes are never decoded as a value. */
import assert from 'node:assert/strict';
import { crc32 } from 'node:zlib';
import type { ConsensusError } from '../../src/base/errors.ts';

/** A decoder, and the error with which it must reject corrupt input. */
export interface Rejection {
  readonly decode: (bytes: Uint8Array) => unknown;
  readonly error: new (...args: never[]) => ConsensusError;
}

/** For inputs with more bits than this, only a sample of the bits is flipped. */
const FLIPS_MAX = 400;

/** Asserts that every truncation, an extra byte, and every single bit flip are rejected. */
export function assertCorruptionIsRejected(bytes: Uint8Array, rejection: Rejection): void {
  const step = Math.max(1, Math.floor(bytes.byteLength / FLIPS_MAX));
  for (let length = 0; length < bytes.byteLength; length += step) {
    assertRejected(bytes.slice(0, length), rejection, `cut to ${length} of ${bytes.byteLength} bytes`);
  }
  assertRejected(Uint8Array.of(...bytes, 0), rejection, 'one byte more');
  assertBitFlipsAreRejected(bytes, rejection);
}

export function assertBitFlipsAreRejected(bytes: Uint8Array, rejection: Rejection): void {
  const bits = 8 * bytes.byteLength;
  // A step that is not a multiple of 8 visits every bit position within a byte.
  const step = bits <= FLIPS_MAX ? 1 : Math.ceil(bits / FLIPS_MAX / 8) * 8 + 3;
  for (let bit = 0; bit < bits; bit += step) {
    const corrupted = Uint8Array.from(bytes);
    corrupted[bit >>> 3] = (corrupted[bit >>> 3] ?? 0) ^ (1 << (bit & 7));
    assertRejected(corrupted, rejection, `bit ${bit} flipped`);
  }
}

export function assertRejected(bytes: Uint8Array, { decode, error }: Rejection, how: string): void {
  let value: unknown;
  try {
    value = decode(bytes);
  } catch (thrown) {
    assert.ok(thrown instanceof error, `${how}: threw ${String(thrown)} instead of ${error.name}`);
    return;
  }
  assert.fail(`${how}: taken for ${JSON.stringify(value, (_, v) => (typeof v === 'bigint' ? `${v}n` : v))}`);
}

/** Forges a valid checksum at offset 0 over the rest of the bytes. */
export function withRightChecksum(bytes: Uint8Array): Uint8Array {
  const forged = Uint8Array.from(bytes);
  new DataView(forged.buffer).setUint32(0, crc32(forged.subarray(4)), true);
  return forged;
}

/**
 * Corrupt bytes with a valid checksum may still decode. The decoded value must then encode to the same bytes, which
 * shows that the decoder ignored none of them.
 */
export function assertForgeryIsRejectedOrValid(
  bytes: Uint8Array,
  { decode, error, encode }: Rejection & { readonly encode: (value: unknown) => Uint8Array },
): void {
  let value: unknown;
  try {
    value = decode(bytes);
  } catch (thrown) {
    assert.ok(thrown instanceof error, `threw ${String(thrown)} instead of ${error.name}`);
    return;
  }
  assert.equal(toHex(encode(value)), toHex(bytes));
}

export function toHex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex');
}

export function fromHex(hex: string): Uint8Array {
  return new Uint8Array(Buffer.from(hex.replaceAll(/\s/g, ''), 'hex'));
}

export function join(chunks: readonly Uint8Array[]): Uint8Array {
  return new Uint8Array(Buffer.concat(chunks));
}
