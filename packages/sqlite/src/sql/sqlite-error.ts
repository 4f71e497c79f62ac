/** Gives SQLite's errors the `code` that better-sqlite3 gives them. Node.js sets ERR_SQLITE_ERROR on all of them. */

import { isError } from 'zlayer-consensus/internal';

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
