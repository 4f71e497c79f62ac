/** What an application reads and changes its state through. */

import { ConsensusError, StorageError } from 'zlayer-consensus';
import { ValueCodec } from 'zlayer-consensus/internal';
import type { ChangeLayer } from './change-layer.ts';
import type { RowChange } from './sorted-changes.ts';
import { mergedRows, type Row } from './sorted-changes.ts';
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

export interface RangeOptions<Key extends StateKey> extends KeyRange<Key> {
  /** At most so many rows. */
  readonly limit?: number;
}

/** Reads rows. Values are copies: to change one is to change nothing. */
export interface StateReadTable<Key extends StateKey, Value> {
  /** `undefined` when there is no such row. */
  get(key: Key): Value | undefined;
  /** Is there such a row? Does not decode it. */
  has(key: Key): boolean;
  /**
   * Rows in the order of their keys: numbers, then texts by code point, then lists by their deps. Shows the state at
   * the time of the call, whatever is changed while it is read.
   */
  range(options?: RangeOptions<Key>): IterableIterator<readonly [Key, Value]>;
}

export interface StateTable<Key extends StateKey, Value> extends StateReadTable<Key, Value> {
  /** @throws SerializationError when the value is no plain data: what `msgpackCodec` takes, except `undefined` */
  put(key: Key, value: Value): void;
  /** Does nothing when there is no such row. */
  remove(key: Key): void;
}

/** A consistent view, for the duration of one call. */
export interface StateReadTransaction {
  /** Any name; a table is there when it has a row. What is in it is up to the application. */
  table<Key extends StateKey, Value>(name: string): StateReadTable<Key, Value>;
}

/** The same with changes, which it sees at once. */
export interface StateTransaction {
  /** As in `StateReadTransaction`. */
  table<Key extends StateKey, Value>(name: string): StateTable<Key, Value>;
}

/** What lies below the changes of a transaction. */
export interface StateRows {
  /** The encoded value. */
  get(key: RowKey): Uint8Array | null;
  /** Sources for `mergedRows`, the uppermost first; they stay as they are while a transaction is open. */
  sources(range: RowRange): readonly Iterator<RowChange, unknown>[];
}

type RowIterator = Iterator<Row, unknown>;

/** The longest encoded value. */
export const VALUE_BYTES_MAX: number = 256 * 1024 * 1024;

const values = new ValueCodec('value');

/**
 * Rows below, changes above; usable until `close`.
 *
 * What fails in here, such as a corrupt row, fails on this node alone. An application that catches it and goes on would
 * make another state than those of other nodes, so nothing works any more after that, and the call fails as a whole.
 */
class TransactionScope {
  readonly #rows: StateRows;
  readonly #changes: ChangeLayer | null;
  readonly #ranges = new Set<Iterator<unknown>>();
  #isOpen = true;
  #failure: { readonly error: unknown } | null = null;

  constructor(rows: StateRows, changes: ChangeLayer | null) {
    this.#rows = rows;
    this.#changes = changes;
  }

