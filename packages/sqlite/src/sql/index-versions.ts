/**
 * Records which versions of SQLite have computed the entries of an index on an expression or a virtual column. Two
 * versions can compute different values for the same expression, for example when they convert a floating-point number
 * to text: https://sqlite.org/staleexpridx.html. A node then misses rows that another node has indexed.
 *
 * The replicated table `zlayer_index` has a row for each such index, unless it is unknown which version wrote the
 * index. Creating or rebuilding the index sets the row to the writer's version. A write by a different version adds
 * that version to the row, so the warning about the index remains even after all nodes have returned to the first
 * version. Each change of the table also changes the schema version, which tells connections to read the table again.
 */

import { DatabaseSync } from '../system/node-sqlite.ts';
import { quoteName } from './sql.ts';

export const SQLITE_VERSION: string = readVersion();

export interface ComputedIndex {
  readonly name: string;
  readonly table: string;
  readonly rootPage: number;
  /** The versions of SQLite that may have written entries of the index. Empty if they are unknown. */
  readonly versions: readonly string[];
}

/** The text that is recorded instead of a version when an import finds entries that this SQLite would not compute. */
const OTHER_VERSION = 'a version with different results';
/** SQLite's result code for invalid SQL, such as a call of a function that is not defined. */
const SQLITE_ERROR = 1;

/**
 * Creates the table of versions. It has no row IDs, so writing it does not change the caller's `last_insert_rowid()`.
 */
