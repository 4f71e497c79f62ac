/**
 * Changes the indexes in the entry that activates a request version. A version is active only together with its complete
 * indexes, and the trial of its migration finds the rows that an index refuses. Steps have filled the indexes before.
 *
 * From cluster version 8 on, the entry says which indexes the version adds and ends (`VersionDeclarations`). That text is a
 * stored format: see docs/internals/formats.md.
 */

import { allRowsOf, type EncodedRows } from '../rows/encoded-rows.ts';
import { keyBytes, type StateKey, tablePrefix } from '../rows/state-key.ts';
import { type Catalogue, READY } from './catalogue.ts';
import type { FieldDefault } from './defaults.ts';
import { addEntry } from './entries.ts';
import { type Index, type IndexIdentity, identityOf, indexOf, labelOf } from './keys.ts';
import type { Schema } from './schema.ts';
import { clear, fill } from './steps.ts';

/** The rows that an activation before cluster version 8 may have had to index. It must not be lowered. */
const OLD_ACTIVATION_ROWS_MAX = 250_000;

/** The number of refused rows that an error names. */
const NAMED_ROWS_MAX = 5;

/** What one version does to the indexes, and the defaults that it adds. */
export interface IndexChanges<Of = Index> {
  readonly added: readonly Of[];
  readonly ended: readonly Of[];
  readonly defaults: readonly FieldDefault[];
}

export const NO_CHANGES: IndexChanges = Object.freeze({ added: [], ended: [], defaults: [] });

/** Returns the changes that this release declares for a version. */
export function changesAt(schema: Schema, version: number): IndexChanges {
  const indexes = [...schema.indexes.values()];
  return {
    added: indexes.filter(({ sinceVersion }) => sinceVersion === version),
    ended: indexes.filter(({ untilVersion }) => untilVersion === version),
    defaults: schema.defaults.filter(({ sinceVersion }) => sinceVersion === version),
  };
}

export function encodeChanges({ added, ended, defaults }: IndexChanges): string {
  return JSON.stringify({ added: added.map(identityOf), ended: ended.map(identityOf), defaults });
}

/** The schema only supplies the names of the indexes, for messages. */
export function decodeChanges(schema: Schema, text: string): IndexChanges {
  const { added, ended, defaults }: IndexChanges<IndexIdentity> = JSON.parse(text);
  const named = (identity: IndexIdentity): Index => schema.indexes.get(indexOf(identity).id) ?? indexOf(identity);
  return { added: added.map(named), ended: ended.map(named), defaults };
}

/** True if an index can become ready: steps have filled it, or it needs none. */
export function isComplete(rows: EncodedRows, catalogue: Catalogue, index: Index): boolean {
  const status = catalogue.statusOf(index);
  return status === null ? rows.first(allRowsOf(tablePrefix(index.table))) === undefined : status.state === 'filled';
}

/**
 * Lists the new indexes of empty tables. Call it before the first migration, whose writes then maintain them.
 * @throws Error if an index is incomplete. The leader does not try such a version.
 */
export function listFilled(rows: EncodedRows, before: Catalogue, added: readonly Index[]): Catalogue {
  const incomplete = added.find((index) => !isComplete(rows, before, index));
  if (incomplete !== undefined) {
    throw new Error(`${labelOf(incomplete)} has not been filled`);
  }
  return added.reduce((catalogue, index) => catalogue.with(index, { state: 'filled' }), before);
}

/**
 * Like `listFilled`, for an entry before cluster version 8, which completes the fills itself.
 * @throws RangeError if too many rows remain
 */
export function completeFills(rows: EncodedRows, before: Catalogue, added: readonly Index[]): Catalogue {
  let catalogue = before;
  for (const index of added) {
    const listed = catalogue.statusOf(index);
    const begun = listed?.state === 'abandoned' ? clear(rows, index, listed, OLD_ACTIVATION_ROWS_MAX) : listed;
    const status = fill(rows, index, begun, OLD_ACTIVATION_ROWS_MAX);
    if (status.state !== 'filled') {
      throw new RangeError(`${labelOf(index)} lacks more than ${OLD_ACTIVATION_ROWS_MAX} rows: upgrade the library`);
    }
    catalogue = catalogue.with(index, status);
  }
  return catalogue;
}

/**
 * Makes the version's new indexes ready, ends its old ones, and returns the catalogue. Call it after the migration.
 * @param rows - Their changes must count against the budget.
 * @throws Error if a new index still refuses rows
 */
export function activate(
  rows: EncodedRows,
  filled: Catalogue,
  { added, ended }: IndexChanges,
  version: number,
): Catalogue {
  let catalogue = filled;
  for (const index of added) {
    addSkippedRows(rows, index);
    catalogue = catalogue.with(index, READY);
  }
  for (const index of ended) {
    const status = { state: 'ended', untilVersion: version } as const;
    if (!catalogue.isUsed) {
      clear(rows, index, status, Number.POSITIVE_INFINITY);
    }
    catalogue = catalogue.with(index, catalogue.isUsed ? status : null);
  }
  // An empty state stays empty, as it does in a later release that has dropped an index of the first version.
  if (!rows.isEmpty) {
    catalogue.store(rows);
  }
  return catalogue;
}

function addSkippedRows(rows: EncodedRows, index: Index): void {
  const problems: string[] = [];
  let refusedCount = 0;
  for (const [at, bytes] of rows.range(allRowsOf(index.skippedPrefix))) {
    // Safe: `addOrSkip` has stored a key.
    const key = rows.decode(bytes) as StateKey;
    const problem = addEntry(rows, index, Object(rows.get(tablePrefix(index.table) + keyBytes(key))), key);
    if (problem === null) {
      rows.remove(at);
    } else {
      refusedCount += 1;
      if (problems.length < NAMED_ROWS_MAX) {
        problems.push(
          `the row ${shortened(JSON.stringify(key), 120)} cannot be indexed: ${shortened(problem.message, 200)}`,
        );
      }
    }
  }
  if (refusedCount > 0) {
    const others = refusedCount > problems.length ? `; and ${refusedCount - problems.length} more` : '';
    const count = refusedCount === 1 ? '1 row' : `${refusedCount} rows`;
    throw new Error(`${labelOf(index)} refuses ${count}: ${problems.join('; ')}${others}`);
  }
}

/** The message of a failed migration has at most 2,000 characters. */
function shortened(text: string, lengthMax: number): string {
  return text.length > lengthMax ? `${text.slice(0, lengthMax)}...` : text;
}
