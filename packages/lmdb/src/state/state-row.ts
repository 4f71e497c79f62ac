/**
 * A row as LMDB keeps it. LMDB has no checksums of its own: what the disk changed would come back as a value.
 *
 * ```text
 *   value | CRC-32 of key and value : u32
 * ```
 */
import { CorruptionError } from 'zlayer-consensus';
import { crcIn, DAMAGE_CURE, hex } from 'zlayer-consensus/internal';
import type { RowChange } from './sorted-changes.ts';
import type { RowKey } from './state-key.ts';
import { putKey, ROW_KEY_BYTES_MAX } from './state-key.ts';

/** What is stored under a key, or `null` for nothing. */
export type StoredRow = readonly [key: RowKey, stored: Buffer | null];

const CRC_BYTES = 4;

const scratch = Buffer.alloc(ROW_KEY_BYTES_MAX);

/** All in one piece of memory, because LMDB's binding asks for the address of each piece. Belongs to the caller. */
export function sealRows(changes: readonly RowChange[]): readonly StoredRow[] {
  let sizeBytes = 0;
  for (const [key, value] of changes) {
    if (value !== null) {
      sizeBytes += key.length + value.byteLength + CRC_BYTES;
    }
  }
  const slab = Buffer.allocUnsafeSlow(sizeBytes);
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
    slab.writeUInt32LE(crcIn(slab, at, end), end);
    at = end + CRC_BYTES;
    stored.push([key, slab.subarray(start, at)]);
  }
  return stored;
}

/**
 * A view of the value.
 * @throws CorruptionError
 */
export function openRow(key: RowKey, stored: Buffer, place: string): Uint8Array {
  const valueBytes = stored.byteLength - CRC_BYTES;
  if (valueBytes < 0) {
    throw damaged(place, key, `it has ${stored.byteLength} bytes`);
  }
  const value = new Uint8Array(stored.buffer, stored.byteOffset, valueBytes);
  const expected = stored.readUInt32LE(valueBytes);
  const found = crcIn(value, 0, valueBytes, crcIn(scratch, 0, putKey(key, scratch, 0)));
  if (found !== expected) {
    throw damaged(place, key, `the checksum is ${hex(found)} instead of ${hex(expected)}`);
  }
  return value;
}

function damaged(place: string, key: RowKey, problem: string): CorruptionError {
  return new CorruptionError(`row ${JSON.stringify(key)} in ${place} is damaged: ${problem}; ${DAMAGE_CURE}`);
}
