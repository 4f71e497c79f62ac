/**
 * The tables in which the library keeps an application's timers, effects and idempotency keys. Each is stored as two LMDB
 * tables, one ordered by key and one by time. They are written in the same transaction as the application's tables.
 */

import type { AppTransaction, ReadTables, Row, TableName } from 'zlayer-consensus/extension';
import type { StateReadTransaction, StateTransaction } from '../rows/state-transaction.ts';

/** The names of the library's own tables start with this. */
export const RESERVED_TABLE_PREFIX = 'zlayer/';

/** The table that lists the indexes of declared tables. */
export const CATALOGUE_TABLE = 'zlayer/indexes';

const SIZES = 'zlayer/sizes';
const byKey = (table: string): string => `zlayer/rows/${table}`;
const byTime = (table: string): string => `zlayer/times/${table}`;

type TimeKey = readonly [dueMs: number, key: string];

/** Yields the LMDB rows that `LmdbTransaction.put` would write for these tables of the library. */
export function* storedRowsOf(
  tables: ReadonlyMap<string, ReadonlyMap<string, Row>>,
): Generator<readonly [table: string, key: string | TimeKey, value: unknown], void> {
  for (const [name, rows] of tables) {
    if (rows.size > 0) {
      yield [SIZES, name, rows.size];
    }
    for (const row of rows.values()) {
      yield [byKey(name), row.key, row];
      yield [byTime(name), [row.dueMs, row.key], true];
    }
  }
}

export class LmdbTables implements ReadTables {
  readonly #transaction: StateReadTransaction;

  constructor(transaction: StateReadTransaction) {
    this.#transaction = transaction;
  }

  names(): Iterable<string> {
    return Array.from(this.#transaction.table<string, number>(SIZES).range(), ([name]) => name);
  }

  size(table: string): number {
    return this.#transaction.table<string, number>(SIZES).get(table) ?? 0;
  }

  get<Of extends Row>(table: TableName<Of>, key: string): Of | undefined {
    return this.#transaction.table<string, Of>(byKey(table)).get(key);
  }

  *earliest(table: string, from?: Row): Generator<Row, void> {
    const rows = this.#transaction.table<TimeKey, true>(byTime(table));
    for (const [[dueMs, key]] of from === undefined ? rows.range() : rows.range({ from: [from.dueMs, from.key] })) {
      yield { key, dueMs };
    }
  }
}

/** Thrown to roll back a command that has rejected. */
const UNDO = new Error('the command is rolled back');

export class LmdbTransaction extends LmdbTables implements AppTransaction {
  readonly state: unknown;
  readonly #rows: StateTransaction;

  constructor(transaction: StateTransaction, state: unknown = transaction) {
    super(transaction);
    this.#rows = transaction;
    this.state = state;
  }

  put<Of extends Row>(table: TableName<Of>, row: Of): void {
    const exists = this.#removeTime(table, row.key);
    if (!exists) {
      this.#rows.table(SIZES).put(table, this.size(table) + 1);
    }
    this.#rows.table(byKey(table)).put(row.key, row);
    this.#rows.table(byTime(table)).put([row.dueMs, row.key], true);
  }

  remove(table: string, key: string): boolean {
    const exists = this.#removeTime(table, key);
    if (exists) {
      this.#rows.table(byKey(table)).remove(key);
      const size = this.size(table) - 1;
      if (size === 0) {
        this.#rows.table(SIZES).remove(table);
      } else {
        this.#rows.table(SIZES).put(table, size);
      }
    }
    return exists;
  }

  attempt<T>(run: () => T, isUndone: (result: T) => boolean): T {
    let undone: T | undefined;
    try {
      return this.#rows.atomically(() => {
        const result = run();
        if (isUndone(result)) {
          undone = result;
          throw UNDO;
        }
        return result;
      });
    } catch (error) {
      if (error !== UNDO) {
        throw error;
      }
      // Safe: `undone` was assigned before the throw.
      return undone as T;
    }
  }

  /** Removes a row's entry from the table that is ordered by time. Returns false if there is no such row. */
  #removeTime(table: string, key: string): boolean {
    const row = this.get(table, key);
    if (row !== undefined) {
      this.#rows.table(byTime(table)).remove([row.dueMs, key]);
    }
    return row !== undefined;
  }
}
