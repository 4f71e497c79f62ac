/** Synchronous reads of one state of the database. */
import { BOOLEAN, checkOptions, type OptionRules } from 'zlayer-consensus/internal';
import type { Connection, StatementResult } from '../sql/connection.ts';
import type { Sql, SqlValue } from '../sql/sql.ts';

/** A result row, keyed by column name. */
export interface Row {
  readonly [column: string]: SqlValue;
}

/** Options of `View.prepare`. */
export interface PrepareOptions {
  /** If true, all integers are read as `bigint`. Otherwise an integer beyond 2^53 throws. Default: false. */
  readonly readBigInts?: boolean;
}

const PREPARE_OPTIONS: OptionRules<PrepareOptions> = { readBigInts: BOOLEAN };

/** A reusable statement with a `?` placeholder for each value. The methods behave like those of `View`. */
export interface Prepared<Values extends readonly SqlValue[], Found> {
  get(...values: Values): Found | undefined;
  all(...values: Values): Found[];
  iterate(...values: Values): IterableIterator<Found>;
}

/**
 * Synchronous read access. The row type is asserted by the caller and is not checked. Errors are SQLite's own, with the
 * statement in their `sql` property. A statement that writes throws a TypeError outside a transaction.
 */
export class View {
  readonly #connection: () => Connection;

  constructor(connection: () => Connection) {
    this.#connection = connection;
  }

  /** Runs `query` and returns its first row, or undefined if there is none. */
  get<Found = Row>(query: Sql): NoInfer<Found> | undefined {
    return this.#connection().get(query) as Found | undefined;
  }

  /** Runs `query` and returns all of its rows. */
  all<Found = Row>(query: Sql): NoInfer<Found>[] {
    return this.#connection().all(query) as Found[];
  }

  /**
   * Runs `query` and returns its rows one at a time, for results that do not fit in memory. Do not `await` during the
   * iteration: the iterator throws a TypeError once the database has changed.
   */
  iterate<Found = Row>(query: Sql): IterableIterator<NoInfer<Found>> {
    return this.#connection().iterate(query) as IterableIterator<Found>;
  }

  /** Runs a statement of any kind, and returns its columns, rows and changes. Intended for ORM adapters. */
  execute(query: Sql): StatementResult {
    return this.#connection().execute(query);
  }

  /**
   * Creates a reusable statement: `prepare<[id: number], Item>('SELECT * FROM item WHERE id = ?')`.
   * @param text one SQL statement, which is compiled on first use
   * @param options whether integers are read as `bigint`
   * @returns an object that runs the statement with positional values
   */
  prepare<Values extends readonly SqlValue[] = SqlValue[], Found = Row>(
    text: string,
    options: PrepareOptions = {},
  ): Prepared<Values, Found> {
    checkOptions('prepare', options, PREPARE_OPTIONS);
    const { readBigInts: readsBigInts = false } = options;
    return {
      get: (...values) => this.get<Found>({ text, values, readsBigInts }),
      all: (...values) => this.all<Found>({ text, values, readsBigInts }),
      iterate: (...values) => this.iterate<Found>({ text, values, readsBigInts }),
    };
  }
}
