import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createClient } from '@libsql/client/http';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { newCluster } from '../support/databases.ts';
import { GENEROUS } from './support.ts';

test('a write whose outcome is unknown is reported as such, and is not run again', async (t) => {
  const migrations = { '001': 'CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT)' };
  const open = await newCluster(t, 2, { migrations });
  const [address = ''] = await freeAddresses(1);
  const { promise: hasRun, resolve } = Promise.withResolvers<void>();
  let runCount = 0;
  const executed = (): number => {
    resolve();
    return ++runCount;
  };
  const [first, second] = await Promise.all([
    open(1, { remote: { address, ...GENEROUS }, functions: { executed } }),
    open(2),
  ]);
  const client = createClient({ url: `http://${address}` });
  // Node 2 may still have the write lease of the migration, and node 1 could not take it without a majority.
  await client.execute("INSERT INTO item (text) VALUES ('first')");
  // Without a majority, the write stays in flight.
  await second.close();
  const write = client.execute('INSERT INTO item (text) VALUES (executed())');
  const failed = assert.rejects(write, { code: 'INDETERMINATE' });
  await Promise.race([hasRun, failed]);
  await first.close();
  await failed;
  assert.equal(runCount, 1);
});
