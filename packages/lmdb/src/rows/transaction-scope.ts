/** The state of one transaction, below the tables that the application sees. */

import { ConsensusError, InvalidRequestError, StorageError } from 'zlayer-consensus';
import { HeapWatch, stackOverflowIn, ValueCodec } from 'zlayer-consensus/toolkit';
import { budgetError } from './change-budget.ts';
import type { ChangeLayer, RowSource } from './change-layer.ts';
import type { Row } from './sorted-changes.ts';
import type { RowKey, RowRange } from './state-key.ts';

/** The rows that a transaction's changes are layered over. */
export interface StateRows extends RowSource {
  /** Returns the encoded value, or `null` if there is no such row. The value is valid only until the next read. */
  get(key: RowKey, mayChange: boolean): Uint8Array | null;
  count(range: RowRange): number;
}

type RowIterator = Iterator<Row, unknown>;

/** The number of rows for which results of `derive` are kept. */
const DERIVED_MAX = 64;

/** A watched transaction looks at the heap each time that it has decoded this much. A row counts with `rowBytes` more. */
const WATCH = Object.freeze({ everyBytes: 1024 * 1024, rowBytes: 256 });

const values = new ValueCodec('value');

/**
 * Runs a check that throws if the application has misused the API, for example by passing an unknown option.
 *
 * It is `null` for the entries before cluster version 7. Such calls were accepted there, so throwing in a replay
 * would produce a different state from the same log.
 */
export type MistakeCheck = ((check: () => void) => void) | null;

/** What decides the outcome of a transaction, besides the rows. */
export interface Rules {
  readonly checkMistake: MistakeCheck;
  readonly clusterVersion: number;
  /** See `change-budget.ts`. It may be `Infinity`. */
  readonly budget: number;
  /** The most memory for each of two generations of rows that were looked up. See `known-rows.ts`. */
  readonly knownBytesMax: number;
  /** True if the transaction fails before it fills the heap. That depends on the node, so it cannot be in the log. */
  readonly watchesHeap: boolean;
}

/**
 * A transaction's changes, layered over the stored rows. It is usable until `close`.
 *
 * Two kinds of error must not be caught by the application, so every further operation throws them again, and so does the
 * entire call:
 *
 * - A *failure*, such as a corrupt row, occurs on this node only, and stops it.
 * - A *refusal* ends only the running command or query: too many changes, too much memory, or a stack overflow in the
 *   middle of an operation.
 */
export class TransactionScope {
  readonly rules: Rules;
  readonly #rows: StateRows;
  readonly #changes: ChangeLayer | null;
  #ranges: Set<RowIterator> | null = null;
  #isOpen = true;
  #failure: { readonly error: unknown } | null = null;
  #refusal: Error | null = null;
  #unwatchedBytes = 0;
  #heap: HeapWatch | null = null;

  constructor(rows: StateRows, changes: ChangeLayer | null, rules: Rules) {
    this.rules = rules;
    this.#rows = rows;
    this.#changes = changes;
  }

  get isBudgeted(): boolean {
    return this.rules.budget !== Number.POSITIVE_INFINITY;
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

  /** @param cost - What the change takes of the budget. The library's own rows cost nothing. */
  set(key: RowKey, value: Uint8Array | null, cost = 0): void {
    this.check();
    try {
      this.#changes?.set(key, value, cost);
    } catch (error) {
      throw this.#fail(error);
    }
    this.spend(0);
  }

  /** Takes a part of the budget for something other than a row. */
  spend(cost: number): void {
    const changes = this.#changes;
    if (changes !== null) {
      changes.cost += cost;
      if (changes.cost > this.rules.budget) {
        this.#refusal ??= budgetError(this.rules.budget);
        throw this.#refusal;
      }
    }
  }

  /** Calls a command, and throws its refusal if it has one. The caller must then roll back, and may go on. */
  contain<T>(command: () => T): T {
    try {
      const result = command();
      this.check();
      return result;
    } catch (error) {
      // The command may have caught an error of this scope, and thrown something else.
      this.check();
      throw error;
    } finally {
      this.#refusal = null;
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
    if (this.rules.watchesHeap) {
      this.#watchHeap(bytes.length);
    }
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
    if (this.#refusal !== null) {
      throw this.#refusal;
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

  #watchHeap(decodedBytes: number): void {
    this.#unwatchedBytes += WATCH.rowBytes + decodedBytes;
    if (this.#unwatchedBytes >= WATCH.everyBytes) {
      this.#unwatchedBytes = 0;
      this.#heap ??= new HeapWatch();
      if (this.#heap.isFilling()) {
        this.#refusal ??= memoryError();
        throw this.#refusal;
      }
    }
  }

  #fail(cause: unknown): unknown {
    const overflow = stackOverflowIn(cause);
    if (overflow !== null) {
      this.#refusal ??= overflow;
      return overflow;
    }
    const isStoreError = ConsensusError.is(cause) && (cause.code === 'STORAGE' || cause.code === 'CORRUPTION');
    const error = isStoreError ? cause : new StorageError('the state could not be read or changed', cause);
    this.#failure ??= { error };
    return error;
  }
}

/** Neither clients nor watches repeat a call after an `InvalidRequestError`. */
function memoryError(): InvalidRequestError {
  const code = 'TOO_MANY_ROWS';
  const message =
    'the rows that the call has collected would exhaust the heap (--max-old-space-size): read them with page, or ' +
    'process each row of range without keeping it';
  const rejection = { code, status: 413 };
  return new InvalidRequestError({ name: 'Rejection', message, fields: { code } }, rejection);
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
