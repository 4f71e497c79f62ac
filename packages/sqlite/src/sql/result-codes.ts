/** SQLite's result codes: https://sqlite.org/rescode.html. */
import { isError } from 'zlayer-consensus/toolkit';

/** Returns the primary code in the `errcode` of an error. An extended code has its primary code in the lowest byte. */
export function primaryCodeOf(errcode: unknown): number {
  return Number(errcode) & 0xff;
}

/** True if `error` is an error of SQLite with exactly this result code. */
export function hasResultCode(error: unknown, code: number): error is Error {
  return isError(error) && 'errcode' in error && error.errcode === code;
}
