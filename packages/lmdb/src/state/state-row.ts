/**
 * A row as LMDB keeps it. LMDB has no checksums of its own: what the disk changed would come back as a value.
 *
 * ```text
 *   value | CRC-32 of key and value : u32
 * ```
 */
import { CorruptionError } from 'zlayer-consensus';
import { crcIn, DAMAGE_CURE, hex, putU32 } from 'zlayer-consensus/internal';
import type { RowChange } from './sorted-changes.ts';
import { putKey, ROW_KEY_BYTES_MAX, type RowKey } from './state-key.ts';

/** What is stored under a key, or `null` for nothing. */
export type StoredRow = readonly [key: RowKey, stored: Uint8Array | null];

const CRC_BYTES = 4;

/** Larger writes get memory of their own. */
const KEPT_BYTES_MAX = 4 * 1024 * 1024;

const scratch = Buffer.alloc(ROW_KEY_BYTES_MAX);

/** The rows of a write lie in one piece of memory, because LMDB's binding asks for the address of each piece. */
export class RowSealer {
  /** Fresh memory would cost a page fault for every few rows. */
  #kept: Buffer = Buffer.allocUnsafeSlow(0);

  /** Valid until the next call. */
  seal(changes: readonly RowChange[]): readonly StoredRow[] {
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
      // The key only lies there to be covered by the checksum.
      const start = putKey(key, slab, at);
      slab.set(value, start);
      const end = start + value.byteLength;
      putU32(slab, end, crcIn(new Uint8Array(buffer, at, end - at), 0, end - at));
      at = end + CRC_BYTES;
      stored.push([key, new Uint8Array(buffer, start, at - start)]);
    }
    return stored;
  }

  #take(sizeBytes: number): Buffer {
    if (sizeBytes > KEPT_BYTES_MAX) {
      return Buffer.allocUnsafeSlow(sizeBytes);
    }
    if (sizeBytes > this.#kept.byteLength) {
      this.#kept = Buffer.allocUnsafeSlow(Math.min(2 * sizeBytes, KEPT_BYTES_MAX));
    }
    return this.#kept;
  }
}

/**
 * The value, which may be a view.
 * @throws CorruptionError
 */
export function openRow(key: RowKey, stored: Buffer, place: string): Uint8Array {
  const valueBytes = stored.byteLength - CRC_BYTES;
  if (valueBytes < 0) {
    throw damaged(place, key, `it has ${stored.byteLength} bytes`);
  }
  const value = firstBytes(stored, valueBytes);
  const expected = stored.readUInt32LE(valueBytes);
  const found = crcIn(value, 0, valueBytes, crcIn(scratch, 0, putKey(key, scratch, 0)));
  if (found !== expected) {
    throw damaged(place, key, `the checksum is ${hex(found)} instead of ${hex(expected)}`);
  }
  return value;
}

/** V8 keeps up to 64 bytes in its heap, and would move them out for a view: a copy is ten times as fast. */
function firstBytes(stored: Buffer, count: number): Uint8Array {
  if (stored.byteLength > 64) {
    return new Uint8Array(stored.buffer, stored.byteOffset, count);
  }
  const copy = new Uint8Array(count);
  for (let at = 0; at < count; at += 1) {
    copy[at] = stored[at] ?? 0;
  }
  return copy;
}

function damaged(place: string, key: RowKey, problem: string): CorruptionError {
  return new CorruptionError(`row ${JSON.stringify(key)} in ${place} is damaged: ${problem}; ${DAMAGE_CURE}`);
}
