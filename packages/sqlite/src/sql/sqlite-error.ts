/**
 * Adapts SQLite's errors. They get the same `code` as in better-sqlite3, instead of ERR_SQLITE_ERROR, and a stack that
 * shows their caller.
 */

import type { DatabaseSync } from 'node:sqlite';
import { ConsensusError } from 'zlayer-consensus';
import { isError } from 'zlayer-consensus/toolkit';
import { findTemporaryFolder } from '../system/temporary-folder.ts';
import { DESCRIPTOR_SHORTAGE, relieveShortage } from './descriptor-shortage.ts';
import { primaryCodeOf } from './result-codes.ts';

const ROW_ID_MAX = 2n ** 63n - 1n;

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

/**
 * If `error` comes from SQLite, sets its `code` to a name such as SQLITE_CONSTRAINT_UNIQUE. If the statement has lacked
 * a resource, the message also gets the remedy. Returns `error`.
 * @param database the connection on which the statement has run
 */
export function withSqliteCode(error: unknown, database?: DatabaseSync): unknown {
  if (!(isError(error) && 'errcode' in error)) {
    return error;
  }
  const primary = PRIMARY[primaryCodeOf(error.errcode) - 1] ?? 'ERROR';
  const extendedNumber = Number(error.errcode) >> 8;
  const extended = EXTENDED.get(primary)?.[extendedNumber - 1];
  const advice =
    primary === 'FULL' ? (describeExhaustedSequence(database) ?? describeFullDisk()) : handleShortage(error);
  // An error passes here twice if it comes from a statement within a function of another statement.
  if (advice !== null && error.name !== 'SqliteError') {
    error.message += `. The statement was not applied: ${advice}`;
  }
  const code = extended === undefined ? `SQLITE_${primary}` : `SQLITE_${primary}_${extended}`;
  return Object.assign(error, { name: 'SqliteError', code });
}

/** Returns the remedy if the statement has lacked a file descriptor, and frees some for a retry. */
function handleShortage(error: Error): string | null {
  const isShortage = relieveShortage(error);
  return isShortage ? DESCRIPTOR_SHORTAGE : null;
}

/**
 * SQLite reports an AUTOINCREMENT that has run out like a full disk. Returns the remedy if a table of `database` is in that
 * state.
 */
function describeExhaustedSequence(database: DatabaseSync | undefined): string | null {
  let name: unknown;
  try {
    name = database?.prepare(`SELECT name FROM main.sqlite_sequence WHERE seq = ${ROW_ID_MAX}`).get()?.['name'];
  } catch {
    // The table exists only once AUTOINCREMENT has been used.
    return null;
  }
  if (name === undefined) {
    return null;
  }
  const remedy = 'insert with explicit IDs, or delete its highest rows and lower its value in sqlite_sequence';
  return `the AUTOINCREMENT of table ${name} has reached ${ROW_ID_MAX}: ${remedy}. If the statement does not insert into it, check the free space`;
}

/** SQLite does not say which disk is full, and has already removed its temporary files. */
function describeFullDisk(): string {
  const folder = findTemporaryFolder();
  const advice = "check the free space in the node's directory";
  if (folder === null) {
    return advice;
  }
  return `${advice} and in the temporary folder ${folder}. To use a larger one, start the process with SQLITE_TMPDIR`;
}

/** Puts the name of the input that has failed before the message of `error`, which keeps its class and its `code`. */
export function withInputName(name: string, error: unknown): unknown {
  // An error of the cluster is not about the input, and may be shared by several callers.
  if (isError(error) && !ConsensusError.is(error)) {
    const { message, stack = '' } = error;
    const named = `${name}: ${message}`;
    Reflect.set(error, 'message', named);
    Reflect.set(
      error,
      'stack',
      stack.replace(`: ${message}`, () => `: ${named}`),
    );
  }
  return error;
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
    const withoutFirstLine = caller.stack.replace(/^.*/, '');
    error.stack += withoutFirstLine;
  }
  return error;
}
