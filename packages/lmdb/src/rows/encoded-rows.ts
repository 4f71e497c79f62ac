/** The rows of a transaction by their encoded keys, which the library's tables compare and use as positions. */

import { costOfPut, costOfRemoval, sizeOf } from './change-budget.ts';
import type { Row } from './sorted-changes.ts';
import { BEYOND, NAMED_TABLES, type RowKey, type RowRange, splitRowKey, tablePrefix } from './state-key.ts';
import { encodeRowValue, type StateReadTransaction, scopeOf } from './state-transaction.ts';
import type { Rules, TransactionScope } from './transaction-scope.ts';

/** Returns the range of all rows of the table that has this prefix. */
export function allRowsOf(prefix: RowKey): RowRange {
  return { from: prefix, to: prefix + BEYOND, isReverse: false };
}

export class EncodedRows {
  readonly #scope: TransactionScope;

  constructor(transaction: StateReadTransaction) {
    this.#scope = scopeOf(transaction);
  }

  get rules(): Rules {
    return this.#scope.rules;
  }

  bytes(at: RowKey): Uint8Array | null {
    return this.#scope.get(at);
  }

  decode(bytes: Uint8Array): unknown {
    return this.#scope.decode(bytes);
  }

  /** Returns `undefined` if there is no such row. */
  get(at: RowKey): unknown {
    const bytes = this.bytes(at);
    return bytes === null ? undefined : this.decode(bytes);
  }

  /** Like `get`, for one of the library's own rows that most requests read. See `TransactionScope.derive`. */
  shared(at: RowKey): unknown {
    return this.#scope.derive(at, (bytes) => (bytes === null ? null : (this.decode(bytes) ?? null))) ?? undefined;
  }

  derive<T extends object>(at: RowKey, derive: (bytes: Uint8Array | null) => T): T {
    return this.#scope.derive(at, derive);
  }

  put(at: RowKey, value: unknown): void {
    this.#scope.set(at, encodeRowValue(value));
  }

  /** Like `put`, for a row that `shared` reads. The value must never change, and must equal its decoded form. */
  putShared(at: RowKey, value: object): void {
    this.put(at, value);
    this.#scope.share(at, value);
  }

  remove(at: RowKey): void {
    this.#scope.set(at, null);
  }

  count(range: RowRange): number {
    return range.from < range.to ? this.#scope.count(range) : 0;
  }

  /** Iterates over the rows that the range has now, whatever is written meanwhile. */
  range(range: RowRange, limit: number = Number.POSITIVE_INFINITY): IteratorObject<Row, undefined> {
    return range.from < range.to ? this.#scope.range(range, limit) : [].values();
  }

  /** Returns the first key of a range, or `undefined` if the range is empty. */
  first(range: RowRange): RowKey | undefined {
    const [row] = this.range(range, 1);
    return row?.[0];
  }

  /** True if no table has a row, neither one of the application nor one of the library. */
  get isEmpty(): boolean {
    return this.first(NAMED_TABLES) === undefined;
  }

  /** Yields the name of each table that has a row. */
  *tableNames(): Generator<string, void> {
    let at = this.first(NAMED_TABLES);
    while (at !== undefined) {
      const name = String(splitRowKey(at).table);
      yield name;
      at = this.first({ ...NAMED_TABLES, from: tablePrefix(name) + BEYOND });
    }
  }
}

/** Like `EncodedRows`, for the application's rows and their index entries, whose changes count against the budget. */
export class CountedRows extends EncodedRows {
  readonly #scope: TransactionScope;

  constructor(transaction: StateReadTransaction) {
    super(transaction);
    this.#scope = scopeOf(transaction);
  }

  override put(at: RowKey, value: unknown): void {
    this.putEncoded(at, encodeRowValue(value), sizeOf(value));
  }

  /** @param size - The result of `sizeOf` for the value. */
  putEncoded(at: RowKey, bytes: Uint8Array, size: number): void {
    this.#scope.set(at, bytes, costOfPut(at, size));
  }

  override remove(at: RowKey): void {
    this.#scope.set(at, null, costOfRemoval(at));
  }
}
