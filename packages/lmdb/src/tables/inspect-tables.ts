/**
 * Reads declared tables from a backup, without the application's code. A backup lists the fields of its indexes and the
 * defaults. The fields of a key are found in the rows: they are those that equal the parts of the stored key in every row.
 * If two fields do, either selects the same rows.
 */

import { type LogId, StorageError } from 'zlayer-consensus';
import type { OfflineOptions, StoredRow } from 'zlayer-consensus/offline';
import { checkOptions, FUNCTION, openState, required, SIGNAL, STRING, ValueCodec } from 'zlayer-consensus/toolkit';
import { CATALOGUE_TABLE, RESERVED_TABLE_PREFIX } from '../app/library-tables.ts';
import { keyBytes, type RowKey, tablePrefix } from '../rows/state-key.ts';
import { decodeStoredRows, openStateReader } from '../store/state-reader.ts';
import type { StoredCatalogue } from './catalogue.ts';
import { complete } from './defaults.ts';
import { type RowsSelection, resolveSelection, type TableDescription } from './description.ts';
import { ANY_TEXT_VERSION, type AnyRow, entryOf, type Index, indexOf, isRow, type Order } from './keys.ts';
import { boundsOf } from './selection.ts';

/** The options of `inspectTables`. */
export interface InspectTablesOptions extends Pick<OfflineOptions, 'signal' | 'onProgress'> {
  /** A backup file, or the data directory of a stopped node. */
  readonly path: string;
}

/** The result of `inspectTables`. */
export interface InspectedTables {
  /** The last entry that the state includes. */
  readonly position: LogId;
  /** True if the directory's log has entries after `position`. */
  readonly hasLaterEntries: boolean;
  /** The tables that have a row, an index or a default, except those whose values do not contain their keys. */
  readonly tables: readonly TableDescription[];
  /**
   * Reads the state again, and yields the selected rows with their defaults. With `by` or `reverse`, it sorts them in memory.
   * @throws TypeError or RangeError if the selection does not fit the tables
   */
  rows(selection: RowsSelection): AsyncIterable<Record<string, unknown>>;
}

/** For each part of a table's key, the fields that may hold it. */
type Candidates = readonly (readonly string[])[];

interface Survey {
  readonly read: () => AsyncIterable<StoredRow>;
  readonly catalogue: StoredCatalogue;
  readonly keys: ReadonlyMap<string, Candidates>;
}

const values = new ValueCodec('value');

/**
 * Reads the declared tables in a backup, or in the directory of a stopped node. It changes no data, and checks the
 * whole state before it resolves.
 * @throws StorageError if the state is not in LMDB, and the errors of `inspectState`
 */
export async function inspectTables(options: InspectTablesOptions): Promise<InspectedTables> {
  checkOptions('inspectTables', options, { path: required(STRING), signal: SIGNAL, onProgress: FUNCTION });
  const { position, hasLaterEntries, storedRows } = await openState({ ...options, openStateReader, decodeStoredRows });
  if (storedRows === null) {
    throw new StorageError(`${options.path} has no declared tables: use \`zlayer-consensus inspect --state\``);
  }
  const survey = await surveyOf(storedRows);
  const tables = describe(survey);
  return { position, hasLaterEntries, tables, rows: (selection) => select(survey, tables, selection) };
}

async function surveyOf(read: Survey['read']): Promise<Survey> {
  const keys = new Map<string, Candidates>();
  let catalogue: StoredCatalogue = { isUsed: false, indexes: [] };
  for await (const { table, key, bytes } of read()) {
    if (table === CATALOGUE_TABLE) {
      // Safe: only `Catalogue.store` and `tableWriter` write this row.
      catalogue = values.decode(bytes) as StoredCatalogue;
    }
    if (table === null || table.startsWith(RESERVED_TABLE_PREFIX)) {
      continue;
    }
    const known = keys.get(table);
    if (known === undefined || known.some((fields) => fields.length > 1)) {
      const value = values.decode(bytes);
      const row = isRow(value) ? value : {};
      const fieldsOf = (part: unknown, at: number): string[] =>
        (known?.[at] ?? Object.keys(row)).filter((field) => row[field] === part);
      keys.set(table, [key].flat().map(fieldsOf));
    }
  }
  return { read, catalogue, keys };
}

function readyIndexesOf({ indexes }: StoredCatalogue, table: string): Index[] {
  return indexes
    .filter((index) => index.table === table && index.status.state === 'ready')
    .map((each) => indexOf(each));
}

function describe({ catalogue, keys }: Survey): TableDescription[] {
  const listed = [...catalogue.indexes.filter(({ status }) => status.state === 'ready'), ...(catalogue.defaults ?? [])];
  return [...new Set([...keys.keys(), ...listed.map(({ table }) => table)])]
    .filter((name) => keys.get(name)?.every((fields) => fields.length > 0) ?? true)
    .sort()
    .map((name) => ({
      name,
      key: keyFieldsOf(keys.get(name) ?? [], []),
      indexes: readyIndexesOf(catalogue, name).map(({ fields, kind }) => ({
        name: null,
        fields,
        isUnique: kind === 'unique',
      })),
    }));
}

/** Chooses a different field for each part of a key, if possible one of `preferred`. */
function keyFieldsOf(candidates: Candidates, preferred: readonly string[]): string[] {
  const chosen: string[] = [];
  for (const fields of candidates) {
    const free = fields.filter((field) => !chosen.includes(field));
    chosen.push(free.find((field) => preferred.includes(field)) ?? free[0] ?? '');
  }
  return chosen;
}

async function* select(
  { read, catalogue, keys }: Survey,
  tables: readonly TableDescription[],
  selection: RowsSelection,
): AsyncGenerator<AnyRow, void> {
  const {
    table: { name },
    index: described,
    bounds,
  } = resolveSelection(tables, selection);
  const candidates = keys.get(name);
  if (candidates === undefined) {
    return;
  }
  const fields = keyFieldsOf(candidates, Object.keys(Object(bounds.prefix)));
  const primary: Order = { kind: 'key', table: name, name: null, fields, prefix: tablePrefix(name) };
  const index = readyIndexesOf(catalogue, name).find((each) => each.fields === described?.fields);
  const { from, to, isReverse } = boundsOf(index ?? primary, 'range', bounds, ANY_TEXT_VERSION);
  const defaults = catalogue.defaults?.filter(({ table }) => table === name) ?? [];
  // Safe: the table's values are objects.
  const rowOf = (bytes: Uint8Array): AnyRow => complete(values.decode(bytes) as AnyRow, defaults);
  const unsorted: [at: RowKey, bytes: Uint8Array][] = [];
  for await (const { table, key, bytes } of read()) {
    if (table !== name) {
      continue;
    }
    const at =
      index === undefined ? keyBytes(key, primary.prefix) : entryOf(index, rowOf(bytes), key, ANY_TEXT_VERSION);
    const isSelected = typeof at === 'string' && from <= at && at < to;
    if (isSelected && index === undefined && !isReverse) {
      yield rowOf(bytes);
    } else if (isSelected) {
      // The bytes are a view of a large buffer.
      unsorted.push([at, new Uint8Array(bytes)]);
    }
  }
  const sorted = unsorted.sort(([one], [other]) => (one < other ? -1 : 1));
  for (const [, bytes] of isReverse ? sorted.reverse() : sorted) {
    yield rowOf(bytes);
  }
}
