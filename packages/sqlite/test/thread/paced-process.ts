/** A node that runs paced transactions until one takes a single log entry, and then blocks its application forever. */
import { setTimeout as sleep } from 'node:timers/promises';
import { openDatabase } from '../../src/open-database.ts';
import { sql } from '../../src/sql/sql.ts';

process.on('disconnect', () => process.exit());

const database = await openDatabase(JSON.parse(process.argv[2] ?? ''));
let before: number;
do {
  await sleep(20);
  before = database.position;
  await database.transactionAsync(async (transaction) => transaction.run(sql`INSERT INTO item VALUES (1)`), {
    timeoutMs: 120_000,
  });
} while (database.position - before !== 1);
// The wait is bounded only so that the process cannot outlive a test run that was killed.
process.send?.('blocked', () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300_000));
