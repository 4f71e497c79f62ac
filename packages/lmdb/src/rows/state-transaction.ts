/** The transactions and tables through which an application reads and modifies its state. */

import { types } from 'node:util';
import type { Commands } from 'zlayer-consensus/ports';
import { checkOptions, heapForStateBytes, type OptionRules, ValueCodec } from 'zlayer-consensus/toolkit';
import { BUDGET_HEAP_SHARE, costOfPut, costOfRemoval, sizeOf } from './change-budget.ts';
import type { ChangeLayer } from './change-layer.ts';
import type { Row } from './sorted-changes.ts';
import {
  type KeyRange,
  keyOf,
  RECORDS,
  type RowKey,
  rowKey,
  rowRange,
  type StateKey,
  tablePrefix,
} from './state-key.ts';
import { BUDGET_RECORD, budgetIn, CLUSTER_VERSION_RECORD, versionIn } from './stored-versions.ts';
import { type MistakeCheck, type Rules, type StateRows, TransactionScope } from './transaction-scope.ts';

/** Options for `StateReadTable.range`. */
export interface RangeOptions<Key extends StateKey> extends KeyRange<Key> {
  /** The maximum number of rows to return. Default: no limit. */
  readonly limit?: number;
}

/** Read access to a table. Values are decoded copies, so modifying one does not change the state. */
export interface StateReadTable<Key extends StateKey, Value> {
  /**
   * Reads one row.
   * @returns The value, or `undefined` if there is no row with this key.
   * @throws CorruptionError (`CORRUPTION`) if the stored row is corrupt
   */
  get(key: Key): Value | undefined;
  /** Returns true if a row with this key exists. The value is not decoded. */
  has(key: Key): boolean;
  /**
   * Counts rows without reading them, which is about 100 times as fast as `range`. Their checksums are not verified.
   * @param range The bounds or prefix. Default: all rows.
   * @throws TypeError if `prefix` is combined with `from` or `to`
   * @throws TypeError for an unknown option or `prefix: undefined`
   */
  count(range?: KeyRange<Key>): number;
  /**
   * Iterates over rows in key order: numbers first, then strings by code point, then lists part by part. The iterator
   * shows the table as it was at the time of the call, even if rows are changed during the iteration.
   * @param options The bounds or prefix, direction and limit. Default: all rows, in ascending order.
   * @returns `[key, value]` pairs. The iterator is valid only during the transaction.
   * @throws TypeError if `prefix` is combined with `from` or `to`
   * @throws TypeError for an unknown option or `prefix: undefined`
   */
  range(options?: RangeOptions<Key>): IterableIterator<readonly [Key, Value]>;
}

/** Read and write access to a table. */
export interface StateTable<Key extends StateKey, Value> extends StateReadTable<Key, Value> {
  /**
   * Inserts or replaces a row.
   * @param key At most 1978 bytes when encoded, including the table name.
   * @param value Any value that `msgpackCodec` accepts except `undefined`; at most 256 MiB when encoded.
   * @throws SerializationError (`SERIALIZATION`) if the value is not plain data
   * @throws TypeError, RangeError if the key is invalid, the value is `undefined`, or either is too large
   * @throws RangeError (`TOO_MANY_CHANGES`) beyond `maxChangeBytes`. The request then fails, even if it catches the error.
   */
  put(key: Key, value: Value): void;
  /** Removes a row. Does nothing if there is no row with this key. */
  remove(key: Key): void;
}

/** A consistent, read-only view of the state. It is valid only during the call that it is passed to. */
export interface StateReadTransaction {
  /** Returns the table with this non-empty name. Tables need not be created, and their types are not checked. */
  table<Key extends StateKey, Value>(name: string): StateReadTable<Key, Value>;
}

/** The transaction of one `apply` call. Reads see the transaction's own writes. */
export interface StateTransaction {
  /** Returns the table with this non-empty name. Tables need not be created, and their types are not checked. */
  table<Key extends StateKey, Value>(name: string): StateTable<Key, Value>;
  /**
   * Calls `change`. If `change` throws, its changes are rolled back and the error is rethrown. The transaction's
   * earlier changes are kept.
   * @throws TypeError if `change` returns a promise
   */
  atomically<T>(change: () => T): T;
}

