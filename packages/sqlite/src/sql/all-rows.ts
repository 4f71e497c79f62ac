/**
 * All rows of a statement, also of one that was prepared before its table got other columns. `all` of Node.js 22 counts
 * the columns before SQLite prepares it again, and then leaves out the last ones or throws; its `iterate` does not.
 */
import { DatabaseSync, type StatementSync } from 'node:sqlite';
import type { Sql } from './sql.ts';

const IS_ALL_SOUND = seesNewColumn();

export function allRows(statement: StatementSync, { text, values }: Sql): unknown[] {
  // `iterate` is slower, and only a star can come to mean other columns.
  if (IS_ALL_SOUND || !text.includes('*')) {
    return statement.all(...values);
  }
  const rows = statement.iterate(...values);
  try {
    return [...rows];
  } finally {
    // After an error the statement would stay open.
    rows.return?.();
  }
}

/** Tried, not looked up: each line of Node.js gets the fix with another version. */
function seesNewColumn(): boolean {
  const database = new DatabaseSync(':memory:');
  try {
    database.exec('CREATE TABLE item (old); INSERT INTO item VALUES (1)');
    const statement = database.prepare('SELECT * FROM item');
    database.exec('ALTER TABLE item ADD COLUMN added');
    return statement.all().every((row) => 'added' in row);
  } finally {
    database.close();
  }
}
