/** Checks deferred foreign keys within a transaction. SQLite itself checks them only at the commit. */
import type { DatabaseSync } from 'node:sqlite';
import { withSqliteCode } from './sqlite-error.ts';

const EMPTY_CHANGESET = new Uint8Array(0);
const SQLITE_CONSTRAINT = 19;
const SQLITE_CONSTRAINT_FOREIGNKEY = 787;

/**
 * Applying a changeset is the only call of `node:sqlite` that reads SQLite's count of violations without committing, and
 * an empty changeset can have no other conflict: https://sqlite.org/session/c_changeset_conflict.html.
 */
export function hasDeferredViolations(database: DatabaseSync): boolean {
  try {
    // Let the changeset fail, because ignoring the conflict would clear SQLite's count of violations.
    const isApplied = database.applyChangeset(EMPTY_CHANGESET);
    return !isApplied;
  } catch (error) {
    if (Object(error).errcode !== SQLITE_CONSTRAINT) {
      throw error;
    }
    return true;
  }
}

/** Returns the error with which a COMMIT reports a violation. */
export function foreignKeyError(): unknown {
  const fields = { errcode: SQLITE_CONSTRAINT_FOREIGNKEY, errstr: 'constraint failed' };
  return withSqliteCode(Object.assign(new Error('FOREIGN KEY constraint failed'), fields));
}

export function isForeignKeyError(error: unknown): boolean {
  return Object(error).errcode === SQLITE_CONSTRAINT_FOREIGNKEY;
}
