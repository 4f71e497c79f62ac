/** The actions behind `zlayer-consensus rows` and the dashboard's page of tables. */

import type { CallOptions, JsonValue } from 'zlayer-consensus';
import type { ExtensionAction } from 'zlayer-consensus/extension';
import { describeValue, POSITIVE, toTaggedJson } from 'zlayer-consensus/toolkit';
import { type RowsSelection, resolveSelection, type TableDescription } from './description.ts';
import type { Schema } from './schema.ts';
import type { Selection } from './selection.ts';
import type { Page } from './types.ts';

/** Runs a query on the node. */
export type ReadTablesOnNode = <T>(query: (database: unknown) => T, options: CallOptions) => Promise<T>;

interface Pages {
  page(selection: Selection): Page<object>;
}

interface OpenTable extends Pages {
  readonly by: Readonly<Record<string, Pages & { readonly isReady: boolean }>>;
}

/** A page is read in one turn of the event loop, so it ends at either limit. The length is that of its JSON. */
const PAGE_ROWS_MAX = 1000;
const PAGE_LENGTH = 2 ** 20;

/** The length of a page is checked after at most this many rows. The first steps are smaller, as rows may be large. */
const STEP_ROWS = 25;

/** Fits a prefix, two bounds and a cursor of the longest keys. */
const BODY_BYTES_MAX = 64 * 1024;

export function tableActions(schema: Schema, read: ReadTablesOnNode): Map<string, ExtensionAction> {
  const listTables: ExtensionAction = (_args, options) => read((database) => describe(schema, database), options);
  const readRows: ExtensionAction = (args, options) => read((database) => pageOf(schema, database, args), options);
  const rules = { isReadOnly: true, bodyBytesMax: BODY_BYTES_MAX, loggedArguments: (args: object): object => args };
  return new Map([
    ['listTables', Object.assign(listTables, rules)],
    ['readRows', Object.assign(readRows, rules)],
  ]);
}

function tableIn(database: unknown, name: string): OpenTable {
  // Safe: the database has a table for each name in the schema.
  return Object(database)[name] as OpenTable;
}

function describe(schema: Schema, database: unknown): TableDescription[] {
  return Array.from(schema.tables.values(), ({ table, fields: key, indexes }) => ({
    name: table,
    key,
    indexes: indexes
      .filter(({ name }) => tableIn(database, table).by[name]?.isReady === true)
      .map(({ name, fields, kind }) => ({ name, fields, isUnique: kind === 'unique' })),
  }));
}

function pageOf(schema: Schema, database: unknown, args: Readonly<Record<string, unknown>>): Page<JsonValue> {
  const { limit = PAGE_ROWS_MAX, cursor, ...selection } = args;
  if (typeof limit !== 'number' || !POSITIVE.accepts(limit)) {
    throw new RangeError(`limit must be ${POSITIVE.expected}, not ${describeValue(limit)}`);
  }
  // Safe: `resolveSelection` checks it.
  const { table, index, bounds } = resolveSelection(describe(schema, database), selection as unknown as RowsSelection);
  const opened = tableIn(database, table.name);
  const pages = index === null ? opened : (opened.by[String(index.name)] ?? opened);
  const count = Math.min(limit, PAGE_ROWS_MAX);
  const items: JsonValue[] = [];
  let length = 0;
  let step = pages.page({ ...bounds, cursor, limit: 1 });
  for (;;) {
    // The copy has a prototype, so that the row's fields are never inside a tag.
    const rows = step.items.map((row) => toTaggedJson({ ...row }));
    items.push(...rows);
    length += JSON.stringify(rows).length;
    if (step.next === null || items.length === count || length >= PAGE_LENGTH) {
      return { items, next: step.next };
    }
    step = pages.page({ ...bounds, cursor: step.next, limit: Math.min(STEP_ROWS, items.length, count - items.length) });
  }
}
