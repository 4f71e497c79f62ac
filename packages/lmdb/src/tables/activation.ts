/**
 * Changes the indexes in the entry that activates a request version. A version is active only together with its complete
 * indexes, and the trial of its migration finds a row that an index refuses. Steps have done the bulk of the work before.
 */

import { keyBytes, type StateKey, tablePrefix } from '../rows/state-key.ts';
import { type Catalogue, READY } from './catalogue.ts';
import { allRowsOf, type EncodedRows } from './encoded-rows.ts';
import { addEntry } from './entries.ts';
import { type Index, labelOf } from './keys.ts';
import type { Schema } from './schema.ts';
import { clear, fill } from './steps.ts';

/**
 * The rows that an activation may still have to index, which must fit in memory. It matters only to a release that does
 * not support the active version, and so can take no steps. A later release may raise it, but must not lower it.
 */
const ACTIVATION_ROWS_MAX = 250_000;

export interface Activation {
  readonly schema: Schema;
  readonly rows: EncodedRows;
  readonly version: number;
}

/**
 * Completes the fills of the version's new indexes. Call it before the migration, whose writes then maintain them.
 * @throws RangeError if too many rows remain
 */
export function completeFills({ schema, rows, version }: Activation, before: Catalogue): Catalogue {
  let catalogue = before;
  for (const index of addedBy(schema, version)) {
    const listed = catalogue.statusOf(index);
    const begun = listed?.state === 'abandoned' ? clear(rows, index, listed, ACTIVATION_ROWS_MAX) : listed;
    const status = fill(rows, index, begun, ACTIVATION_ROWS_MAX);
    if (status.state !== 'filled') {
      const advice = `a release with a versions.min below ${version} fills it in steps`;
      throw new RangeError(`${labelOf(index)} lacks more than ${ACTIVATION_ROWS_MAX} rows: ${advice}`);
    }
    catalogue = catalogue.with(index, status);
  }
  return catalogue;
}

/**
 * Makes the version's new indexes ready, and ends its old ones. Call it after the migration.
 * @throws Error if a new index still refuses a row
 */
export function activate({ schema, rows, version }: Activation, filled: Catalogue): void {
  let catalogue = filled;
  for (const index of addedBy(schema, version)) {
    addSkippedRows(rows, index);
    catalogue = catalogue.with(index, READY);
  }
  for (const index of schema.indexesAt(version - 1).filter(({ untilVersion }) => untilVersion === version)) {
    const ended = { state: 'ended', untilVersion: version } as const;
    if (!catalogue.isUsed) {
      clear(rows, index, ended, Number.POSITIVE_INFINITY);
    }
    catalogue = catalogue.with(index, catalogue.isUsed ? ended : null);
  }
  // An empty state stays empty, as it does in a later release that has no reason to run this function.
  if (!rows.isEmpty) {
    catalogue.store(rows);
  }
}

function addedBy(schema: Schema, version: number): Index[] {
  return schema.indexesAt(version).filter(({ sinceVersion }) => sinceVersion === version);
}

function addSkippedRows(rows: EncodedRows, index: Index): void {
  for (const [at, bytes] of rows.range(allRowsOf(index.skippedPrefix))) {
    // Safe: `addOrSkip` has stored a key.
    const key = rows.decode(bytes) as StateKey;
    const problem = addEntry(rows, index, Object(rows.get(tablePrefix(index.table) + keyBytes(key))), key);
    if (problem !== null) {
      throw new Error(`the row ${JSON.stringify(key)} cannot be indexed: ${problem.message}`);
    }
    rows.remove(at);
  }
}
