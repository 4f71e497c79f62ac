/** Fills declared tables in the function `convert` of `convertStoppedCluster`. */

import { CATALOGUE_TABLE } from '../app/library-tables.ts';
import { keyOf, type RowKey } from '../rows/state-key.ts';
import { encodeRowValue } from '../rows/state-transaction.ts';
import { CATALOGUE_KEY, Catalogue } from '../tables/catalogue.ts';
import {
  ANY_TEXT_VERSION,
  type AnyRow,
  DuplicateKeyError,
  entryOf,
  type Index,
  keyOfNewRow,
  type Order,
} from '../tables/keys.ts';
import { Schema } from '../tables/schema.ts';
import type { Database, Declarations } from '../tables/types.ts';
import { DECLARED_ACCESS, type DeclaredAccess, type TableWriter } from './convert-cluster.ts';

/**
 * Returns declared tables for the function `convert` of `convertStoppedCluster`. They have only `insert`, which refuses
 * duplicates, and writes the indexes of the stopped cluster's active version. The keys of all rows are kept in the heap.
 *
 * @param tables - All declarations of the release that will run the converted state.
 * @param rows - The second argument of `convert`.
 * @throws TypeError if it is called twice, or if `rows.table` has opened one of these tables
 */
export function tableWriter<Tables extends Declarations>(
  tables: Tables,
  rows: TableWriter,
): { readonly [Name in keyof Tables]: Pick<Database<Tables>[Name], 'insert' & keyof Database<Tables>[Name]> } {
  const schema = new Schema(tables);
  const { version, claim }: DeclaredAccess = Reflect.get(rows, DECLARED_ACCESS);
  const catalogue = Catalogue.declaredAt(schema, version, true);
  const addCatalogue = claim(CATALOGUE_TABLE);
  if (!catalogue.isEmpty) {
    addCatalogue(CATALOGUE_KEY, encodeRowValue(catalogue.toStored()));
  }
  const writers = Array.from(schema.tables, ([name, table]) => {
    return [name, { insert: inserterOf(table, catalogue.maintainedFor(name), claim(name)) }];
  });
  return Object.fromEntries(writers);
}

function inserterOf(table: Order, indexes: readonly Index[], add: ReturnType<DeclaredAccess['claim']>): unknown {
  const taken = new Map<Order, Set<RowKey>>();
  for (const order of [table, ...indexes.filter(({ kind }) => kind === 'unique')]) {
    taken.set(order, new Set());
  }
  return (row: AnyRow): AnyRow => {
    const at = keyOfNewRow(table, row, ANY_TEXT_VERSION);
    const key = keyOf(table.prefix, at);
    const writes = [{ order: table, at, bytes: encodeRowValue(row) }];
    for (const index of indexes) {
      const entry = entryOf(index, row, key, ANY_TEXT_VERSION);
      if (typeof entry !== 'string') {
        throw entry;
      }
      writes.push({ order: index, at: entry, bytes: encodeRowValue(key) });
    }
    const duplicate = writes.find((write) => taken.get(write.order)?.has(write.at));
    if (duplicate !== undefined) {
      throw new DuplicateKeyError(duplicate.order, row);
    }
    for (const write of writes) {
      taken.get(write.order)?.add(write.at);
      add(write.at, write.bytes);
    }
    return row;
  };
}
