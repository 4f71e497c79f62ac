/**
 * Adds and removes indexes in the entry that activates a request version. A version is therefore active only together
 * with its complete indexes, and the trial of its migration finds a row that an index refuses.
 */

import { keyOf, tablePrefix } from '../state-key.ts';
import { Catalogue, type ListedIndex, READY } from './catalogue.ts';
import { allRowsOf, type EncodedRows } from './encoded-rows.ts';
import { addEntry } from './entries.ts';
import type { Index } from './keys.ts';
import type { Schema } from './schema.ts';

/**
 * The entries that one version may add and remove. They must fit in memory, and writes wait meanwhile. A later release
 * may raise this limit, but must not lower it.
 */
const ACTIVATION_ENTRIES_MAX = 250_000;

/** @throws Error if an index refuses a row, or there are too many */
export function activate(schema: Schema, rows: EncodedRows, before: Catalogue, version: number): void {
  const added = schema.indexesAt(version).filter(({ sinceVersion }) => sinceVersion === version);
  const ended = before.indexes.filter(({ id }) => schema.indexes.get(id)?.untilVersion === version);
  const sources = [...added.map(({ table }) => tablePrefix(table)), ...ended.map(({ prefix }) => prefix)];
  const count = sources.reduce((sum, prefix) => sum + rows.count(allRowsOf(prefix)), 0);
  if (count > ACTIVATION_ENTRIES_MAX) {
    throw new RangeError(`it would add or remove ${count} entries of indexes; the limit is ${ACTIVATION_ENTRIES_MAX}`);
  }
  const indexes: ListedIndex[] = before.indexes.filter((index) => !ended.includes(index));
  for (const index of ended) {
    for (const [entry] of rows.range(allRowsOf(index.prefix))) {
      rows.remove(entry);
    }
    if (before.isUsed) {
      indexes.push({ ...index, status: { state: 'ended', untilVersion: version } });
    }
  }
  for (const index of added) {
    fill(rows, index);
    indexes.push({ ...index, status: READY });
  }
  // An empty state stays empty, as it does in a later release that has no reason to run this function.
  if (!rows.isEmpty) {
    new Catalogue(indexes, before.isUsed).store(rows);
  }
}

function fill(rows: EncodedRows, index: Index): void {
  const prefix = tablePrefix(index.table);
  for (const [at, bytes] of rows.range(allRowsOf(prefix))) {
    const key = keyOf(prefix, at);
    const problem = addEntry(rows, index, Object(rows.decode(bytes)), key);
    if (problem !== null) {
      throw new Error(`the row ${JSON.stringify(key)} cannot be indexed: ${problem.message}`);
    }
  }
}
