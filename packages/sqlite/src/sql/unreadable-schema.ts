/**
 * Keeps the package's own statements working while SQLite cannot parse the application's schema. That happens if
 * another node has created an index on a function that this node declares differently, or if the other node has a newer
 * SQLite. SQLite then fails every statement that needs any table, and most pragmas.
 */
import type { DatabaseSync } from 'node:sqlite';
import { hasResultCode } from './result-codes.ts';

/** SQLite's result code for a damaged file, and also for a schema that it cannot parse. */
export const SQLITE_CORRUPT = 11;

/** Calls `run` with SQLite's defensive mode turned off. That mode blocks the pragmas that modify the schema. */
export function withoutDefenses<T>(database: DatabaseSync, run: () => T): T {
  database.enableDefensive(false);
  try {
    return run();
  } finally {
    database.enableDefensive(true);
  }
}

/**
 * Calls `run`. If the schema cannot be parsed, calls `run` again while SQLite skips the objects that it cannot parse:
 * https://sqlite.org/pragma.html#pragma_writable_schema. `run` must not write to the application's tables, whose
 * indexes may be among the skipped objects.
 * @param onError called with the schema error before `run` is repeated
 */
export function despiteSchema<T>(database: DatabaseSync, run: () => T, onError?: (error: Error) => void): T {
  try {
    return run();
  } catch (error) {
    if (!hasResultCode(error, SQLITE_CORRUPT)) {
      throw error;
    }
    onError?.(error);
  }
  return withoutDefenses(database, () => {
    database.exec('PRAGMA writable_schema = on');
    try {
      return run();
    } finally {
      // Discards the partial schema, so that no statement of the application runs on it.
      database.exec('PRAGMA writable_schema = reset');
    }
  });
}
