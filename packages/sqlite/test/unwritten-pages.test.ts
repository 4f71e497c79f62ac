import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sql } from '../src/index.ts';
import { IN_THIS_THREAD, newCluster } from './support/databases.ts';
import { newPath } from './support/replica.ts';

test('a page that one transaction adds and frees is not taken for a damaged one', async (t) => {
  const open = await newCluster(t, 2, IN_THIS_THREAD);
  const nodes = await Promise.all([open(1), open(2)]);
  const fill = "INSERT INTO item VALUES ('a', randomblob(50000))";
  const create = (name: string): string => `CREATE TABLE ${name} (key TEXT PRIMARY KEY, data)`;
  await nodes[0].exec(create('item'));
  // Not `exec`, because SQLite writes every page while a savepoint is open.
  const rebuild = `${create('new')}; DROP TABLE item; ALTER TABLE new RENAME TO item`;
  await nodes[0].transactionAsync(async (transaction) => transaction.exec(rebuild));
  for (const database of nodes) {
    // A backup verifies every page.
    await database.read(() => undefined);
    await database.backup(newPath(t));
  }
  await nodes[1].exec(fill);
  assert.deepEqual(await nodes[0].read((view) => view.get(sql`SELECT length(data) AS n FROM item`)), { n: 50_000 });
});
