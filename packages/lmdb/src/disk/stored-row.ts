/** The form in which LMDB holds a row's value. */

import { CorruptionError } from 'zlayer-consensus';
import { CORRUPTION_HINT, crcIn, hex, putU32, u32At } from 'zlayer-consensus/toolkit';
import type { RowChange } from '../rows/sorted-changes.ts';
import { putKey, ROW_KEY_BYTES_MAX, type RowKey } from '../rows/state-key.ts';

/** A key and its value with the checksum appended, or `null` for a removal. */
export type StoredRow = readonly [key: RowKey, stored: Uint8Array | null];

const CRC_BYTES = 4;

/** Writes up to this size are encoded in a reused buffer. Larger writes get their own allocation. */
const REUSED_BYTES_MAX = 4 * 1024 * 1024;

const scratch = Buffer.alloc(ROW_KEY_BYTES_MAX);

/**
 * Appends a checksum to each row. LMDB has no checksums, so it would otherwise return corrupt bytes as a value.
 *
 * ```text
 *   value | CRC-32 of key and value : u32
 * ```
 *
 * All rows of a write share one buffer, because the LMDB binding looks up the address of each distinct buffer.
 */
export class RowEncoder {
  /** Reused between writes, because fresh memory would cost a page fault every few rows. */
  #buffer: Buffer = Buffer.allocUnsafeSlow(0);

  /** The returned rows are valid until the next call. */
  encode(changes: readonly RowChange[]): readonly StoredRow[] {
    let sizeBytes = 0;
    for (const [key, value] of changes) {
      if (value !== null) {
        sizeBytes += key.length + value.byteLength + CRC_BYTES;
      }
    }
    const slab = this.#take(sizeBytes);
    const { buffer } = slab;
    const stored: StoredRow[] = [];
    let at = 0;
    for (const [key, value] of changes) {
      if (value === null) {
        stored.push([key, null]);
        continue;
      }
      // The key is copied in front of the value only so that one checksum covers both.
      const start = putKey(key, slab, at);
      slab.set(value, start);
      const end = start + value.byteLength;
      putU32(slab, end, crcIn(slab, at, end));
      at = end + CRC_BYTES;
      stored.push([key, new Uint8Array(buffer, start, at - start)]);
    }
    return stored;
  }

  #take(sizeBytes: number): Buffer {
    if (sizeBytes > REUSED_BYTES_MAX) {
      return Buffer.allocUnsafeSlow(sizeBytes);
    }
    if (sizeBytes > this.#buffer.byteLength) {
      this.#buffer = Buffer.allocUnsafeSlow(Math.min(2 * sizeBytes, REUSED_BYTES_MAX));
    }
    return this.#buffer;
  }
}

/**
 * Verifies the checksum of the first `length` bytes of `stored`, and returns a view of the value in them.
 * @throws CorruptionError if the checksum does not match
 */
export function checkedValue(key: RowKey, stored: Uint8Array, path: string): Uint8Array {
  const valueBytes = stored.length - CRC_BYTES;
  if (valueBytes < 0) {
    throw corrupt(path, key, `it has only ${stored.length} bytes`);
  }
  const value = new Uint8Array(stored.buffer, stored.byteOffset, valueBytes);
  const expected = u32At(stored, valueBytes);
  const keyCrc = crcIn(scratch, 0, putKey(key, scratch, 0));
  const found = crcIn(value, 0, valueBytes, keyCrc);
  if (found !== expected) {
    throw corrupt(path, key, `the checksum is ${hex(found)} instead of ${hex(expected)}`);
  }
  return value;
}

function corrupt(path: string, key: RowKey, problem: string): CorruptionError {
  return new CorruptionError(`row ${JSON.stringify(key)} in ${path} is corrupt: ${problem}; ${CORRUPTION_HINT}`);
}
