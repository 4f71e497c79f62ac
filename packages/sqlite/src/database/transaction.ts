/** What the function of a transaction gets: reads that see its own writes, and writes. */
import type { StatementResultingChanges } from 'node:sqlite';
import { msgpackCodec } from 'zlayer-consensus';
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

/** A transaction of one statement. It is only text and values, so any node can run it. */

export interface Statement {
  /** Of `Transaction`. */
  readonly method: 'run' | 'all' | 'execute';
  readonly query: Sql;
  /** Null if it has no id. */
  readonly idempotency: Idempotency | null;
}

/** Within the transaction that `connection` is in. */
export function runStatement(connection: Connection, { method, query, idempotency }: Statement): unknown {
  const run = (transaction: Transaction): unknown => transaction[method](query);
  const runDeduplicated =
    idempotency === null ? run : (transaction: Transaction) => runOnce(transaction, run, idempotency);
  return runTransaction(connection, runDeduplicated, { allowsSavepoints: false });
}

/**
 * Does a transaction once, however often its caller repeats it. The id and the result are rows that are written with the
 * change, so that every node knows them, and only if the change is there. The oldest are forgotten as new ones come.
 */

export interface Idempotency {
  readonly id: string;
  /** Ids that are remembered, of all nodes together. */
  readonly rememberedMax: number;
}

const RESULTS = msgpackCodec<never, unknown>();
const CREATE = sql`CREATE TABLE IF NOT EXISTS zlayer_done
  (number INTEGER PRIMARY KEY, id TEXT NOT NULL UNIQUE, result BLOB NOT NULL)`;

/** Returns what `run` returns, or what it returned when it was done under this id. */
export function runOnce<T>(
  transaction: Transaction,
  run: (transaction: Transaction) => T,
  idempotency: Idempotency,
): T {
  const done = recall<T>(transaction, idempotency);
  return done === null ? remember(transaction, callSynchronously(run, transaction), idempotency) : done.result;
}

/** The same within a transaction that stays open. */
export async function runOnceAsync<T>(
  transaction: Transaction,
  run: (transaction: Transaction) => Promise<T>,
  idempotency: Idempotency,
): Promise<T> {
  const done = recall<T>(transaction, idempotency);
  return done === null ? remember(transaction, await run(transaction), idempotency) : done.result;
}

function recall<T>(transaction: Transaction, { id }: Idempotency): { readonly result: T } | null {
  transaction.run(CREATE);
  const done = transaction.get<{ result: Uint8Array }>(sql`SELECT result FROM zlayer_done WHERE id = ${id}`);
  // A cast: the caller uses an id for one purpose only.
  return done === undefined ? null : { result: RESULTS.decodeResponse(done.result) as T };
}

function remember<T>(transaction: Transaction, result: T, { id, rememberedMax }: Idempotency): T {
  const bytes = RESULTS.encodeResponse(result);
  const { lastInsertRowid } = transaction.run(sql`INSERT INTO zlayer_done (id, result) VALUES (${id}, ${bytes})`);
  transaction.run(sql`DELETE FROM zlayer_done WHERE number <= ${Number(lastInsertRowid) - rememberedMax}`);
  return result;
}
