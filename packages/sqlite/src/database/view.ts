/** Reads of one state of the database. All are synchronous, and throw SQLite's own errors, with the statement as `sql`. */
import { checkOptionNames, type OptionNames } from 'zlayer-consensus/internal';
import type { Connection, StatementResult } from '../sql/connection.ts';
import type { Sql, SqlValue } from '../sql/sql.ts';

export interface Row {
  readonly [column: string]: SqlValue;
}

export interface PrepareOptions {
  /** Read all integers as `bigint`? Otherwise one beyond 2^53 is an error. Default `false`. */
  readonly readBigInts?: boolean;
}

const PREPARE_OPTIONS: OptionNames<PrepareOptions> = { readBigInts: 'flag?' };

/** A statement with a `?` for each value, to be run with others each time. */
export interface Prepared<Values extends readonly SqlValue[], Found> {
  get(...values: Values): Found | undefined;
  all(...values: Values): Found[];
  iterate(...values: Values): IterableIterator<Found>;
}

/** The caller says of what type the rows are; nobody checks it. */
export class View {
  readonly #connection: () => Connection;

  constructor(connection: () => Connection) {
    this.#connection = connection;
  }

  /** The first row, if there is one. */
  get<Found = Row>(query: Sql): NoInfer<Found> | undefined {
    return this.#connection().get(query) as Found | undefined;
  }

  all<Found = Row>(query: Sql): NoInfer<Found>[] {
    return this.#connection().all(query) as Found[];
  }

  /**
   * Row by row, for what does not fit into memory. To be read without `await` in between: it throws a TypeError once the
   * database has gone on.
   */
  iterate<Found = Row>(query: Sql): IterableIterator<NoInfer<Found>> {
    return this.#connection().iterate(query) as IterableIterator<Found>;
  }

  /** For tools that don't know what a statement is: whatever it gives, with the names and types of the columns. */
  execute(query: Sql): StatementResult {
    return this.#connection().execute(query);
  }

  /** `prepare<[id: number], Item>('SELECT * FROM item WHERE id = ?')` */
  prepare<Values extends readonly SqlValue[] = SqlValue[], Found = Row>(
    text: string,
    options: PrepareOptions = {},
  ): Prepared<Values, Found> {
    checkOptionNames('prepare', options, PREPARE_OPTIONS);
    const { readBigInts: readsBigInts = false } = options;
    return {
      get: (...values) => this.get<Found>({ text, values, readsBigInts }),
      all: (...values) => this.all<Found>({ text, values, readsBigInts }),
      iterate: (...values) => this.iterate<Found>({ text, values, readsBigInts }),
    };
  }
}
