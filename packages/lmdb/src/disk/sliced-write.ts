/**
 * Writes many changes atomically, but in small LMDB transactions. Sorted slices share pages as well as one large
 * transaction would. Such a transaction would block the event loop, hold all its pages in memory, and double the file.
 *
 * ```text
 *   1. for each slice   store its changes as redo rows
 *   2. once             store the applied position, the sums and the mark: from here on, the state includes the changes
 *   3. for each slice   write its changes, remove its redo rows, and move the mark; the last one removes the mark
 * ```
 *
 * The *mark* is the first key that is not written yet. Redo rows without a mark are left over from a crash, and mean
 * nothing. Both are a stored format: see docs/internals/formats.md.
 */

import type { Transaction } from 'lmdb';
import { CorruptionError } from 'zlayer-consensus';
import type { AppliedState } from 'zlayer-consensus/ports';
import { CORRUPTION_HINT, putU32, u32At } from 'zlayer-consensus/toolkit';
import type { RowSums } from '../rows/row-sums.ts';
import type { Row, RowChange } from '../rows/sorted-changes.ts';
import { BEYOND, keyOf, putKey, type RowKey, type RowRange, rowKey, rowRange } from '../rows/state-key.ts';
import type { StateEnvironment } from './state-environment.ts';

/** Earlier releases ignore redo rows, so a state may have them only once it has stored this cluster version. */
export const SLICED_CLUSTER_VERSION = 8;

/** A slice ends when it reaches either limit. */
export const SLICE_MAX: { readonly changes: number; readonly bytes: number } = Object.freeze({
  changes: 4096,
  bytes: 2 * 1024 * 1024,
});

/** A redo row fills one page of 4 KiB, so LMDB never has to find adjacent free pages. */
const PIECE_BYTES = 4064;

/** The offsets in the record of one change. `valueSize` is the size plus 1, or 0 for a removal. The value follows the key. */
const CHANGE = Object.freeze({ keySize: 0, valueSize: 4, key: 8 });

/** These sort before all rows of the state. */
const MARK_KEY: RowKey = '\x01mark/1';
const REDO_PREFIX: RowKey = '\x01redo/1';
const REDO_ROWS: RowRange = Object.freeze({ from: REDO_PREFIX, to: REDO_PREFIX + BEYOND, isReverse: false });

/** The share of a write's time that its redo rows take. */
const REDO_SHARE = 0.2;

type Slice = readonly RowChange[];

export interface SlicedChanges {
  /** Returns the changes in key order. It is called twice, and must give the same changes. */
  readonly changes: () => Iterable<RowChange>;
  readonly count: number;
  readonly applied: AppliedState;
  readonly sums: RowSums;
}

/** Yields the share of the work that is done, after each transaction. There must be at least one change. */
export async function* writeInSlices(
  environment: StateEnvironment,
  { changes, count, applied, sums }: SlicedChanges,
): AsyncGenerator<number, void> {
  const written: { readonly firstKey: RowKey | undefined; readonly redoKeys: readonly RowKey[] }[] = [];
  let doneCount = 0;
  for (const slice of slicesOf(changes())) {
    const pieces = piecesOf(written.length, slice);
    written.push({ firstKey: slice[0]?.[0], redoKeys: pieces.map(([key]) => key) });
    doneCount += slice.length;
    await environment.writeRows(pieces);
    yield (REDO_SHARE * doneCount) / count;
  }
  await environment.write([markAt(written[0]?.firstKey)], applied, sums);
  yield REDO_SHARE;
  let number = 0;
  for (const slice of slicesOf(changes())) {
    await writeSlice(environment, slice, written[number]?.redoKeys ?? [], written[number + 1]?.firstKey);
    number += 1;
    yield 1 - ((1 - REDO_SHARE) * (written.length - number)) / written.length;
  }
}

/** Completes a write that a crash has interrupted, or removes its beginning. It can be interrupted itself. */
export async function finishSlicedWrite(environment: StateEnvironment): Promise<void> {
  const isCommitted = firstUnwrittenKey(environment) !== null;
  let stored = storedSliceFrom(environment, 0, null);
  while (stored !== null) {
    const { number, pieces } = stored;
    const redoKeys = pieces.map(([key]) => key);
    stored = storedSliceFrom(environment, number + 1, null);
    if (isCommitted) {
      const nextKey = stored === null ? undefined : changesOf(environment, stored.pieces)[0]?.[0];
      await writeSlice(environment, changesOf(environment, pieces), redoKeys, nextKey);
    } else {
      await writeSlice(environment, [], redoKeys, undefined);
    }
  }
  if (firstUnwrittenKey(environment) !== null) {
    throw corrupt(environment);
  }
}

