/**
 * A connection of SQLite as this package uses it: statements are checked, and prepared once for each text.
 *
 * Every statement of the plain API and of the ORM adapters runs here, so this is where callers are isolated from each
 * other: see `acquire`, check-statement.ts and change-counters.ts.
 */
import { DatabaseSync, type StatementResultingChanges, type StatementSync } from 'node:sqlite';
import { ChangeCounters } from './change-counters.ts';
import { type CheckedStatement, StatementChecker, skipGap } from './check-statement.ts';
import { PreparedStatements } from './prepare.ts';
import { checkSql, type Sql, type SqlValue } from './sql.ts';

export interface Column {
  readonly name: string;
  /** As the table declares it; null for a computed one. */
  readonly type: string | null;
}

/** What a statement did, of which nobody knows what it is. */
export interface StatementResult {
  /** None if the statement gives no rows. */
  readonly columns: readonly Column[];
  /** With a value for each column. */
  readonly rows: SqlValue[][];
  /** Null if the statement gives rows. */
  readonly changes: StatementResultingChanges | null;
}

export interface AcquireOptions {
  /** False for a single statement, whose savepoint would end before the caller could use it. */
  readonly allowsSavepoints: boolean;
}

/** The result code of SQLite for a write on a connection that only reads. */
const SQLITE_READONLY = 8;

const connections = new WeakMap<DatabaseSync, Connection>();

export class Connection {
  readonly database: DatabaseSync;
  readonly #prepared = new PreparedStatements();
  readonly #own = new Map<string, StatementSync>();
  readonly #rows = new OpenRows();
  readonly #checker: StatementChecker;
  readonly counters: ChangeCounters;
  /** The transaction that has acquired the connection. */
  #owner: AcquireOptions | null = null;

  private constructor(database: DatabaseSync) {
    connections.set(database, this);
    this.database = database;
    this.#checker = new StatementChecker(database);
    this.counters = new ChangeCounters(database);
  }

  /** Always the same one for a database, so that its statements stay prepared. */
  static of(database: DatabaseSync): Connection {
    return connections.get(database) ?? new Connection(database);
  }

  /**
   * Gives the connection to one caller's transaction, without any state of the previous one. The returned function is the
   * transaction's only access to it, and throws a TypeError once the transaction has ended.
   */
  acquire({ allowsSavepoints }: AcquireOptions): () => Connection {
    this.counters.reset();
    const owner = { allowsSavepoints };
    this.#owner = owner;
    return () => {
      if (this.#owner !== owner) {
        throw new TypeError('the transaction is over: its function must do all of its work before it returns');
      }
      return connectionWithin(this);
    };
  }

  /** Ends the access of the current transaction, if any, and all open iterators, which would pin the current state. */
  release(): void {
    this.#owner = null;
    this.#rows.end();
  }

  get(query: Sql): unknown {
    return this.#run(query, (statement) => statement.get(...query.values));
  }

  all(query: Sql): unknown[] {
    return this.#run(query, (statement) => allRows(statement, query));
  }

  run(query: Sql): StatementResultingChanges {
    return this.#run(query, (statement) => this.#runForChanges(statement, query));
  }

  execute(query: Sql): StatementResult {
    return this.#run(query, (statement) => {
      if (statement.columns().length === 0) {
        return { columns: [], rows: [], changes: this.#runForChanges(statement, query) };
      }
      statement.setReturnArrays(true);
      try {
        // A cast: the type does not tell what `setReturnArrays` does.
        const rows = allRows(statement, query) as SqlValue[][];
        // Not before: SQLite notices another schema only when it runs the statement, and prepares it again.
        return { columns: statement.columns().map(({ name, type }) => ({ name, type })), rows, changes: null };
      } finally {
        statement.setReturnArrays(false);
      }
    });
  }

  /** With a statement of its own, because the same text may be read again before the last row. */
  iterate(query: Sql): IterableIterator<unknown> {
    checkSql(query);
    const { statement } = this.#prepare(query);
    statement.setReadBigInts(query.readsBigInts);
    return withStatement(query.text, () => this.#rows.follow(statement.iterate(...query.values)));
  }

  /** A statement of this package itself, which is not checked. */
  prepareOwn(text: string): StatementSync {
    let statement = this.#own.get(text);
    if (statement === undefined) {
      statement = this.database.prepare(text);
      this.#own.set(text, statement);
    }
    return statement;
  }

  /** Runs all statements of a text. */
  exec(text: string): void {
    for (let rest = skipGap(text); rest !== ''; ) {
      const { sourceSQL } = this.#prepareFirst(rest).statement;
      withStatement(sourceSQL, () => this.database.exec(sourceSQL));
      rest = skipGap(rest.slice(sourceSQL.length));
    }
  }

  #run<T>(query: Sql, action: (statement: StatementSync) => T): T {
    checkSql(query);
    const statement = this.#prepared.get(query.text) ?? this.#prepareAndCache(query);
    statement.setReadBigInts(query.readsBigInts);
    return withStatement(query.text, () => action(statement));
  }

  #runForChanges(statement: StatementSync, { values, readsBigInts }: Sql): StatementResultingChanges {
    // Without bigints, Node.js 24 rounds a row id above 2^53, and Node.js 26 throws although the row was written.
    statement.setReadBigInts(true);
    const { changes, lastInsertRowid } = this.counters.ownOf(statement.run(...values));
    if (readsBigInts) {
      return { changes, lastInsertRowid };
    }
    return { changes: Number(changes), lastInsertRowid: numberIfSafe(lastInsertRowid) };
  }

  #prepareAndCache(query: Sql): StatementSync {
    const { statement, isSavepoint } = this.#prepare(query);
    if (!isSavepoint) {
      this.#prepared.offer(query.text, statement);
    }
    return statement;
  }

  #prepare({ text }: Sql): CheckedStatement {
    const own = skipGap(text);
    const checked = this.#prepareFirst(own);
    if (skipGap(own.slice(checked.statement.sourceSQL.length)) !== '') {
      throw new TypeError(`more than one statement, of which SQLite would run the first only: ${text}`);
    }
    return checked;
  }

  /** SQLite reads up to the end of the first statement, which `sourceSQL` is then. */
  #prepareFirst(text: string): CheckedStatement {
    return withStatement(text, () => this.#checker.prepare(text, this.#owner?.allowsSavepoints === true));
  }
}

