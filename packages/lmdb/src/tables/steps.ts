/**
 * The requests that fill and clear an index in *steps*, between which other writes pass. A step depends on the state and
 * its request alone, and not on the declarations. So the previous release of the application applies it too, and can be
 * started at any time before the index's version is active. The requests are a stored format: see
 * docs/internals/formats.md.
 */

import { keyBytes, keyOf, type RowRange, tablePrefix } from '../rows/state-key.ts';
import type { Catalogue, IndexStatus } from './catalogue.ts';
import { allRowsOf, type EncodedRows } from './encoded-rows.ts';
import { addOrSkip } from './entries.ts';
import { type Index, type IndexIdentity, indexOf } from './keys.ts';
import { after } from './selection.ts';

/** Applying a step too often or too late does no harm. */
export interface Step {
  readonly system: 'fill-index' | 'clear-index';
  readonly index: IndexIdentity;
  /** The most rows to index, or entries to remove. */
  readonly limit: number;
}

export function isStep(request: unknown): request is Step {
  const { system } = Object(request);
  return system === 'fill-index' || system === 'clear-index';
}

export function applyStep(rows: EncodedRows, catalogue: Catalogue, step: Step, activeVersion: number): void {
  const index = indexOf(step.index);
  const status = catalogue.statusOf(index);
  let next = status;
  if (step.system === 'clear-index') {
    next = clear(rows, index, status, step.limit);
  } else if (index.sinceVersion > activeVersion) {
    next = fill(rows, index, status, step.limit);
  }
  catalogue.with(index, next).asUsed().store(rows);
}

/**
 * Returns the rows of the index's table that its fill has not reached. It ends at the row that was the last when it
 * began, or it might never catch up with a table that grows. Writes have indexed the later rows.
 */
export function rowsToFill({ table }: Index, status: IndexStatus | null): RowRange {
  const prefix = tablePrefix(table);
  if (status?.state !== 'filling') {
    return allRowsOf(prefix);
  }
  return { from: prefix + keyBytes(status.nextKey), to: after(prefix + keyBytes(status.endKey)), isReverse: false };
}

/** Begins or continues a fill, and returns the new status. `null` stands for an index that is not listed. */
export function fill(rows: EncodedRows, index: Index, status: IndexStatus | null, limit: number): IndexStatus {
  if (status !== null && status.state !== 'filling') {
    return status;
  }
  const prefix = tablePrefix(index.table);
  const range = rowsToFill(index, status);
  let count = 0;
  for (const [at, bytes] of rows.range(range, limit + 1)) {
    const key = keyOf(prefix, at);
    if (count === limit) {
      const endKey = status?.endKey ?? keyOf(prefix, rows.first({ ...range, isReverse: true }) ?? at);
      return { state: 'filling', nextKey: key, endKey, rowCount: (status?.rowCount ?? 0) + count };
    }
    addOrSkip(rows, index, Object(rows.decode(bytes)), key);
    count += 1;
  }
  return { state: 'filled' };
}

/** Removes entries of an index that has ended, or abandons one that is not ready yet. Returns the new status. */
export function clear(rows: EncodedRows, index: Index, status: IndexStatus | null, limit: number): IndexStatus | null {
  if (status === null || status.state === 'ready') {
    return status;
  }
  let left = limit;
  for (const prefix of [index.prefix, index.skippedPrefix]) {
    for (const [at] of rows.range(allRowsOf(prefix), left)) {
      rows.remove(at);
      left -= 1;
    }
  }
  if (status.state === 'ended') {
    return status;
  }
  return left > 0 ? null : { state: 'abandoned' };
}
