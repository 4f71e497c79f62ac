/**
 * One node of the bank workload. It runs concurrent transfers between random accounts until it is stopped, and reports
 * each completed operation to its parent. Transfers with an idempotency key are retried until they succeed.
 */
import { on } from 'node:events';
import { setImmediate } from 'node:timers/promises';
import { ConsensusError } from 'zlayer-consensus';
import type { Transaction } from '../../src/database/transaction.ts';
import { ReplicaFileError } from '../../src/errors.ts';
import type { Sql, View } from '../../src/index.ts';
import { openDatabase } from '../../src/open-database.ts';
import { sql } from '../../src/sql/sql.ts';

/** An acknowledged transfer or a completed read. */
export interface Completion {
  /** Begins with `callAt`; null for a read. */
  readonly id: string | null;
  /** The number of transfers that the operation observed. */
  readonly number: number;
  readonly callAt: number;
  readonly returnAt: number;
}

const WORKERS = 4;
const ACCOUNTS = 10;
/** Time limit of async transactions. The workload would time out if other nodes waited this long after a kill. */
const LIMIT_MS = 3_600_000;
const CONFIG = { electionTimeoutMinMs: 600, electionTimeoutMaxMs: 1200, heartbeatIntervalMs: 100 };

process.on('disconnect', () => process.exit());
let isStopping = false;
/** Set by SIGHUP, which asks the process to die in the middle of its next async transaction. */
let diesInTransaction = false;
process.on('SIGHUP', () => {
  diesInTransaction = true;
});
const orders = on(process, 'message');
process.once('message', () => {
  isStopping = true;
});

const [options = '', run = ''] = process.argv.slice(2);
const database = await openDatabase({
  ...JSON.parse(options),
  // Take snapshots frequently.
  config: { ...CONFIG, snapshotLogsSinceLast: 50, maxInSnapshotLogToKeep: 5 },
  logger: {
    debug: () => undefined,
    info: (fields: object) => 'sentPages' in fields && process.send?.('copied'),
    warn: () => undefined,
    error: console.error,
  },
  migrations: {
    '001': `CREATE TABLE account (id INTEGER PRIMARY KEY, balance INTEGER CHECK (balance >= 0));
      WITH RECURSIVE number (value) AS (SELECT 1 UNION ALL SELECT value + 1 FROM number WHERE value < ${ACCOUNTS})
        INSERT INTO account SELECT value, 100 FROM number;
      CREATE TABLE transfer (id TEXT PRIMARY KEY);
      CREATE TABLE statement (text TEXT)`,
  },
});

/** Fails if the ID already exists. */
const insertTransfer = (id: string): Sql => sql`INSERT INTO transfer VALUES (${id})`;

function transfer(transaction: Transaction, id: string): number {
  const [from, to, amount] = [random(ACCOUNTS), random(ACCOUNTS), random(20)];
  const account = transaction.get<{ balance: number }>(sql`SELECT balance FROM account WHERE id = ${from}`);
  if (account !== undefined && account.balance >= amount) {
    transaction.run(sql`UPDATE account SET balance = balance - ${amount} WHERE id = ${from}`);
    transaction.run(sql`UPDATE account SET balance = balance + ${amount} WHERE id = ${to}`);
  }
  return Number(transaction.run(insertTransfer(id)).lastInsertRowid);
}

/** A transfer that is too large for one log entry. */
function transferWithStatement(transaction: Transaction, id: string): number {
  transaction.run(sql`DELETE FROM statement`);
  transaction.run(sql`INSERT INTO statement VALUES (hex(randomblob(700000)))`);
  return transfer(transaction, id);
}

async function transferSlowly(transaction: Transaction, id: string): Promise<number> {
  await setImmediate();
  const number = transfer(transaction, id);
  if (diesInTransaction) {
    process.kill(process.pid, 'SIGKILL');
  }
  await setImmediate();
  return number;
}

/** Resolves with null on a transient failure, after which the operation may still have been applied. */
async function attempt(call: Promise<number>): Promise<number | null> {
  try {
    return await call;
  } catch (error) {
    const isForeign = error instanceof ReplicaFileError && error.code === 'FOREIGN_WRITE';
    if (!isForeign && (!ConsensusError.is(error) || error.retry === 'never')) {
      throw error;
    }
    await setImmediate();
    return null;
  }
}

async function transferSomehow(id: string): Promise<number | null> {
  const kind = random(20);
  if (kind <= 3) {
    return await attempt(database.transactionAsync((open) => transferSlowly(open, id), { limitMs: LIMIT_MS }));
  }
  if (kind <= 12) {
    return await attempt(database.run(insertTransfer(id)).then(({ lastInsertRowid }) => Number(lastInsertRowid)));
  }
  const action = kind <= 14 ? transferWithStatement : transfer;
  let number: number | null = null;
  while (number === null) {
    number = await attempt(database.transaction((transaction) => action(transaction, id), { id }));
  }
  return number;
}

const count = (view: View): number => Number(view.get(sql`SELECT count(*) AS count FROM transfer`)?.['count']);

async function work(worker: number): Promise<void> {
  while (!isStopping) {
    const callAt = now();
    const id = random(4) === 1 ? null : `${callAt}-${run}-${worker}`;
    const number = await (id === null ? attempt(database.read(count)) : transferSomehow(id));
    if (number !== null) {
      process.send?.({ id, number, callAt, returnAt: now() } satisfies Completion);
    }
  }
}

/** Returns microseconds on a monotonic clock that all local processes share. */
function now(): number {
  return Number(process.hrtime.bigint() / 1000n);
}

function random(max: number): number {
  return 1 + Math.floor(Math.random() * max);
}

await Promise.all(Array.from({ length: WORKERS }, (_, worker) => work(worker)));
// The parent synchronizes all nodes between steps: settle abandoned writes, apply the whole log, then close.
const longTimeout = { timeoutMs: 120_000 };
await orders.next();
for (const step of [() => attempt(database.transaction(count, longTimeout)), () => database.read(count, longTimeout)]) {
  await step();
  process.send?.('idle');
  await orders.next();
}
await database.close();
process.exit();
