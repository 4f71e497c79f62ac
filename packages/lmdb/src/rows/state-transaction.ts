/** The transactions and tables through which an application reads and modifies its state. */

import { types } from 'node:util';
import { ConsensusError, StorageError } from 'zlayer-consensus';
import type { Commands } from 'zlayer-consensus/ports';
import { checkOptions, type OptionRules, ValueCodec } from 'zlayer-consensus/toolkit';
import type { ChangeLayer, RowSource } from './change-layer.ts';
import type { Row } from './sorted-changes.ts';
import {
  type KeyRange,
  keyOf,
  type RowKey,
  type RowRange,
  rowKey,
  rowRange,
  type StateKey,
  tablePrefix,
} from './state-key.ts';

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

/** The rows that a transaction's changes are layered over. */
export interface StateRows extends RowSource {
  /** Returns the encoded value, or `null` if there is no such row. The value is valid only until the next read. */
  get(key: RowKey, mayChange: boolean): Uint8Array | null;
  count(range: RowRange): number;
}

type RowIterator = Iterator<Row, unknown>;

/** The maximum size of an encoded value. */
export const VALUE_BYTES_MAX: number = 256 * 1024 * 1024;

/** The number of rows for which results of `derive` are kept. */
const DERIVED_MAX = 64;

const SCOPE = Symbol('scope');

const values = new ValueCodec('value');

/**
 * Runs a check that throws if the application has misused the API, for example by passing an unknown option.
 *
 * It is `null` for the entries before `CHECKED_CLUSTER_VERSION`. Such calls were accepted there, so throwing in a replay
 * would produce a different state from the same log.
 */
export type MistakeCheck = ((check: () => void) => void) | null;

const CHECKED_CLUSTER_VERSION = 7;

/** Refuses every misuse. */
const STRICT: MistakeCheck = (check) => check();

/** The options of `range`. `count` accepts the same options, so that one object can be passed to both methods. */
const RANGE_OPTIONS: OptionRules<RangeOptions<StateKey>> = {
  from: true,
  to: true,
  prefix: true,
  reverse: true,
  limit: true,
};

/**
 * The state of one transaction: its changes layered over the stored rows. It is usable until `close`.
 *
 * A failure here, such as a corrupt row, occurs on this node only. If the application caught it and continued, this
 * replica would diverge. After a failure, every further operation therefore throws, and so does the entire call.
 */
export class TransactionScope {
  readonly checkMistake: MistakeCheck;
  readonly #rows: StateRows;
  readonly #changes: ChangeLayer | null;
  #ranges: Set<RowIterator> | null = null;
  #isOpen = true;
  #failure: { readonly error: unknown } | null = null;

  constructor(rows: StateRows, changes: ChangeLayer | null, checkMistake: MistakeCheck) {
    this.checkMistake = checkMistake;
    this.#rows = rows;
    this.#changes = changes;
  }

  get(key: RowKey): Uint8Array | null {
    this.check();
    try {
      const change = this.#changes?.get(key);
      return change === undefined ? this.#rows.get(key, this.#changes !== null) : change;
    } catch (error) {
      throw this.#fail(error);
    }
  }

  /**
   * Returns what `derive` makes of a row's encoded value. Requests share the result until the row changes,
   * so it must never be modified, and never reach the application. It is for the few rows that each request reads.
   * A result of `undefined` is not shared.
   */
  derive<T>(key: RowKey, derive: (bytes: Uint8Array | null) => T): T {
    this.check();
    // Safe: all callers derive the same from one row.
    const known = this.#changes?.derived.get(key) as T | undefined;
    if (known !== undefined) {
      return known;
    }
    const result = derive(this.get(key));
    this.share(key, result);
    return result;
  }

  /** Sets the result of `derive` for a row, as it is now. */
  share(key: RowKey, result: unknown): void {
    const derived = this.#changes?.derived;
    if (derived?.size === DERIVED_MAX) {
      derived.clear();
    }
    derived?.set(key, result);
  }

  count(range: RowRange): number {
    this.check();
    try {
      const storedCount = this.#rows.count(range);
      const addedCount = this.#changes?.addedRows(range, (key) => this.#rows.get(key, true)) ?? 0;
      return storedCount + addedCount;
    } catch (error) {
      throw this.#fail(error);
    }
  }

  set(key: RowKey, value: Uint8Array | null): void {
    this.check();
    try {
      this.#changes?.set(key, value);
    } catch (error) {
      throw this.#fail(error);
    }
  }