  get(key: RowKey): Uint8Array | null {
    this.check();
    try {
      const change = this.#changes?.get(key);
      return change === undefined ? this.#rows.get(key) : change;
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

  /** The rows as they are now. */
  range(range: RowRange, limit: number): RowIterator {
    this.check();
    try {
      const rows =
        this.#changes?.rowsOver(this.#rows, range, limit) ?? mergedRows(this.#rows.sources(range), range.isReverse);
      this.#ranges.add(rows);
      return rows;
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
    this.#ranges.delete(rows);
  }

  check(): void {
    if (this.#failure !== null) {
      throw this.#failure.error;
    }
    if (!this.#isOpen) {
      throw new TypeError('the transaction is over: use it only inside the function it was passed to');
    }
  }

  close(): void {
    this.#isOpen = false;
    for (const rows of this.#ranges) {
      rows.return?.();
    }
    this.#ranges.clear();
  }

  #fail(cause: unknown): unknown {
    const isStoreError = ConsensusError.is(cause) && cause.code !== 'SERIALIZATION';
    const error = isStoreError ? cause : new StorageError('the state could not be read or changed', cause);
    this.#failure ??= { error };
    return error;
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
    // A cast: the table holds what the application put into it.
    return bytes === null ? undefined : (this.scope.decode(bytes) as Value);
  }

  has(key: Key): boolean {
    return this.scope.get(rowKey(this.prefix, key)) !== null;
  }

  range(options: RangeOptions<Key> = {}): IterableIterator<readonly [Key, Value]> {
    const limit = options.limit ?? Number.POSITIVE_INFINITY;
    if (!(limit >= 0)) {
      throw new RangeError(`a limit of ${limit} rows`);
    }
    const rows = this.scope.range(rowRange(this.prefix, options), limit);
    return new TableRows<Key, Value>({ scope: this.scope, prefix: this.prefix, rows, limit });
  }
}

class WriteTable<Key extends StateKey, Value> extends ReadTable<Key, Value> implements StateTable<Key, Value> {
  put(key: Key, value: Value): void {
    if (value === undefined) {
      throw new TypeError("'undefined' can't be put: remove the row instead");
    }
    const bytes = values.encode(value);
    if (bytes.byteLength > VALUE_BYTES_MAX) {
      throw new RangeError(`a value of ${bytes.byteLength} bytes, more than ${VALUE_BYTES_MAX}: split it`);
    }
    this.scope.set(rowKey(this.prefix, key), bytes);
  }

  remove(key: Key): void {
    this.scope.set(rowKey(this.prefix, key), null);
  }
}

interface TableRowsDeps {
  readonly scope: TransactionScope;
  readonly prefix: RowKey;
  readonly rows: RowIterator;
  readonly limit: number;
}

class TableRows<Key extends StateKey, Value> implements IterableIterator<readonly [Key, Value]> {
  readonly #deps: TableRowsDeps;
  #left: number;

  constructor(deps: TableRowsDeps) {
    this.#deps = deps;
    this.#left = deps.limit;
  }

  [Symbol.iterator](): this {
    return this;
  }

  next(): IteratorResult<readonly [Key, Value], undefined> {
    const { scope, prefix, rows } = this.#deps;
    scope.check();
    const next = this.#left >= 1 ? scope.next(rows) : { done: true as const, value: undefined };
    if (next.done === true) {
      return this.return();
    }
    this.#left -= 1;
    const [row, bytes] = next.value;
    // Casts: key and value are what the application put into the table.
    return { done: false, value: [keyOf(prefix, row) as Key, scope.decode(bytes) as Value] };
  }

  return(): IteratorReturnResult<undefined> {
    this.#left = 0;
    this.#deps.scope.release(this.#deps.rows);
    return { done: true, value: undefined };
  }
}

/** Runs a function over the rows. Nothing it got can be used any more when this returns. */
export function runRead<T>(rows: StateRows, read: (transaction: StateReadTransaction) => T): T {
  const scope = new TransactionScope(rows, null);
  const table = <Key extends StateKey, Value>(name: string) => new ReadTable<Key, Value>(scope, name);
  return runIn(scope, read, { table });
}

/** The same with changes, which go into a layer: also when it throws. */
export function runWrite<T>(rows: StateRows, changes: ChangeLayer, write: (transaction: StateTransaction) => T): T {
  const scope = new TransactionScope(rows, changes);
  const table = <Key extends StateKey, Value>(name: string) => new WriteTable<Key, Value>(scope, name);
  return runIn(scope, write, { table });
}

function runIn<Transaction, T>(scope: TransactionScope, run: (transaction: Transaction) => T, over: Transaction): T {
  try {
    const result = run(over);
    scope.check();
    return result;
  } catch (error) {
    // What failed may have been caught in there, and something else thrown instead.
    scope.check();
    throw error;
  } finally {
    scope.close();
  }
}
