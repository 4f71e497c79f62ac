/**
 * Gives SQLite's errors the `code` that better-sqlite3 gives them, instead of ERR_SQLITE_ERROR, and a stack that shows
 * their caller.
 */

import { isError } from 'zlayer-consensus/toolkit';

/** Primary result codes from 1, see https://sqlite.org/rescode.html. */
const PRIMARY: readonly string[] = `ERROR INTERNAL PERM ABORT BUSY LOCKED NOMEM READONLY INTERRUPT IOERR CORRUPT
  NOTFOUND FULL CANTOPEN PROTOCOL EMPTY SCHEMA TOOBIG CONSTRAINT MISMATCH MISUSE NOLFS AUTH FORMAT RANGE
  NOTADB`.split(/\s+/);

/** The extended codes that a statement can cause, from 1. Others, such as those of I/O errors, get the primary name. */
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
 * Adds the current stack to that of a statement's error, and returns `error`. A write runs later, from the queue, so its
 * own stack does not show the caller. Call it in the `catch` block of an `await`.
 */
export function appendCallerStack(error: unknown): unknown {
  // Other errors may be shared by all transactions of a batch.
  if (isError(error) && 'sql' in error) {
    const caller = { stack: '' };
    Error.captureStackTrace(caller, appendCallerStack);
    error.stack += caller.stack.replace(/^.*/, '');
  }
  return error;
}
