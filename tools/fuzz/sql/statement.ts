/** Generated statements, and their results in a form that is the same for a plain file, the API and the remote port. */
import { createHash } from 'node:crypto';
import { types } from 'node:util';
import type { SqlValue } from 'zlayer-sqlite';

export interface Statement {
  /** `change` modifies rows. `control` handles savepoints, temporary tables and the transaction itself. */
  readonly type: 'schema' | 'change' | 'query' | 'control';
  readonly text: string;
  readonly values: readonly SqlValue[];
}

/** The calls through which a unit is sent to a node. */
export type WriteMethod =
  'run' | 'exec' | 'transaction' | 'transactionAsync' | 'remote' | 'remoteBatch' | 'remoteTransaction';

export type ReadMethod = 'all' | 'iterate' | 'prepare' | 'readOnly' | 'remote';

/** The statements of one transaction. */
export interface Unit {
  readonly method: WriteMethod;
  readonly statements: readonly [Statement, ...Statement[]];
  /** If false, the caller rolls the transaction back at its end. */
  readonly commits: boolean;
}

/** A statement without rows or counts has none of these fields. */
export interface Result {
  readonly rows?: readonly string[];
  readonly changes?: string;
  readonly lastInsertRowid?: string;
  readonly error?: string;
}

export interface Outcome {
  readonly results: readonly Result[];
  /** `committed`, `rolled back`, or the message of the error that has ended the transaction. */
  readonly end: string;
}

type AnyRow = Readonly<Record<string, unknown>>;

/** Reads all rows of a query, with integers as `bigint`. */
export type ReadAll = (text: string) => readonly AnyRow[];

const MESSAGE_LENGTH_MAX = 300;

/** Longer texts are compared by their hashes. */
const TEXT_LENGTH_MAX = 400;

export function control(text: string): Statement {
  return { type: 'control', text, values: [] };
}

export function returnsRows({ type, text }: Statement): boolean {
  return type === 'query' || /\bRETURNING\b/i.test(text);
}

/** True if the first error rolls the unit back, and is its only result. */
export function stopsAtError({ method }: Unit): boolean {
  return method === 'run' || method === 'exec' || method === 'remote' || method === 'remoteBatch';
}

export function rowsResult(rows: readonly AnyRow[]): Result {
  return { rows: showRows(rows) };
}

export function countsResult({ type, text }: Statement, changes: unknown, lastInsertRowid: unknown): Result {
  const hasCounts = type === 'change' && !/PRAGMA/i.test(text);
  return hasCounts ? { changes: String(changes), lastInsertRowid: String(lastInsertRowid) } : {};
}

export function messageOf(error: unknown): string {
  return String(Object(error).message).slice(0, MESSAGE_LENGTH_MAX);
}

/** The schema, and the rows of each table by its name. */
export type Dump = Readonly<Record<string, string>>;

/** Reads the objects of one lane. The shadow tables of a virtual table are read through that table. */
export function dump(all: ReadAll, prefix: string): Dump {
  const objects = all('SELECT type, name, tbl_name, sql FROM sqlite_schema').filter((row) =>
    belongsTo(prefix, row['tbl_name']),
  );
  const schema = showRows(objects).join('\n');
  const found: Record<string, string> = { schema };
  for (const { name, sql } of objects.filter(({ type }) => type === 'table')) {
    const columns = /WITHOUT ROWID/i.test(String(sql)) ? '*' : '_rowid_ AS _rowid_, *';
    try {
      found[String(name)] = showRows(all(`SELECT ${columns} FROM "${name}"`)).join('\n');
    } catch (error) {
      found[String(name)] = messageOf(error);
    }
  }
  if (/AUTOINCREMENT/i.test(schema)) {
    const sequences = all('SELECT * FROM sqlite_sequence').filter(({ name }) => belongsTo(prefix, name));
    found['sequences'] = showRows(sequences).join();
  }
  return found;
}

/** True for a name that the lane with this prefix generates, and false for that of a shadow table. */
export function belongsTo(prefix: string, name: unknown): boolean {
  return new RegExp(`^${prefix}[a-z]\\d+$`, 'i').test(String(name));
}

/** Sorts the rows, because no statement asks for an order. */
function showRows(rows: readonly AnyRow[]): readonly string[] {
  const showRow = (row: AnyRow): string =>
    Object.entries(row)
      .map(([name, value]) => `${name}=${showValue(value)}`)
      .join();
  return rows.map(showRow).sort();
}

function showValue(value: unknown): string {
  if (types.isUint8Array(value)) {
    return `blob(${value.length}, ${hashOf(value)})`;
  }
  if (typeof value === 'string') {
    return value.length > TEXT_LENGTH_MAX ? `text(${value.length}, ${hashOf(value)})` : JSON.stringify(value);
  }
  return typeof value === 'number' ? `real(${value})` : String(value);
}

function hashOf(data: string | Uint8Array): string {
  return createHash('md5').update(data).digest('hex');
}
