/** Host 1 of a cluster. It creates the database `other`, and runs a statement in `slow` until the file `unblock` exists. */
import { existsSync, writeSync } from 'node:fs';
import { startHost } from 'zlayer-groups';
import { sql } from '../../src/index.ts';
import { sqliteKind } from '../../src/tenant/sqlite-kind.ts';
import { SILENT } from '../support/databases.ts';
import { MIGRATIONS } from './support.ts';

process.on('disconnect', () => process.exit());
const options = JSON.parse(process.argv[2] ?? '');

function block(): string {
  writeSync(1, 'blocked\n');
  while (!existsSync(`${options.directory}/unblock`)) {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
  }
  return 'slow';
}

const kinds = { shop: sqliteKind({ migrations: MIGRATIONS, functions: { block } }) };
const host = await startHost<typeof kinds>({ ...options, kinds, logger: SILENT });
await host.open('shop', 'other');
const slow = await host.open('shop', 'slow');
await slow.transactionAsync(async (transaction) => transaction.run(sql`INSERT INTO item (text) VALUES (block())`), {
  limitMs: 120_000,
});
process.send?.('committed');
