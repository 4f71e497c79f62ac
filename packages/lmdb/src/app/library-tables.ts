/**
 * The tables in which the library keeps an application's timers, effects and idempotency keys. Each is stored as two LMDB
 * tables, one ordered by key and one by time. They are written in the same transaction as the application's tables.
 */

import type { AppTransaction, KeyStore, ReadTables, Row, TableName } from 'zlayer-consensus/extension';
import { costOfWork } from '../rows/change-budget.ts';
import { EncodedRows } from '../rows/encoded-rows.ts';
import { type RowKey, rowKey, tablePrefix } from '../rows/state-key.ts';
import { type StateReadTransaction, type StateTransaction, scopeOf } from '../rows/state-transaction.ts';
import { SweptKeys } from './swept-keys.ts';

/** The names of the library's own tables start with this. */
export const RESERVED_TABLE_PREFIX = 'zlayer/';

/** The table that lists the indexes of declared tables. */
export const CATALOGUE_TABLE = 'zlayer/indexes';

/** The table whose only row each keyed request reads. */
const KEY_CLOCK = 'key-clock';

const SIZES = 'zlayer/sizes';
const byKey = (table: string): string => `zlayer/rows/${table}`;
const byTime = (table: string): string => `zlayer/times/${table}`;

/** The encoded keys of one table: of its size, and the prefixes of its rows and its times. */
interface Place {
  readonly size: RowKey;
  readonly rows: RowKey;
  readonly times: RowKey;
}

/** The library has a few tables, and three for each effect. The limit only guards against effects that keep changing. */
const PLACES_MAX = 1024;
const places = new Map<string, Place>();

function placeOf(table: string): Place {
  let place = places.get(table);
  if (place === undefined) {
    place = {
      size: rowKey(tablePrefix(SIZES), table),
      rows: tablePrefix(byKey(table)),
      times: tablePrefix(byTime(table)),
    };
    if (places.size === PLACES_MAX) {
      places.clear();
    }
    places.set(table, place);
  }
  return place;
}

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
  readonly keyStore: KeyStore;
  protected readonly rows: EncodedRows;
  readonly #transaction: StateReadTransaction;

  constructor(transaction: StateReadTransaction) {
    this.#transaction = transaction;
    this.rows = new EncodedRows(transaction);
    this.keyStore = new SweptKeys(this.rows);
  }

  names(): Iterable<string> {
    return Array.from(this.#transaction.table<string, number>(SIZES).range(), ([name]) => name);
  }

  size(table: string): number {
    return Number(this.rows.shared(placeOf(table).size) ?? 0);
  }

  get<Of extends Row>(table: TableName<Of>, key: string): Of | undefined {
    // Most tables are empty, and their size is found in memory. A new key would have to be looked up on disk.
    if (this.size(table) === 0) {
      return undefined;
    }
    const at = rowKey(placeOf(table).rows, key);
    // Safe: only `put` writes these rows.
    return (table === KEY_CLOCK ? this.rows.shared(at) : this.rows.get(at)) as Of | undefined;
  }

  first(table: string): Row | undefined {
    const [first] = this.#transaction.table<TimeKey, true>(byTime(table)).range({ limit: 1 });
    return first && { key: first[0][1], dueMs: first[0][0] };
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
  readonly #transaction: StateTransaction;

  constructor(transaction: StateTransaction, state: unknown = transaction) {
    super(transaction);
    this.#transaction = transaction;
    this.state = state;
  }

  put<Of extends Row>(table: TableName<Of>, row: Of): void {
    const place = placeOf(table);
    const exists = this.#removeTime(table, row.key);
    if (!exists) {
      this.rows.put(place.size, this.size(table) + 1);
    }
    this.rows.put(rowKey(place.rows, row.key), row);
    this.rows.put(rowKey(place.times, [row.dueMs, row.key]), true);
  }

  remove(table: string, key: string): boolean {
    const place = placeOf(table);
    const exists = this.#removeTime(table, key);
    if (exists) {
      this.rows.remove(rowKey(place.rows, key));
      const size = this.size(table) - 1;
      if (size === 0) {
        this.rows.remove(place.size);
      } else {
        this.rows.put(place.size, size);
      }
    }
    return exists;
  }

  countWork(key: string, input: unknown): void {
    scopeOf(this.#transaction).spend(costOfWork(key, input));
  }

  attempt<T>(run: () => T, isUndone: (result: T) => boolean): T {
    let undone: T | undefined;
    try {
      return this.#transaction.atomically(() => {
        const result = scopeOf(this.#transaction).contain(run);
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
      this.rows.remove(rowKey(placeOf(table).times, [row.dueMs, key]));
    }
    return row !== undefined;
  }
}
