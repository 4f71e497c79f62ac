/** Synchronous reads of one state of the database. */
import { BOOLEAN, checkOptions, type OptionRules } from 'zlayer-consensus/toolkit';
import type { Connection, StatementResult } from './connection.ts';
import { type Parameter, Prepared, type PrepareOptions } from './prepared.ts';
import type { Sql, SqlValue } from './sql.ts';
import { despiteSchema } from './unreadable-schema.ts';

/** A result row, keyed by column name. */
export interface Row {
  readonly [column: string]: SqlValue;
}

const PREPARE_OPTIONS: OptionRules<PrepareOptions> = { readBigInts: BOOLEAN };

/**
 * Synchronous read access. The row type is asserted by the caller and is not checked. Errors are SQLite's own, with a
 * `code` such as SQLITE_CONSTRAINT_UNIQUE and the statement in their `sql` property. A statement that writes throws a
 * TypeError outside a transaction.
 */
export class View {
  readonly #connection: () => Connection;
  readonly #compiler: () => Connection;

  /** `beforeRead` can refuse a statement. It is not called for one that is only compiled. */
  constructor(connection: () => Connection, beforeRead?: () => void) {
    this.#compiler = connection;
    this.#connection =
      beforeRead === undefined
        ? connection
        : () => {
            const opened = connection();
            beforeRead();
            return opened;
          };
  }

  /** The connection on which the view's statements run. @internal */
  static connectionOf(view: View): Connection {
    return view.#connection();
  }

  /** Runs the package's own queries, even if SQLite cannot parse the application's schema. @internal */
  static readOwnTables<T>(view: View, read: () => T): T {
    return despiteSchema(view.#connection().database, read);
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
   * @param text one SQL statement
   * @param options whether integers are read as `bigint`
   * @returns an object that runs the statement with positional or named values
   * @throws SQLite's error if the statement is invalid for this node's current schema
   */
  prepare<Values extends readonly Parameter[] = Parameter[], Found = Row>(
    text: string,
    options: PrepareOptions = {},
  ): Prepared<Values, Found> {
    return this.prepareWith(text, options, (query) => this.#connection().run(query));
  }

  /** Like `prepare`, but the statement's `run` method calls the given `run`. */
  protected prepareWith<Values extends readonly Parameter[], Found, Result>(
    text: string,
    options: PrepareOptions,
    run: (query: Sql) => Result,
  ): Prepared<Values, Found, Result> {
    checkOptions('prepare', options, PREPARE_OPTIONS);
    return new Prepared(text, { compiler: this.#compiler, connection: this.#connection, run }, options);
  }
}
