/**
 * The checksum of a state is the sum of its rows' hashes. A change subtracts the old row's hash and adds the new row's
 * hash. The checksum is therefore always available without reading the whole state.
 *
 * A *scrub* reads all rows in key order, a few at a time, and sums them again. A change to a row that the scrub has
 * already passed also updates the scrub's sum, so the scrub needs no open read transaction. At the last row the two
 * sums must be equal. The comparison detects lost and outdated rows, which the CRC in each row cannot reveal.
 *
 * ```text
 *   rows      a b c d e f g h
 *   total     <------------->
 *   scrubbed  <----->            up to the row `d`
 * ```
 *
 * Release 0.1.0 stores no sum. For a state that it wrote, the total is unknown until the first scrub has computed it.
 */

import { CorruptionError } from 'zlayer-consensus';
import { CORRUPTION_HINT, hashOfEntry, hex } from 'zlayer-consensus/toolkit';
import type { Row } from './sorted-changes.ts';
import { ALL_ROWS, RECORDS, type RowKey } from './state-key.ts';

export interface RowSum {
  /** The sum of the hashes, modulo 2^32. */
  readonly hash: number;
  /** The total size of the encoded values. It may differ between equal states. */
  readonly sizeBytes: number;
}

/** The share of one row in the sums, before and after it was changed. */
export interface SumChange {
  readonly before: RowSum;
  readonly after: RowSum;
}

export interface RowSums {
  /** The sum of all rows, or `null` while it is unknown. */
  readonly total: RowSum | null;
  /** The sum of the rows up to and including `scrubbedKey`. */
  readonly scrubbed: RowSum;
  readonly scrubbedKey: RowKey;
}

export const NO_ROWS: RowSum = Object.freeze({ hash: 0, sizeBytes: 0 });

/** Returns the sums of a state before a scrub. */
export function sumsOf(total: RowSum | null): RowSums {
  return { total, scrubbed: NO_ROWS, scrubbedKey: ALL_ROWS.from };
}

export function addRows(sum: RowSum, rows: readonly Row[]): RowSum {
  let { hash, sizeBytes } = sum;
  for (const [key, value] of rows) {
    hash = (hash + hashOfRow(key, value)) >>> 0;
    sizeBytes += value.byteLength;
  }
  return { hash, sizeBytes };
}

/** Returns the share of one row in the sums. */
export function sumOfRow(key: RowKey, value: Uint8Array | null): RowSum {
  return { hash: hashOfRow(key, value), sizeBytes: value?.byteLength ?? 0 };
}

/** Returns the sums after `changes`. */
export function addChanges(
  { total, scrubbed, scrubbedKey }: RowSums,
  changes: ReadonlyMap<RowKey, SumChange>,
): RowSums {
  const newTotal = { ...(total ?? NO_ROWS) };
  const newScrubbed = { ...scrubbed };
  for (const [key, { before, after }] of changes) {
    const hash = after.hash - before.hash;
    const sizeBytes = after.sizeBytes - before.sizeBytes;
    newTotal.hash = (newTotal.hash + hash) >>> 0;
    newTotal.sizeBytes += sizeBytes;
    if (key <= scrubbedKey) {
      newScrubbed.hash = (newScrubbed.hash + hash) >>> 0;
      newScrubbed.sizeBytes += sizeBytes;
    }
  }
  return { total: total && newTotal, scrubbed: newScrubbed, scrubbedKey };
}

/**
 * Compares the sum of all rows that were read from the state at `path` with its total, if that is known.
 * @throws CorruptionError if they differ
 */
export function checkTotal(found: RowSum, total: RowSum | null, path: string): void {
  if (total !== null && (found.hash !== total.hash || found.sizeBytes !== total.sizeBytes)) {
    const [actual, expected] = [found, total].map(({ hash, sizeBytes }) => `${hex(hash)} (${sizeBytes} bytes)`);
    const problem = `the checksum of its rows is ${actual} instead of ${expected}`;
    throw new CorruptionError(`the state in ${path} is corrupt: ${problem}; ${CORRUPTION_HINT}`);
  }
}

/**
 * Hashes a row, ignoring the order of its value's properties. The library's own records, such as sessions, count as 0,
 * because the node adds them to the checksum separately.
 */
function hashOfRow(key: RowKey, value: Uint8Array | null): number {
  return value === null || key.startsWith(RECORDS) ? 0 : hashOfEntry(key, value);
}
