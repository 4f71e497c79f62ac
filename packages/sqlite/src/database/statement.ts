/** A transaction of one statement. It is only text and values, so any node can run it. */
import type { Connection } from '../sql/connection.ts';
import type { Sql } from '../sql/sql.ts';
import { type Remembering, runOnce } from './run-once.ts';
import { runTransaction, type Transaction } from './transaction.ts';

export interface Statement {
  /** Of `Transaction`. */
  readonly method: 'run' | 'all' | 'execute';
  readonly query: Sql;
  /** Null if it has no id. */
  readonly remembering: Remembering | null;
}

/** Within the transaction that `connection` is in. */
export function runStatement(connection: Connection, { method, query, remembering }: Statement): unknown {
  const run = (transaction: Transaction): unknown => transaction[method](query);
  const runCounted = remembering === null ? run : (transaction: Transaction) => runOnce(transaction, run, remembering);
  return runTransaction(connection, runCounted, { allowsSavepoints: false });
}
