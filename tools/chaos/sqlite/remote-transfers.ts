/** Transfers through remote SQL and @libsql/client. */
import type { Client, InStatement, ResultSet } from '@libsql/client/http';
import { OperationError } from '../cluster/replica.ts';
import type { RemoteMethod, Transfer } from './bank.ts';

/** The codes which state that a transfer was not applied. */
const NOT_APPLIED = ['BUSY', 'TIMEOUT', 'STOPPED', 'STREAM_EXPIRED', 'TRANSACTION_ABORTED', 'ECONNREFUSED'];
/** No fault explains these. Any other error, such as a reset connection, leaves the outcome unknown. */
const UNEXPECTED = /^(?:SQL|ARGS_INVALID|PROTOCOL|INTERNAL|UNAUTHENTICATED|PERMISSION_DENIED)/;

const METHODS: Record<RemoteMethod, (client: Client, transfer: Transfer) => Promise<ResultSet | undefined>> = {
  remoteStatement: (client, transfer) => client.execute(record(transfer, 1)),
  async remoteBatch(client, transfer) {
    const { source, target, amount } = transfer;
    const add = 'UPDATE account SET balance = balance + ? WHERE id = ?';
    return (await client.batch([[add, [-amount, source]], [add, [amount, target]], record(transfer, 0)], 'write'))[2];
  },
  /** Computes the balances in the client, which loses money unless transactions are serializable. */
  async remoteTransaction(client, transfer) {
    const transaction = await client.transaction('write');
    const add = async (id: number, change: number): Promise<void> => {
      const { rows } = await transaction.execute({ sql: 'SELECT balance FROM account WHERE id = ?', args: [id] });
      const args = [Number(rows[0]?.[0]) + change, id];
      await transaction.execute({ sql: 'UPDATE account SET balance = ? WHERE id = ?', args });
    };
    try {
      await add(transfer.source, -transfer.amount);
      await add(transfer.target, transfer.amount);
      const result = await transaction.execute(record(transfer, 0));
      await transaction.commit();
      return result;
    } finally {
      transaction.close();
    }
  },
};

export async function transferRemotely(client: Client, method: RemoteMethod, transfer: Transfer): Promise<number> {
  try {
    return Number((await METHODS[method](client, transfer))?.lastInsertRowid);
  } catch (error) {
    const code = String(codeOf(error));
    throw UNEXPECTED.test(code) ? error : new OperationError(code, NOT_APPLIED.includes(code) ? 'safe' : 'unsafe');
  }
}

/** The code of the innermost cause that has one. */
function codeOf(error: unknown): unknown {
  return error instanceof Error ? (codeOf(error.cause) ?? Object(error).code) : undefined;
}

function record({ id, source, target, amount }: Transfer, isAutomatic: 0 | 1): InStatement {
  return { sql: 'INSERT INTO transfer VALUES (?, ?, ?, ?, ?)', args: [id, source, target, amount, isAutomatic] };
}
