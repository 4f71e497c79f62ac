/** What the function of a transaction gets: reads that see its own writes, and writes. */
import type { StatementResultingChanges } from 'node:sqlite';
import type { AcquireOptions, Connection } from '../sql/connection.ts';
import { type Sql, sql } from '../sql/sql.ts';
import { View } from './view.ts';

/** How many rows were changed, and the row id that the same transaction inserted last; 0 if it has inserted none. */
export type Changes = StatementResultingChanges;

/** Numbered, since rows may have no id. The number of a foreign key changes when its table is made anew. */
const ORPHANS = sql`SELECT "table", parent, quote(rowid), row_number() OVER (PARTITION BY "table", parent, rowid)
  FROM pragma_foreign_key_check`;

export class Transaction extends View {
  readonly #connection: () => Connection;

  constructor(connection: () => Connection) {
    super(connection);
    this.#connection = connection;
  }

  run(query: Sql): Changes {
    return this.#connection().run(query);
  }

  /** Runs all statements of a text, without values. */
  exec(text: string): void {
    this.#connection().exec(text);
  }
}

/** Calls `run` within the transaction that `connection` is in. What it was given does nothing any more after that. */
export function runTransaction<T>(
  connection: Connection,
  run: (transaction: Transaction) => T,
  options: AcquireOptions = { allowsSavepoints: true },
): T {
  const transaction = new Transaction(connection.acquire(options));
  try {
    return callSynchronously(run, transaction);
  } finally {
    connection.release();
  }
}

/**
 * `before` reads the database without the transaction: rows that were orphans there may stay so.
 * @throws TypeError when other rows refer to none; `what` has left them
 */
export function checkForeignKeys(transaction: Transaction, before: View, what: string): void {
  let known: ReadonlySet<string> | undefined;
  for (const orphan of transaction.iterate(ORPHANS)) {
    known ??= new Set(before.all(ORPHANS).map((row) => JSON.stringify(row)));
    if (!known.has(JSON.stringify(orphan))) {
      throw new TypeError(
        `${what} leaves rows of ${orphan['table']} that refer to none of ${orphan['parent']}: nothing cascades in it, ` +
          'so let it delete or correct the rows that PRAGMA foreign_key_check lists',
      );
    }
  }
}

/** @throws TypeError when `run` returns a promise */
export function callSynchronously<T>(run: (transaction: Transaction) => T, transaction: Transaction): T {
  const result = run(transaction);
  if (!(result instanceof Promise)) {
    return result;
  }
  // The caller is told already.
  result.catch(() => undefined);
  throw new TypeError('the function of a transaction returned a promise: it must be synchronous');
}