/** The maximum size of an encoded value. */
export const VALUE_BYTES_MAX: number = 256 * 1024 * 1024;

const SCOPE = Symbol('scope');

const values = new ValueCodec('value');

/** From this cluster version on, a misuse of the API throws. See `MistakeCheck`. */
const CHECKED_CLUSTER_VERSION = 7;

/** Refuses every misuse. */
const STRICT: MistakeCheck = (check) => check();

/** The share of the budget for `Rules.knownBytesMax`. It decides the results of entries. */
const KNOWN_SHARE = 1 / 16;

const QUERY_RULES: Rules = Object.freeze({
  checkMistake: STRICT,
  clusterVersion: Number.POSITIVE_INFINITY,
  budget: Number.POSITIVE_INFINITY,
  knownBytesMax: KNOWN_SHARE * BUDGET_HEAP_SHARE * heapForStateBytes(),
  watchesHeap: true,
});

/** The options of `range`. `count` accepts the same options, so that one object can be passed to both methods. */
const RANGE_OPTIONS: OptionRules<RangeOptions<StateKey>> = {
  from: true,
  to: true,
  prefix: true,
  reverse: true,
  limit: true,
};

class ReadTable<Key extends StateKey, Value> implements StateReadTable<Key, Value> {
  protected readonly scope: TransactionScope;
  protected readonly prefix: RowKey;

  constructor(scope: TransactionScope, name: string) {
    scope.check();
    this.scope = scope;
    this.prefix = tablePrefix(name);
  }

  get(key: Key): Value | undefined {
    const bytes = this.scope.get(rowKey(this.prefix, key));
    // Unchecked cast: the application declares the type of the table's values.
    return bytes === null ? undefined : (this.scope.decode(bytes) as Value);
  }

  has(key: Key): boolean {
    return this.scope.get(rowKey(this.prefix, key)) !== null;
  }

  count(range: KeyRange<Key> = {}): number {
    this.scope.rules.checkMistake?.(() => checkRangeOptions('count', range));
    return this.scope.count(rowRange(this.prefix, range));
  }

  range(options: RangeOptions<Key> = {}): IterableIterator<readonly [Key, Value]> {
    this.scope.rules.checkMistake?.(() => checkRangeOptions('range', options));
    const limit = options.limit ?? Number.POSITIVE_INFINITY;
    // The comparison is also false for NaN.
    const isValidLimit = limit >= 0;
    if (!isValidLimit) {
      throw new RangeError(`limit must be 0 or more, not ${limit}`);
    }
    const rows = this.scope.range(rowRange(this.prefix, options), limit);
    return new TableRows<Key, Value>(this.scope, this.prefix, rows);
  }
}

class WriteTable<Key extends StateKey, Value> extends ReadTable<Key, Value> implements StateTable<Key, Value> {
  put(key: Key, value: Value): void {
    const bytes = encodeRowValue(value);
    const at = rowKey(this.prefix, key);
    this.scope.set(at, bytes, this.scope.isBudgeted ? costOfPut(at, sizeOf(value)) : 0);
  }

  remove(key: Key): void {
    const at = rowKey(this.prefix, key);
    this.scope.set(at, null, costOfRemoval(at));
  }
}

/** Returns the scope of a transaction of `runRead` or `runWrite`, which gives access to the rows by their encoded keys. */
export function scopeOf(transaction: StateReadTransaction): TransactionScope {
  return Reflect.get(transaction, SCOPE);
}

/** @throws the errors of `StateTable.put` that concern the value */
export function encodeRowValue(value: unknown): Uint8Array {
  if (value === undefined) {
    throw new TypeError("cannot store 'undefined': remove the row instead");
  }
  const bytes = values.encode(value);
  if (bytes.byteLength > VALUE_BYTES_MAX) {
    throw new RangeError(`value has ${bytes.byteLength} bytes; the limit is ${VALUE_BYTES_MAX}: split it`);
  }
  return bytes;
}

class TableRows<Key extends StateKey, Value> implements IterableIterator<readonly [Key, Value]> {
  readonly #scope: TransactionScope;
  readonly #prefix: RowKey;
  readonly #rows: Iterator<Row, undefined>;

  constructor(scope: TransactionScope, prefix: RowKey, rows: Iterator<Row, undefined>) {
    this.#scope = scope;
    this.#prefix = prefix;
    this.#rows = rows;
  }

