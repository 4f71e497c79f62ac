/**
 * Adapts SQLite's errors. They get the same `code` as in better-sqlite3, instead of ERR_SQLITE_ERROR, and a stack that
 * shows their caller.
 */

import { isError } from 'zlayer-consensus/toolkit';

/** The names of the primary result codes in numeric order, starting with code 1: https://sqlite.org/rescode.html. */
const PRIMARY: readonly string[] = `ERROR INTERNAL PERM ABORT BUSY LOCKED NOMEM READONLY INTERRUPT IOERR CORRUPT
  NOTFOUND FULL CANTOPEN PROTOCOL EMPTY SCHEMA TOOBIG CONSTRAINT MISMATCH MISUSE NOLFS AUTH FORMAT RANGE
  NOTADB`.split(/\s+/);

/**
 * For each primary code, the names of the extended codes that a statement can cause, in numeric order from 1. An
 * extended code that is not listed, as for an I/O error, gets the name of its primary code.
 */
const EXTENDED: ReadonlyMap<string, readonly string[]> = new Map([
  ['ERROR', ['MISSING_COLLSEQ']],
  ['CORRUPT', ['VTAB', 'SEQUENCE', 'INDEX']],
  [
    'CONSTRAINT',
    'CHECK COMMITHOOK FOREIGNKEY FUNCTION NOTNULL PRIMARYKEY TRIGGER UNIQUE VTAB ROWID PINNED DATATYPE'.split(' '),
  ],
]);

/** If `error` comes from SQLite, sets its `code` to a name such as SQLITE_CONSTRAINT_UNIQUE. Returns `error`. */
export function withSqliteCode(error: unknown): unknown {
  if (!(isError(error) && 'errcode' in error)) {
    return error;
  }
  const number = Number(error.errcode);
  const primary = PRIMARY[(number & 0xff) - 1] ?? 'ERROR';
  const extended = EXTENDED.get(primary)?.[(number >> 8) - 1];
  return Object.assign(error, { name: 'SqliteError', code: `SQLITE_${primary}${extended ? `_${extended}` : ''}` });
}

/**
 * Appends the current stack to the stack of a statement's error, and returns `error`. A write is queued and runs later,
 * so the original stack of its error does not show the caller. Call this function in the `catch` block of an `await`.
 */
export function appendCallerStack(error: unknown): unknown {
  // Change only the error of a statement. Other error objects may be shared by several callers.
  if (isError(error) && 'sql' in error) {
    const caller = { stack: '' };
    Error.captureStackTrace(caller, appendCallerStack);
    error.stack += caller.stack.replace(/^.*/, '');
  }
  return error;
}
