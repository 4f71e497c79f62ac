/**
 * Makes `last_insert_rowid()` and `changes()` private to one transaction.
 *
 * SQLite keeps both values per connection, and the transactions of all callers run on one connection. It offers no call
 * to clear them, so `reset` replaces a row of a temporary table, which leaves values that can be recognized. Both SQL
 * functions are overridden by ones that fail while those values are there. Unlike a check of the statement, this also
 * covers views, triggers and column defaults, on every version of Node.js.
 */
import type { DatabaseSync, StatementResultingChanges, StatementSync } from 'node:sqlite';
import { despiteSchema } from './unreadable-schema.ts';

/** The temporary table that `reset` writes. Callers must not change it. */
export const COUNTERS_TABLE = 'zlayer_counters';

/** The row id that `reset` inserts. */
const NO_ROW_ID = -(2n ** 63n) + 1n;

export class ChangeCounters {
  readonly #database: DatabaseSync;
  /** `get` returns `total_changes()`. As with any statement, `run` returns the other two values. */
  readonly #probe: StatementSync;
  /** Null on the read connection. */
  #reset: StatementSync | null = null;
  #totalAtReset = 0n;
  /** Stands in for the values that the transaction has not set. */
  #earlier: StatementResultingChanges | null = null;

  constructor(database: DatabaseSync) {
    this.#database = database;
    database.function('last_insert_rowid', () => this.#lastInsertRowid());
    database.function('changes', () => this.#changes());
    this.#probe = despiteSchema(database, () => database.prepare('SELECT total_changes() AS total'));
    this.#probe.setReadBigInts(true);
  }

  /** Call once on the write connection, outside a transaction. */
  enableReset(): void {
    // SQLite allocates 20 pages when it first uses a cache, unless the cache is smaller than that at the time.
    this.#database.exec('PRAGMA temp.cache_size = 2');
    this.#database.exec(`CREATE TEMP TABLE ${COUNTERS_TABLE} (id INTEGER PRIMARY KEY)`);
    this.#database.exec('PRAGMA temp.cache_size = -2000');
    this.#reset = this.#database.prepare(`REPLACE INTO temp.${COUNTERS_TABLE} VALUES (${NO_ROW_ID})`);
  }

  /** Call before the first statement of each transaction. */
  reset(): void {
    this.#reset?.get();
    this.#totalAtReset = this.total();
  }

  /** Calls `run` for a caller that has a connection of its own, on which earlier transactions have left `earlier`. */
  continueFrom<T>(earlier: StatementResultingChanges | null, run: () => T): T {
    this.#earlier = earlier;
    try {
      return run();
    } finally {
      this.#earlier = null;
    }
  }

  /** SQLite's `total_changes()`: the rows that all callers have changed on this connection. */
  total(): bigint {
    // Safe: the statement reads integers as bigint.
    return this.#probe.get()?.['total'] as bigint;
  }

  /** The result of `StatementSync.run`, read as bigint, with 0 for a value that this transaction has not set. */
  ownOf({ changes, lastInsertRowid }: StatementResultingChanges): StatementResultingChanges {
    const hasInserted = lastInsertRowid !== NO_ROW_ID;
    return {
      changes: hasInserted || this.#isOwnCount(changes) ? changes : 0n,
      lastInsertRowid: hasInserted ? lastInsertRowid : (this.#earlier?.lastInsertRowid ?? 0n),
    };
  }

  /**
   * Whether a statement of this transaction has set `changes`. `reset` itself sets it to 1, so that value is accepted only
   * if `total_changes()` has increased since then.
   */
  #isOwnCount(changes: number | bigint): boolean {
    return this.#reset !== null && (changes !== 1n || this.total() !== this.#totalAtReset);
  }

  #lastInsertRowid(): number | bigint {
    const { lastInsertRowid } = this.#probe.run();
    const own =
      this.#reset === null || lastInsertRowid === NO_ROW_ID ? this.#earlier?.lastInsertRowid : lastInsertRowid;
    if (own === undefined) {
      throw new TypeError(
        'last_insert_rowid() needs an earlier INSERT in the same transaction: use `lastInsertRowid` of the result, or RETURNING',
      );
    }
    return own;
  }

  #changes(): number | bigint {
    const { changes } = this.#probe.run();
    const own = this.#isOwnCount(changes) ? changes : this.#earlier?.changes;
    if (own === undefined) {
      throw new TypeError(
        'changes() needs an earlier INSERT, UPDATE or DELETE in the same transaction: use `changes` of the result',
      );
    }
    return own;
  }
}