/** Returns the first key that a sliced write has yet to write, or `null` if the rows are complete. */
export function firstUnwrittenKey(environment: StateEnvironment, view: Transaction | null = null): RowKey | null {
  const mark = environment.get(MARK_KEY, view);
  return mark && Buffer.from(mark).toString('latin1');
}

/** Yields the changes that belong to the state but are not in its rows yet, in key order. */
export function* unwrittenChanges(environment: StateEnvironment, view: Transaction): Generator<RowChange, void> {
  let stored = firstUnwrittenKey(environment, view) === null ? null : storedSliceFrom(environment, 0, view);
  while (stored !== null) {
    yield* changesOf(environment, stored.pieces);
    stored = storedSliceFrom(environment, stored.number + 1, view);
  }
}

function writeSlice(
  environment: StateEnvironment,
  slice: Slice,
  redoKeys: readonly RowKey[],
  nextKey: RowKey | undefined,
): Promise<void> {
  return environment.writeRows([markAt(nextKey), ...redoKeys.map((key): RowChange => [key, null]), ...slice]);
}

function markAt(key: RowKey | undefined): RowChange {
  return [MARK_KEY, key === undefined ? null : Buffer.from(key, 'latin1')];
}

function* slicesOf(changes: Iterable<RowChange>): Generator<Slice, void> {
  let slice: RowChange[] = [];
  let sizeBytes = 0;
  for (const change of changes) {
    slice.push(change);
    sizeBytes += recordBytesOf(change);
    if (slice.length === SLICE_MAX.changes || sizeBytes >= SLICE_MAX.bytes) {
      yield slice;
      slice = [];
      sizeBytes = 0;
    }
  }
  if (slice.length > 0) {
    yield slice;
  }
}

function recordBytesOf(change: RowChange): number {
  return CHANGE.key + change[0].length + (change[1]?.length ?? 0);
}

/** Returns the redo rows of a slice. */
function piecesOf(number: number, slice: Slice): Row[] {
  const bytes = Buffer.allocUnsafeSlow(slice.reduce((sum, change) => sum + recordBytesOf(change), 0));
  let at = 0;
  for (const [key, value] of slice) {
    putU32(bytes, at + CHANGE.keySize, key.length);
    putU32(bytes, at + CHANGE.valueSize, value === null ? 0 : value.length + 1);
    at = putKey(key, bytes, at + CHANGE.key);
    if (value !== null) {
      bytes.set(value, at);
      at += value.length;
    }
  }
  return Array.from({ length: Math.ceil(at / PIECE_BYTES) }, (_, piece) => [
    rowKey(REDO_PREFIX, [number, piece]),
    bytes.subarray(piece * PIECE_BYTES, (piece + 1) * PIECE_BYTES),
  ]);
}

/** Returns the redo rows of the first slice that has at least this number, or `null` if there is none. */
function storedSliceFrom(
  environment: StateEnvironment,
  fromNumber: number,
  view: Transaction | null,
): { readonly number: number; readonly pieces: readonly Row[] } | null {
  const [first] = environment.rows({ ...REDO_ROWS, from: rowKey(REDO_PREFIX, [fromNumber]) }, view);
  if (first === undefined) {
    return null;
  }
  const number = Number([keyOf(REDO_PREFIX, first[0])].flat()[0]);
  return { number, pieces: [...environment.rows(rowRange(REDO_PREFIX, { prefix: [number] }), view)] };
}

/** @throws CorruptionError if a piece is missing, as far as that shows here. The sums of the rows show the rest. */
function changesOf(environment: StateEnvironment, pieces: readonly Row[]): Slice {
  const bytes = Buffer.concat(pieces.map(([, piece]) => piece));
  const changes: RowChange[] = [];
  let at = 0;
  while (at + CHANGE.key <= bytes.length) {
    const valueSize = u32At(bytes, at + CHANGE.valueSize);
    const keyEnd = at + CHANGE.key + u32At(bytes, at + CHANGE.keySize);
    const end = keyEnd + Math.max(0, valueSize - 1);
    changes.push([
      bytes.toString('latin1', at + CHANGE.key, keyEnd),
      valueSize === 0 ? null : bytes.subarray(keyEnd, end),
    ]);
    at = end;
  }
  if (at !== bytes.length) {
    throw corrupt(environment);
  }
  return changes;
}

function corrupt({ path }: StateEnvironment): CorruptionError {
  return new CorruptionError(
    `the state in ${path} is corrupt: an unfinished write lacks redo rows; ${CORRUPTION_HINT}`,
  );
}
