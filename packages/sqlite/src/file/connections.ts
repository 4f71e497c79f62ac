/** The connection that writes. It keeps SQLite's write lock by staying in a write transaction, also without changes. */
import { DatabaseSync, type StatementSync } from 'node:sqlite';
import { Connection } from '../sql/connection.ts';
import type { WalSalt } from './wal-format.ts';

export class WriteLock {
  readonly database: DatabaseSync;
  readonly #connection: Connection;
  readonly #busyTimeoutMs: number;
  readonly #begin: StatementSync;
  readonly #commit: StatementSync;
  readonly #rollBack: StatementSync;

  constructor(path: string, busyTimeoutMs: number) {
    this.#busyTimeoutMs = busyTimeoutMs;
    this.database = new DatabaseSync(path, { timeout: busyTimeoutMs });
    this.#connection = Connection.of(this.database);
    this.#begin = this.database.prepare('BEGIN IMMEDIATE');
    this.#commit = this.database.prepare('COMMIT');
    this.#rollBack = this.database.prepare('ROLLBACK');
  }

  /** Has to come first. */
  enableWal(): void {
    // A checkpoint syncs the log before it writes into the file, and the file before the log begins anew: with that, no
    // commit needs a sync of its own. Checkpoints are made only where the caller wants them.
    this.database.exec('PRAGMA journal_mode = wal; PRAGMA synchronous = normal; PRAGMA wal_autocheckpoint = 0');
    // With SQLite's 2 MB, a group of 256 random writes pushes out what the next one needs.
    this.database.exec('PRAGMA cache_size = -16384');
    this.#connection.counters.enableReset();
  }

  readPageBytes(): number {
    return Number(this.database.prepare('PRAGMA page_size').get()?.['page_size']);
  }

  /** For a log whose index has no salt yet. */
  randomSalt(): WalSalt {
    const drawn = this.database.prepare('SELECT random() & 0xffffffff AS salt1, random() & 0xffffffff AS salt2').get();
    return { salt1: Number(drawn?.['salt1']), salt2: Number(drawn?.['salt2']) };
  }

  /** Statements in this class are executed with `get`: on Node.js 26, `run` throws if the last row id exceeds 2^53. */
  take(): void {
    this.#begin.get();
  }

  /** Commits what was changed and lets go of the lock. */
  commit(): void {
    this.#connection.release();
    this.#commit.get();
  }

  /** SQLite may have rolled back by itself, on a full disk for instance. */
  rollBack(): void {
    this.#connection.release();
    if (this.database.isTransaction) {
      this.#rollBack.get();
    }
  }

  /**
   * Copies the log into the file, without the lock. Returns whether all of it was copied and the log begins anew;
   * readers of older states prevent that, and are not waited for.
   */
  checkpoint(): boolean {
    this.database.exec('PRAGMA busy_timeout = 0');
    try {
      return this.database.prepare('PRAGMA wal_checkpoint(TRUNCATE)').get()?.['busy'] === 0;
    } finally {
      this.database.exec(`PRAGMA busy_timeout = ${this.#busyTimeoutMs}`);
    }
  }
}

/** Whether SQLite gave up waiting for a lock (SQLITE_BUSY, in any of its kinds). */
export function isBusy(error: unknown): boolean {
  return error instanceof Error && 'errcode' in error && (Number(error.errcode) & 0xff) === 5;
}

/** A connection that always is in a read transaction, so that it sees one state until it is told to go on. */

export class ReadTransaction {
  readonly database: DatabaseSync;
  readonly connection: Connection;
  readonly #begin: StatementSync;
  readonly #firstRead: StatementSync;
  readonly #end: StatementSync;

  constructor(path: string, busyTimeoutMs: number) {
    this.database = new DatabaseSync(path, { timeout: busyTimeoutMs });
    this.connection = Connection.of(this.database);
    this.database.exec('PRAGMA query_only = on');
    this.#begin = this.database.prepare('BEGIN');
    // SQLite takes the state with the first read, not with BEGIN.
    this.#firstRead = this.database.prepare('SELECT 1 FROM sqlite_schema LIMIT 1');
    this.#end = this.database.prepare('COMMIT');
    this.renew();
  }

  /** Goes on to the newest commit. */
  renew(): void {
    this.release();
    this.#begin.run();
    this.#firstRead.get();
  }

  /** Sees nothing until `renew`, and holds up no checkpoint. */
  release(): void {
    this.connection.release();
    if (this.database.isTransaction) {
      this.#end.run();
    }
  }
}

/**
 * Keeps two different schemas from having the same version.
 *
 * SQLite counts schema changes in the file, and a connection that remembers a schema of the same count takes it for the
 * present one. A group that is undone takes its count back, and the next schema would get it again. So a group that
 * changes the schema gets a version drawn at random.
 */

/** Node.js 24 refuses to set the version unless this is switched off; Node.js 22 has no such switch. */
interface Defensive {
  readonly enableDefensive?: (isEnabled: boolean) => void;
}

export class SchemaVersion {
  readonly #database: DatabaseSync & Defensive;
  readonly #read: StatementSync;
  readonly #randomVersion: StatementSync;

  constructor(database: DatabaseSync) {
    this.#database = database;
    this.#read = database.prepare('PRAGMA schema_version');
    this.#randomVersion = database.prepare('SELECT 1 + abs(random() % 0x7ffffffe) AS drawn');
  }

  read(): unknown {
    return this.#read.get()?.['schema_version'];
  }

  /** To be called at the end of a transaction that began with `before`. */
  makeUnique(before: unknown): void {
    if (this.read() === before) {
      return;
    }
    this.#database.enableDefensive?.(false);
    this.#database.exec(`PRAGMA schema_version = ${this.#randomVersion.get()?.['drawn']}`);
    this.#database.enableDefensive?.(true);
  }
}
