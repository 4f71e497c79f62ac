/** The connection that writes. It keeps SQLite's write lock by staying in a write transaction, also without changes. */
import { DatabaseSync, type StatementSync } from 'node:sqlite';
import { Connection } from './sql/connection.ts';
import type { WalSalt } from './wal/wal-format.ts';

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
  useLog(): void {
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
  drawSalt(): WalSalt {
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