const CREATE = 'CREATE TABLE IF NOT EXISTS main.zlayer_index (name TEXT PRIMARY KEY, versions TEXT) WITHOUT ROWID';
const OBJECTS = 'SELECT type, name, tbl_name, rootpage, sql FROM main.sqlite_schema WHERE rootpage > 0';
/** Matches the definition of an index on plain column names, without a WHERE clause. Most indexes match. */
const PLAIN_INDEX = /^[^(]*\((?:\s*[\w"`[\]]+(?:\s+(?:asc|desc))?\s*[,)])+\s*$/i;
/**
 * Matches a function call or a converting operator in the WHERE clause of a partial index. A clause that only compares
 * stored values does not match.
 */
const COMPUTATION = /(?<!\b(?:in|and|or|not))(?<=[\w"`\]])\s*\(|[|+*/%]|->|\b(?:like|glob)\b/i;
/** `cid` of an expression in PRAGMA index_xinfo. */
const EXPRESSION = -2;
/** `hidden` of a virtual column in PRAGMA table_xinfo. */
const VIRTUAL = 2;

export function listComputedIndexes(database: DatabaseSync): readonly ComputedIndex[] {
  const objects = database.prepare(OBJECTS).all();
  const definitions = new Map(objects.map(({ name, sql }) => [name, String(sql ?? '')]));
  const rows = definitions.has('zlayer_index') ? database.prepare('SELECT * FROM main.zlayer_index').all() : [];
  const versions = new Map(rows.map((row) => [row['name'], String(row['versions']).split(',')]));
  const indexes: ComputedIndex[] = [];
  for (const { name, tbl_name, rootpage, sql } of objects.filter(({ type }) => type === 'index')) {
    const table = String(tbl_name);
    const virtualColumns = listVirtualColumns(database, table, definitions.get(table) ?? '');
    if (isComputed(database, { name: String(name), definition: String(sql ?? '') }, virtualColumns)) {
      indexes.push({ name: String(name), table, rootPage: Number(rootpage), versions: versions.get(name) ?? [] });
    }
  }
  return indexes;
}

interface VirtualColumn {
  readonly cid: unknown;
  /** In lower case. */
  readonly name: string;
}

function listVirtualColumns(database: DatabaseSync, table: string, definition: string): readonly VirtualColumn[] {
  const mayHaveGeneratedColumns = /\bas\b/i.test(definition);
  if (!mayHaveGeneratedColumns) {
    return [];
  }
  const columns = database.prepare(`PRAGMA main.table_xinfo(${quoteName(table)})`).all();
  const virtual = columns.filter(({ hidden }) => hidden === VIRTUAL);
  return virtual.map(({ cid, name }) => ({ cid, name: String(name).toLowerCase() }));
}

/** True if the keys or the WHERE clause of an index use a computed value. The index of a constraint has no definition. */
function isComputed(
  database: DatabaseSync,
  { name, definition }: { readonly name: string; readonly definition: string },
  virtualColumns: readonly VirtualColumn[],
): boolean {
  const namesOnlyColumns = definition === '' || PLAIN_INDEX.test(definition);
  if (namesOnlyColumns && virtualColumns.length === 0) {
    return false;
  }
  const keyColumns = database.prepare(`PRAGMA main.index_xinfo(${quoteName(name)})`).all();
  const keys: readonly unknown[] = keyColumns.map(({ cid }) => cid);
  const condition = /\bwhere\b(.*)/is.exec(definition)?.[1]?.toLowerCase() ?? '';
  const isUsed = (column: VirtualColumn): boolean => keys.includes(column.cid) || condition.includes(column.name);
  return keys.includes(EXPRESSION) || COMPUTATION.test(condition) || virtualColumns.some(isUsed);
}

/**
 * Returns a warning about the indexes that another version may have written, or null if there are none. The caller puts
 * the subject, such as "node 1", before the text.
 */
export function describeSuspectIndexes(indexes: readonly ComputedIndex[]): string | null {
  const suspect = indexes
    .filter(({ versions }) => versions.join() !== SQLITE_VERSION)
    .map(({ name, versions }) => `${name} (written by ${versions.join(' and ') || 'an unknown version'})`);
  return suspect.length === 0
    ? null
    : `has SQLite ${SQLITE_VERSION}, which may compute other entries for the index ${suspect.join(', ')}, so queries ` +
        'may miss rows: once all nodes have the same version of Node.js, run REINDEX for each such index';
}

/**
 * Records this version as a writer of the computed indexes. Call it before a commit, with the indexes at the beginning
 * and at the end of the transaction. Returns true if `zlayer_index` was changed.
 */
export function recordWrite(
  database: DatabaseSync,
  { before, after }: Readonly<Record<'before' | 'after', readonly ComputedIndex[]>>,
): boolean {
  let hasChanged = false;
  for (const { name, versions } of after) {
    const isNew = before !== after && !before.some((index) => index.name === name);
    const hasOnlyOtherVersions = versions.length > 0 && !versions.includes(SQLITE_VERSION);
    if (isNew || hasOnlyOtherVersions) {
      const earlierVersions = isNew ? [] : versions;
      record(database, name, [...earlierVersions, SQLITE_VERSION]);
      hasChanged = true;
    }
  }
  return hasChanged;
}

/**
 * Records this version as the only writer of the indexes that the successful REINDEX statement `text` has rebuilt.
 * Returns true if `zlayer_index` was changed.
 */
export function recordReindex(database: DatabaseSync, text: string): boolean {
  // REINDEX may name an index, a table or a collation, so look up which indexes the compiled statement clears:
  // https://sqlite.org/opcode.html#Clear
  const steps = database.prepare(`EXPLAIN ${text}`).all();
  const rootPages = steps.filter(({ opcode, p2 }) => opcode === 'Clear' && p2 === 0).map(({ p1 }) => p1);
  const rebuilt = listComputedIndexes(database).filter(({ rootPage }) => rootPages.includes(rootPage));
  for (const { name } of rebuilt) {
    record(database, name, [SQLITE_VERSION]);
  }
  return rebuilt.length > 0;
}

/** Compares the indexes of a file that is being imported with what this version computes, and records the result. */
export function checkImportedIndexes(database: DatabaseSync): void {
  for (const [table, indexes] of Map.groupBy(listComputedIndexes(database), (index) => index.table)) {
    const version = isIntact(database, table) ? SQLITE_VERSION : OTHER_VERSION;
    for (const { name } of indexes) {
      record(database, name, [version]);
    }
  }
}

function isIntact(database: DatabaseSync, table: string): boolean {
  try {
    return database.prepare(`PRAGMA main.integrity_check(${quoteName(table)})`).get()?.['integrity_check'] === 'ok';
  } catch (error) {
    // SQLITE_ERROR means that this version cannot evaluate the index's expression for an existing row.
    if (Object(error).errcode === SQLITE_ERROR) {
      return false;
    }
    throw error;
  }
}

function record(database: DatabaseSync, name: string, versions: readonly string[]): void {
  database.exec(CREATE);
  database.prepare('REPLACE INTO main.zlayer_index VALUES (?, ?)').get(name, versions.join());
}

function readVersion(): string {
  const database = new DatabaseSync(':memory:');
  try {
    return String(database.prepare('SELECT sqlite_version() AS version').get()?.['version']);
  } finally {
    database.close();
  }
}