/** SQLite ends a transaction itself after ON CONFLICT ROLLBACK, for instance. What follows would be one of its own. */
export function connectionWithin(connection: Connection): Connection {
  if (!connection.database.isTransaction) {
    throw new TypeError('SQLite has rolled the transaction back');
  }
  return connection;
}

/** Lets SQLite's own errors tell the statement, as their field `sql`. */
function withStatement<T>(text: string, action: () => T): T {
  try {
    return action();
  } catch (error) {
    if (!(error instanceof Error)) {
      throw error;
    }
    if ('errcode' in error && Number(error.errcode) % 256 === SQLITE_READONLY) {
      throw new WriteRejectedError(`a read can't write, use \`run\` or \`transaction\`: ${text}`, { cause: error });
    }
    throw Object.assign(error, { sql: text });
  }
}

/** Was it a write on a connection that only reads? */
export function isRejectedWrite(error: unknown): boolean {
  return error instanceof WriteRejectedError;
}

class WriteRejectedError extends TypeError {}

function numberIfSafe(value: number | bigint): number | bigint {
  const number = Number(value);
  return Number.isSafeInteger(number) ? number : value;
}

/**
 * Rows that are being read one by one. As long as SQLite has not reached the last one, its connection stays at the state
 * that it had, and with it all other reads: so whoever owns the connection ends them before it goes on.
 */
export class OpenRows {
  readonly #open = new Set<Iterator<unknown>>();

  /** The same rows, of which the next one throws a TypeError after `end`. */
  follow(rows: Iterator<unknown>): Generator<unknown, undefined> {
    this.#open.add(rows);
    return this.#read(rows);
  }

  end(): void {
    for (const rows of this.#open) {
      rows.return?.();
    }
    this.#open.clear();
  }

  *#read(rows: Iterator<unknown>): Generator<unknown, undefined> {
    try {
      for (;;) {
        if (!this.#open.has(rows)) {
          throw new TypeError('the database went on while rows were iterated: do so without `await`, or use `all`');
        }
        const { done, value } = rows.next();
        if (done === true) {
          return;
        }
        yield value;
      }
    } finally {
      if (this.#open.delete(rows)) {
        rows.return?.();
      }
    }
  }
}

/**
 * All rows of a statement, also of one that was prepared before its table got other columns. `all` of Node.js 22 counts
 * the columns before SQLite prepares it again, and then leaves out the last ones or throws; its `iterate` does not.
 */

const ALL_SEES_NEW_COLUMNS = seesNewColumn();

export function allRows(statement: StatementSync, { text, values }: Sql): unknown[] {
  // `iterate` is slower, and only a star can come to mean other columns.
  if (ALL_SEES_NEW_COLUMNS || !text.includes('*')) {
    return statement.all(...values);
  }
  const rows = statement.iterate(...values);
  try {
    return [...rows];
  } finally {
    // After an error the statement would stay open.
    rows.return?.();
  }
}

/** Tried, not looked up: each line of Node.js gets the fix with another version. */
function seesNewColumn(): boolean {
  const database = new DatabaseSync(':memory:');
  try {
    database.exec('CREATE TABLE item (old); INSERT INTO item VALUES (1)');
    const statement = database.prepare('SELECT * FROM item');
    database.exec('ALTER TABLE item ADD COLUMN added');
    return statement.all().every((row) => 'added' in row);
  } finally {
    database.close();
  }
}
