/**
 * Recovers the errors that `node:sqlite` loses. If a statement fails while an aggregate of the application is in progress,
 * SQLite calls the aggregate's `result` to clean up. That call discards the pending JavaScript exception, and the method
 * that ran the statement returns `undefined`, or throws an error without a message.
 */

import { hasResultCode } from './result-codes.ts';

/** SQLite's result code for a failed function. */
const SQLITE_ERROR = 1;

/** The errors that SQL functions have thrown during the innermost running call of `requireResult`. */
let thrown: unknown[] | null = null;

/** Calls the JavaScript of a SQL function, and records its error for `requireResult`. */
export function recordingError<T>(call: () => T): T {
  try {
    return call();
  } catch (error) {
    thrown?.push(error);
    throw error;
  }
}

/**
 * Calls a method of `node:sqlite` that returns `undefined` only if it has lost an error: `run`, `all`, or an iterator's `next`.
 * @throws the lost error
 */
export function requireResult<T extends object>(call: () => T | undefined): T {
  const outer = thrown;
  thrown = [];
  try {
    return call() ?? throwLostError();
  } catch (error) {
    if (hasResultCode(error, SQLITE_ERROR) && error.message === '') {
      throwLostError();
    }
    // If `result` has also thrown during the cleanup, its error has replaced the first one.
    throw thrown[0] ?? error;
  } finally {
    thrown = outer;
  }
}

function throwLostError(): never {
  // If no function has thrown, Node.js has failed to convert a value.
  throw thrown?.[0] ?? new RangeError('an aggregate failed, probably because an integer is too large for a number');
}