  [Symbol.iterator](): this {
    return this;
  }

  next(): IteratorResult<readonly [Key, Value], undefined> {
    this.#scope.check();
    const next = this.#rows.next();
    if (next.done === true) {
      return next;
    }
    const [row, bytes] = next.value;
    // Unchecked casts: the application declares the types of the table's keys and values.
    return { done: false, value: [keyOf(this.#prefix, row) as Key, this.#scope.decode(bytes) as Value] };
  }

  return(): IteratorReturnResult<undefined> {
    this.#rows.return?.();
    return { done: true, value: undefined };
  }
}

/** Runs `read` in a read-only transaction, which is closed when it returns. */
export function runRead<T>(rows: StateRows, read: (transaction: StateReadTransaction) => T): T {
  const scope = new TransactionScope(rows, null, QUERY_RULES);
  const table = <Key extends StateKey, Value>(name: string) => new ReadTable<Key, Value>(scope, name);
  return runIn(scope, read, { table, [SCOPE]: scope });
}

/** Returns the rules for the command that was last taken from `commands`. */
export function rulesOf({ clusterVersion, changeBudget, reportMistake }: Commands<unknown, never>): Rules {
  const byVersion = clusterVersion >= CHECKED_CLUSTER_VERSION ? STRICT : null;
  const checkMistake = reportMistake === undefined ? byVersion : reportingTo(reportMistake);
  const budget = changeBudget ?? Number.POSITIVE_INFINITY;
  return { checkMistake, clusterVersion, budget, knownBytesMax: KNOWN_SHARE * budget, watchesHeap: false };
}

/** Returns the rules for a transaction that is never committed. Its budget is the stored one, up to `budgetMax`. */
export function trialRulesOf(rows: StateRows, budgetMax: number): Rules {
  const clusterVersion = versionIn(rows.get(RECORDS + CLUSTER_VERSION_RECORD, false));
  const budget = Math.min(budgetIn(rows.get(RECORDS + BUDGET_RECORD, false)), budgetMax);
  return { ...QUERY_RULES, clusterVersion, budget, knownBytesMax: KNOWN_SHARE * budget };
}

/** Runs `write` in a transaction whose changes go into `changes`. They are not rolled back if it throws. */
export function runWrite<T>(
  rows: StateRows,
  changes: ChangeLayer,
  write: (transaction: StateTransaction) => T,
  rules: Rules,
): T {
  const scope = new TransactionScope(rows, changes, rules);
  const table = <Key extends StateKey, Value>(name: string) => new WriteTable<Key, Value>(scope, name);
  const atomically = <Result>(change: () => Result): Result => {
    scope.check();
    return changes.atomically(() => {
      const result = change();
      rules.checkMistake?.(() => checkAtomicResult(result));
      return result;
    });
  };
  return runIn(scope, write, { table, atomically, [SCOPE]: scope });
}

function runIn<Transaction, T>(scope: TransactionScope, run: (transaction: Transaction) => T, over: Transaction): T {
  try {
    return scope.contain(() => run(over));
  } finally {
    scope.close();
  }
}

/**
 * Returns a `MistakeCheck` that passes each error to `reportMistake` before throwing it. Throwing alone is not enough,
 * because the application may catch the error.
 */
function reportingTo(reportMistake: (error: unknown) => void): MistakeCheck {
  return (check) => {
    try {
      check();
    } catch (error) {
      reportMistake(error);
      throw error;
    }
  };
}

/**
 * Rejects unknown options, such as `start` and `end` of lmdb-js, and an undefined `prefix`. Ignoring them would select
 * the whole table.
 */
function checkRangeOptions(method: 'range' | 'count', options: RangeOptions<StateKey>): void {
  checkOptions(method, options, RANGE_OPTIONS);
  if (options.prefix === undefined && 'prefix' in options) {
    throw new TypeError(
      `${method}: prefix is undefined, which would match every key; pass a prefix, or omit the option`,
    );
  }
}

function checkAtomicResult(result: unknown): void {
  if (types.isPromise(result)) {
    // The promise is never awaited, and an unhandled rejection would terminate the process.
    result.catch(() => undefined);
    throw new TypeError('atomically takes a synchronous function: remove `async`');
  }
}
