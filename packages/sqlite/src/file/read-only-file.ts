/** Opens a database that another process has written. It may be in use, or on a read-only volume. */
import { realpathSync, statSync } from 'node:fs';
import type { DatabaseSync } from 'node:sqlite';
import { pathToFileURL } from 'node:url';
import { fileExists } from 'zlayer-consensus/toolkit';
import { withInputName } from '../sql/sqlite-error.ts';
import { connect, type UserCode } from '../sql/user-code.ts';
import { BUSY_TIMEOUT_MS } from './replica-file.ts';

/** SQLite's result codes if it cannot create a WAL or its index: on a read-only volume, and without write permission. */
const CANNOT_CREATE: readonly unknown[] = [14, 1544];
/** SQLite's result code if a read-only connection finds the journal of an interrupted transaction. */
const SQLITE_READONLY_ROLLBACK = 776;

export interface ReadOnlyFile {
  readonly database: DatabaseSync;
  /** False if the file is in WAL mode, and SQLite can create no WAL index, which holds its locks. */
  readonly hasLocks: boolean;
  /**
   * Call it after reading.
   * @throws TypeError if the connection has no locks, and the file has changed since it was opened
   */
  readonly checkUnchanged: () => void;
}

/**
 * Waits up to `BUSY_TIMEOUT_MS` for a writer's lock. The caller must close the connection.
 * @throws TypeError if a program has crashed while writing to the file, and has left a rollback journal
 */
export function openReadOnlyFile(path: string, code: UserCode = {}): ReadOnlyFile {
  // SQLite keeps its other files beside the target of a symbolic link.
  const realPath = realpathSync(path);
  try {
    return { database: openAndRead(realPath, code), hasLocks: true, checkUnchanged: () => undefined };
  } catch (error) {
    const { errcode } = Object(error);
    if (errcode === SQLITE_READONLY_ROLLBACK) {
      const advice = 'open it once with `sqlite3` and read a table, which rolls that back. Do not delete its journal';
      throw new TypeError(`${path} has an interrupted transaction: ${advice}`, { cause: error });
    }
    // With one of these files, another process may be writing, or has crashed while it was.
    const hasSideFile = ['-shm', '-journal'].some((suffix) => fileExists(realPath + suffix));
    if (!CANNOT_CREATE.includes(errcode) || hasSideFile) {
      throw withInputName(`cannot read ${path}`, error);
    }
    return openWithoutLocks(realPath, code);
  }
}

/**
 * Opens a database beside which SQLite cannot create the files that it needs for locking, as on a read-only file
 * system. See https://sqlite.org/wal.html, sections 5 and 8.
 */
function openWithoutLocks(path: string, code: UserCode): ReadOnlyFile {
  const before = stampOf(path);
  const checkUnchanged = (): void => {
    if (stampOf(path) !== before) {
      throw new TypeError(`${path} has changed while it was read: stop the program that writes it, and try again`);
    }
  };
  const url = pathToFileURL(path);
  // An immutable database needs no WAL, and ignores one that exists. In exclusive mode, the WAL index is in memory.
  const database = fileExists(`${path}-wal`)
    ? openAndRead(`${url}?vfs=unix-none`, code, 'exclusive')
    : openAndRead(`${url}?immutable=1`, code);
  return { database, hasLocks: false, checkUnchanged };
}

/** SQLite opens the WAL and the journal only at the first read. */
function openAndRead(location: string, code: UserCode, lockingMode: 'normal' | 'exclusive' = 'normal'): DatabaseSync {
  const database = connect(location, code, { readOnly: true, timeout: BUSY_TIMEOUT_MS });
  try {
    database.exec(`PRAGMA locking_mode = ${lockingMode}; PRAGMA schema_version`);
    return database;
  } catch (error) {
    database.close();
    throw error;
  }
}

/** Returns a text that changes when the database or its WAL is written, created or replaced. */
function stampOf(path: string): string {
  const stats = [path, `${path}-wal`].map((each) => statSync(each, { bigint: true, throwIfNoEntry: false }));
  return stats.map((each) => `${each?.ino} ${each?.size} ${each?.ctimeNs}`).join();
}
