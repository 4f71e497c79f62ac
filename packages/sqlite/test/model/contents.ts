/**
 * A model of the database contents, and random statements that change the model and the database alike. Every batch
 * stores a version and a unique nonce, so any reader can identify the state that it sees and verify all of it.
 */
import type { DatabaseSync } from 'node:sqlite';
import type { Random } from '../../../../test/support/random.ts';

interface Row {
  readonly value: number;
  readonly length: number;
}

export interface Contents {
  /** Number of confirmed batches so far. */
  readonly version: number;
  /** Identifies the batch, including among undone batches. */
  readonly nonce: number;
  /** The only column of the table `shape`, which is occasionally recreated. */
  readonly column: string;
  readonly rows: ReadonlyMap<number, Row>;
}

/** Computes a fingerprint of all data, and reads the fingerprint that the last batch stored as `expected`. */
export const FINGERPRINT_SQL = `SELECT nonce, expected, nonce || ' ' || version || ' ' || (SELECT
  count(*) || ' ' || coalesce(sum(value * (id % 1009 + 1)), 0) || ' ' ||
  coalesce(sum(length(body) * (id % 97 + 1) + coalesce(unicode(substr(body, -1)), 0)), 0) FROM item) AS fingerprint
  FROM meta`;

export const SCHEMA_SQL = `CREATE TABLE meta (version INTEGER, nonce INTEGER, expected TEXT);
  INSERT INTO meta VALUES (0, 0, '0 0 0 0 0');
  CREATE TABLE item (id INTEGER PRIMARY KEY, value INTEGER, body TEXT);
  CREATE INDEX item_value ON item (value, id);
  CREATE TABLE shape (c0);
  INSERT INTO shape VALUES (1)`;

export const FIRST_CONTENTS: Contents = { version: 0, nonce: 0, column: 'c0', rows: new Map() };

const ROWS_MAX = 120;

export function fingerprintOf({ version, nonce, rows }: Contents): string {
  let values = 0;
  let bodies = 0;
  for (const [id, { value, length }] of rows) {
    values += value * ((id % 1009) + 1);
    bodies += length * ((id % 97) + 1) + (length === 0 ? 0 : letterOf(id).charCodeAt(0));
  }
  return `${nonce} ${version} ${rows.size} ${values} ${bodies}`;
}

/** Runs a few random statements, and returns the expected contents. */
export function changeAtRandom(random: Random, database: DatabaseSync, before: Contents, nonce: number): Contents {
  const rows = new Map(before.rows);
  let { column } = before;
  // A small cache makes SQLite spill pages to the WAL before it commits.
  database.exec(`PRAGMA cache_size = ${random.once(10) ? 5 : 2000}`);
  for (let count = 1 + random.below(random.once(20) ? 40 : 4); count > 0; count -= 1) {
    const kind = random.below(20);
    if (kind < 9 && rows.size < ROWS_MAX) {
      insertRow(random, database, rows);
    } else if (kind < 14) {
      updateRows(random, database, rows);
    } else if (kind < 18) {
      deleteRows(random, database, rows);
    } else if (kind < 19) {
      database.exec(`PRAGMA incremental_vacuum(${random.below(20)})`);
    } else if (random.once(4)) {
      column = replaceTable(database, nonce);
    }
  }
  const after = { version: before.version + 1, nonce, column, rows };
  const setMeta = database.prepare('UPDATE meta SET version = ?, nonce = ?, expected = ?');
  setMeta.run(after.version, nonce, fingerprintOf(after));
  return after;
}

function insertRow(random: Random, database: DatabaseSync, rows: Map<number, Row>): void {
  const id = random.below(100_000);
  const row = { value: random.below(1000), length: random.below(random.once(6) ? 9000 : 100) };
  // Occasionally make the WAL longer than one block of its index, which holds 4,062 frames.
  if (random.once(3000)) {
    row.length = 2_200_000;
  }
  database.prepare('REPLACE INTO item VALUES (?, ?, ?)').run(id, row.value, letterOf(id).repeat(row.length));
  rows.set(id, row);
}

function updateRows(random: Random, database: DatabaseSync, rows: Map<number, Row>): void {
  const [every, rest, add] = [1 + random.below(20), random.below(20), random.below(100)];
  database.prepare('UPDATE item SET value = value + ? WHERE id % ? = ?').run(add, every, rest);
  for (const [id, row] of rows) {
    if (id % every === rest) {
      rows.set(id, { ...row, value: row.value + add });
    }
  }
}

function deleteRows(random: Random, database: DatabaseSync, rows: Map<number, Row>): void {
  const [every, rest] = [1 + random.below(9), random.below(9)];
  database.prepare('DELETE FROM item WHERE id % ? = ?').run(every, rest);
  for (const id of rows.keys()) {
    if (id % every === rest) {
      rows.delete(id);
    }
  }
}

/** Recreates the table with a new column name. A connection with a stale schema cache would see the old name. */
function replaceTable(database: DatabaseSync, nonce: number): string {
  database.exec(`DROP TABLE shape; CREATE TABLE shape (c${nonce}); INSERT INTO shape VALUES (1)`);
  return `c${nonce}`;
}

function letterOf(id: number): string {
  return String.fromCharCode(65 + (id % 26));
}
