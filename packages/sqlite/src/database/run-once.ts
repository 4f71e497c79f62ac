/**
 * Does a transaction once, however often its caller repeats it. The id and the result are rows that are written with the
 * change, so that every node knows them, and only if the change is there. The oldest are forgotten as new ones come.
 */
import { msgpackCodec } from 'zlayer-consensus';
import { sql } from '../sql/sql.ts';
import { callSynchronously, type Transaction } from './transaction.ts';

export interface Remembering {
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
  remembering: Remembering,
): T {
  const done = recall<T>(transaction, remembering);
  return done === null ? remember(transaction, callSynchronously(run, transaction), remembering) : done.result;
}

/** The same within a transaction that stays open. */
export async function runOnceAsync<T>(
  transaction: Transaction,
  run: (transaction: Transaction) => Promise<T>,
  remembering: Remembering,
): Promise<T> {
  const done = recall<T>(transaction, remembering);
  return done === null ? remember(transaction, await run(transaction), remembering) : done.result;
}

function recall<T>(transaction: Transaction, { id }: Remembering): { readonly result: T } | null {
  transaction.run(CREATE);
  const done = transaction.get<{ result: Uint8Array }>(sql`SELECT result FROM zlayer_done WHERE id = ${id}`);
  // A cast: the caller uses an id for one purpose only.
  return done === undefined ? null : { result: RESULTS.decodeResponse(done.result) as T };
}

function remember<T>(transaction: Transaction, result: T, { id, rememberedMax }: Remembering): T {
  const bytes = RESULTS.encodeResponse(result);
  const { lastInsertRowid } = transaction.run(sql`INSERT INTO zlayer_done (id, result) VALUES (${id}, ${bytes})`);
  transaction.run(sql`DELETE FROM zlayer_done WHERE number <= ${Number(lastInsertRowid) - rememberedMax}`);
  return result;
}
