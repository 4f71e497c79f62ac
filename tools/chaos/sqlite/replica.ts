/** A node of the bank. It transfers money with every kind of transaction that a database has. */
import { setImmediate } from 'node:timers/promises';
import { createClient } from '@libsql/client/http';
import { ConsensusError } from 'zlayer-consensus';
import {
  type Database,
  openDatabase,
  ReplicaFileError,
  type Sql,
  sql,
  type Transaction,
  type View,
} from 'zlayer-sqlite';
import { storeAt } from '../../../packages/sqlite/test/backup/store-option.ts';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { tokenOf } from '../cleanup/run-id.ts';
import { NOT_APPLIED } from '../client/call-node.ts';
import { OPERATION_MS, OperationError, type StartReplica } from '../cluster/replica.ts';
import { countIds } from '../run/state-checks.ts';
import { type BankInput, SCHEMA, type Transfer } from './bank.ts';
import { transferRemotely } from './remote-transfers.ts';

/** The time limit of async transactions. The run would fail if other nodes waited this long after a kill. */
const LIMIT_MS = 3_600_000;
const IDEMPOTENT_ATTEMPTS = 5;

let diesInTransaction = false;

export const startReplica: StartReplica<BankInput> = async (options, { run, backupLocation, importFile }) => {
  const [address = ''] = await freeAddresses(1);
  // A backup catches up from the log. Without one, a node that was down soon needs a copy of the database.
  const log = { snapshotLogsSinceLast: 50, maxInSnapshotLogToKeep: backupLocation === undefined ? 5 : 1_000_000 };
  const database = await openDatabase({
    ...options,
    config: { ...options.config, ...log, proposeTimeoutMs: OPERATION_MS },
    migrations: { '001': SCHEMA },
    from: importFile,
    localReads: true,
    // The extension that limits statements exists only in a built package.
    remote: { address, statementLimitMs: Number.POSITIVE_INFINITY },
    ...(backupLocation && { backup: { store: await storeAt(backupLocation), snapshotIntervalMs: 10_000 } }),
  });
  const write = async (input: Extract<BankInput, { type: 'write' }> & Transfer): Promise<number> => {
    switch (input.method) {
      case 'statement':
        return Number((await database.run(record(input, 1))).lastInsertRowid);
      case 'async':
        return await database.transactionAsync((open) => transferSlowly(open, input), { limitMs: LIMIT_MS });
      case 'idempotent':
      case 'large':
        // Large transactions would push the entries that a backup needs out of the log.
        return await transferOnce(database, input, input.method === 'large' && backupLocation === undefined);
      default:
        return await transferRemotely(
          createClient({ url: `http://${address}`, authToken: tokenOf(run) }),
          input.method,
          input,
        );
    }
  };
  return {
    node: database.node,
    serve: (timeoutMs) => database.read(count, { timeoutMs }),
    stop: () => database.close(),
    async perform({ id, input, level }) {
      try {
        return input.type === 'write'
          ? await write({ ...input, id })
          : await database.read<unknown>({ count, list }[input.type], { consistency: level });
      } catch (error) {
        const isForeign = error instanceof ReplicaFileError && error.code === 'FOREIGN_WRITE';
        throw isForeign ? new OperationError(error.code, 'unsafe') : error;
      }
    },
    ledger: () => countIds(list(database)),
    dieInTransaction() {
      diesInTransaction = true;
    },
  };
};

function count(view: View): number {
  return Number(view.get(sql`SELECT count(*) AS count FROM transfer`)?.['count']);
}

function list(view: View): number[] {
  return view.all<{ id: number }>(sql`SELECT id FROM transfer ORDER BY rowid`).map(({ id }) => id);
}

function record({ id, source, target, amount }: Transfer, isAutomatic: 0 | 1): Sql {
  return sql`INSERT INTO transfer VALUES (${id}, ${source}, ${target}, ${amount}, ${isAutomatic})`;
}

function transferIn(transaction: Transaction, transfer: Transfer): number {
  const { source, target, amount } = transfer;
  const balance = Number(transaction.get(sql`SELECT balance FROM account WHERE id = ${source}`)?.['balance']);
  transaction.run(sql`UPDATE account SET balance = ${balance - amount} WHERE id = ${source}`);
  transaction.run(sql`UPDATE account SET balance = balance + ${amount} WHERE id = ${target}`);
  return Number(transaction.run(record(transfer, 0)).lastInsertRowid);
}

async function transferSlowly(transaction: Transaction, transfer: Transfer): Promise<number> {
  await setImmediate();
  const number = transferIn(transaction, transfer);
  if (diesInTransaction) {
    process.kill(process.pid, 'SIGKILL');
  }
  await setImmediate();
  return number;
}

/** Retries with an idempotency key. A large transfer does not fit into one log entry. */
async function transferOnce(database: Database, transfer: Transfer, isLarge: boolean): Promise<number> {
  const action = (transaction: Transaction): number => {
    if (isLarge) {
      transaction.run(sql`REPLACE INTO attachment (rowid, text) VALUES (1, hex(randomblob(700000)))`);
    }
    return transferIn(transaction, transfer);
  };
  for (let attempt = 0; attempt < IDEMPOTENT_ATTEMPTS; attempt += 1) {
    try {
      return await database.transaction(action, { id: `${transfer.id}` });
    } catch (error) {
      if (!ConsensusError.is(error) || (error.retry === 'never' && !NOT_APPLIED.has(error.code))) {
        throw error;
      }
    }
  }
  throw new OperationError('ATTEMPTS_EXHAUSTED', 'unsafe');
}
