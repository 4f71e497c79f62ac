/** The schema of the bank, its operations, and the check of a database file. */
import { DatabaseSync } from 'node:sqlite';
import { Failure } from '../support/failure.ts';

export const ACCOUNTS = 10;
const OPENING_BALANCE = 100;

/** The ID of a transfer is not unique, so that one that is applied twice shows. Its `rowid` is its number. */
export const SCHEMA: string = `CREATE TABLE account (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL);
  INSERT INTO account VALUES ${Array.from({ length: ACCOUNTS }, (_, id) => `(${id}, ${OPENING_BALANCE})`)};
  CREATE TABLE transfer (id INTEGER, source INTEGER, target INTEGER, amount INTEGER, is_automatic INTEGER);
  CREATE TRIGGER pay AFTER INSERT ON transfer WHEN new.is_automatic BEGIN
    UPDATE account SET balance = balance - new.amount WHERE id = new.source;
    UPDATE account SET balance = balance + new.amount WHERE id = new.target;
  END;
  CREATE TABLE attachment (text TEXT)`;

const WRONG_BALANCES = `SELECT id FROM account WHERE balance != ${OPENING_BALANCE}
  + (SELECT total(amount) FROM transfer WHERE target = account.id)
  - (SELECT total(amount) FROM transfer WHERE source = account.id)`;

export type Method = 'statement' | 'idempotent' | 'large' | 'async' | RemoteMethod;
export type RemoteMethod = 'remoteStatement' | 'remoteBatch' | 'remoteTransaction';
export type Transfer = Readonly<Record<'id' | 'source' | 'target' | 'amount', number>>;

/** A write returns the number of its transfer, `count` that of all transfers, and `list` their IDs in order. */
export type BankInput =
  | { readonly type: 'count' }
  | { readonly type: 'list' }
  | ({ readonly type: 'write'; readonly method: Method } & Omit<Transfer, 'id'>);
export type BankOutput = number | readonly number[];

/**
 * Returns the IDs of the transfers in order.
 * @throws Failure if the file is corrupt, or its balances do not match its transfers
 */
export function readTransfers(path: string): number[] {
  using file = new DatabaseSync(path, { readOnly: true });
  const column = (query: string): unknown[] => file.prepare(query).all().flatMap(Object.values);
  const found = ['PRAGMA integrity_check', 'SELECT sum(balance) FROM account', WRONG_BALANCES].flatMap(column).join();
  if (found !== `ok,${ACCOUNTS * OPENING_BALANCE}`) {
    throw new Failure('violation', `the integrity, the total and the wrong accounts of ${path} are ${found}`);
  }
  return column('SELECT id FROM transfer ORDER BY rowid').map(Number);
}