  /** Returns a snapshot of the first `limit` rows in a range. */
  range(range: RowRange, limit: number): IteratorObject<Row, undefined> {
    this.check();
    try {
      const rows = this.#changes?.rowsOver(this.#rows, range, limit) ?? this.#rows.rows(range, false);
      this.#ranges ??= new Set();
      this.#ranges.add(rows);
      return new ScopedRows(this, rows, limit);
    } catch (error) {
      throw this.#fail(error);
    }
  }

  next(rows: RowIterator): IteratorResult<Row, unknown> {
    this.check();
    try {
      return rows.next();
    } catch (error) {
      throw this.#fail(error);
    }
  }

  decode(bytes: Uint8Array): unknown {
    try {
      return values.decode(bytes);
    } catch (error) {
      throw this.#fail(error);
    }
  }

  release(rows: RowIterator): void {
    rows.return?.();
    this.#ranges?.delete(rows);
  }

  check(): void {
    if (this.#failure !== null) {
      throw this.#failure.error;
    }
    if (!this.#isOpen) {
      throw new TypeError('the transaction is closed: use it only inside the function it was passed to');
    }
  }

  close(): void {
    this.#isOpen = false;
    for (const rows of this.#ranges ?? []) {
      rows.return?.();
    }
    this.#ranges = null;
  }

  #fail(cause: unknown): unknown {
    const isStoreError = ConsensusError.is(cause) && (cause.code === 'STORAGE' || cause.code === 'CORRUPTION');
    const error = isStoreError ? cause : new StorageError('the state could not be read or changed', cause);
    this.#failure ??= { error };
    return error;
  }
}

/** The rows of `TransactionScope.range`. It releases them when it ends. */
class ScopedRows extends Iterator<Row, undefined> {
  readonly #scope: TransactionScope;
  readonly #rows: RowIterator;
  #left: number;

  constructor(scope: TransactionScope, rows: RowIterator, limit: number) {
    super();
    this.#scope = scope;
    this.#rows = rows;
    this.#left = limit;
  }

  next(): IteratorResult<Row, undefined> {
    const next = this.#left >= 1 ? this.#scope.next(this.#rows) : null;
    if (next === null || next.done === true) {
      return this.return();
    }
    this.#left -= 1;
    return next;
  }

  override return(): IteratorReturnResult<undefined> {
    this.#left = 0;
    this.#scope.release(this.#rows);
    return { done: true, value: undefined };
  }
}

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
    this.scope.checkMistake?.(() => checkRangeOptions('count', range));
    return this.scope.count(rowRange(this.prefix, range));
  }

  range(options: RangeOptions<Key> = {}): IterableIterator<readonly [Key, Value]> {
    this.scope.checkMistake?.(() => checkRangeOptions('range', options));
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
    this.scope.set(rowKey(this.prefix, key), bytes);
  }

  remove(key: Key): void {
    this.scope.set(rowKey(this.prefix, key), null);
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
  const scope = new TransactionScope(rows, null, STRICT);
  const table = <Key extends StateKey, Value>(name: string) => new ReadTable<Key, Value>(scope, name);
  return runIn(scope, read, { table, [SCOPE]: scope });
}

/** Returns the check for the command that was last taken from `commands`. */
export function mistakeCheckOf({ clusterVersion, reportMistake }: Commands<unknown, never>): MistakeCheck {
  if (reportMistake !== undefined) {
    return reportingTo(reportMistake);
  }
  return clusterVersion >= CHECKED_CLUSTER_VERSION ? STRICT : null;
}

/** Runs `write` in a transaction whose changes go into `changes`. They are not rolled back if it throws. */
export function runWrite<T>(
  rows: StateRows,
  changes: ChangeLayer,
  write: (transaction: StateTransaction) => T,
  checkMistake: MistakeCheck = STRICT,
): T {
  const scope = new TransactionScope(rows, changes, checkMistake);
  const table = <Key extends StateKey, Value>(name: string) => new WriteTable<Key, Value>(scope, name);
  const atomically = <Result>(change: () => Result): Result => {
    scope.check();
    return changes.atomically(() => {
      const result = change();
      scope.checkMistake?.(() => checkAtomicResult(result));
      return result;
    });
  };
  return runIn(scope, write, { table, atomically, [SCOPE]: scope });
}

function runIn<Transaction, T>(scope: TransactionScope, run: (transaction: Transaction) => T, over: Transaction): T {
  try {
    const result = run(over);
    scope.check();
    return result;
  } catch (error) {
    // The function may have caught a storage failure and thrown something else. The storage failure takes precedence.
    scope.check();
    throw error;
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
