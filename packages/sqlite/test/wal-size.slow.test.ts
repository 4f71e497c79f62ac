import assert from 'node:assert/strict';
import { statSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { until } from '../../../test/support/until.ts';
import type { BaseDatabase } from '../src/database/database.ts';
import { sql } from '../src/sql/sql.ts';
import { sqliteKind } from '../src/tenant/sqlite-kind.ts';
import { serveAlone } from './remote/support.ts';
import { IN_THIS_THREAD, newCluster, openAlone } from './support/databases.ts';
import { OtherProcess } from './support/other-process.ts';
import { Shops } from './tenant/support.ts';

const migrations = {
  1: `CREATE TABLE item (count, rest);
    WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 128)
    INSERT INTO item SELECT 2, zeroblob(3000) FROM n`,
};
/** Adds half a MiB to the WAL. */
const WRITE = sql`UPDATE item SET count = count + 1`;
const READ_ONLY = { readOnly: true, limitMs: 600_000 };

type Begin = () => Promise<{ commit(): Promise<void> }>;

const walMiB = (directory: string): number => statSync(join(directory, 'db-wal')).size / 2 ** 20;

/**
 * Writes until the WAL has restarted. Each reader ends one write after the next one was requested, so the readers overlap
 * unless they are held.
 */
async function assertRestarts(writer: BaseDatabase, begin: Begin, directory: string): Promise<void> {
  let [open, sizeMiB] = [await begin(), 0];
  // Only a restart of a WAL that the readers have made large counts.
  while (sizeMiB < 16 || walMiB(directory) >= sizeMiB) {
    sizeMiB = walMiB(directory);
    assert.ok(sizeMiB < 256, 'the WAL does not restart');
    const next = begin();
    await writer.run(WRITE);
    await open.commit();
    open = await next;
  }
  await open.commit();
}

test('the WAL restarts under overlapping readers, on a leader and on a follower', async (t) => {
  const open = await newCluster(t, 2, { ...IN_THIS_THREAD, migrations });
  const nodes = await Promise.all([open(1), open(2)]);
  for (const [index, node] of nodes.entries()) {
    await assertRestarts(nodes[0], () => node.begin(READ_ONLY), open.directoryOf(index + 1));
  }
});

test('the WAL restarts under overlapping remote readers', async (t) => {
  const directory = temporaryDirectory();
  const { database, client } = await serveAlone(t, {}, { migrations, directory });
  const begin: Begin = async () => {
    const transaction = await client.transaction('read');
    await transaction.execute('SELECT count FROM item LIMIT 1');
    return transaction;
  };
  await assertRestarts(database, begin, directory);
});

test("a tenant's WAL restarts under overlapping readers, on each host", async (t) => {
  const shops = await Shops.start(3, { kinds: { shop: sqliteKind({ migrations }) }, hibernateAfterMs: 600_000 });
  t.after(() => shops.close());
  const writer = await shops.open(1, 'a');
  for (const id of [1, 2, 3]) {
    const tenant = await shops.open(id, 'a');
    await assertRestarts(writer, () => tenant.begin(READ_ONLY), shops.directoryOf(id, 'a'));
  }
});

for (const holder of ['a long reader', 'another program']) {
  test(`a WAL that ${holder} keeps large causes a warning, which ends without a further write`, async (t) => {
    const directory = temporaryDirectory();
    const database = await openAlone(t, { migrations, directory });
    const long = holder === 'a long reader' ? await database.begin(READ_ONLY) : null;
    const other = long === null ? new OtherProcess(t, join(directory, 'db')) : null;
    await other?.run('BEGIN');
    const readOld = async (): Promise<unknown> =>
      long?.get(sql`SELECT count FROM item`)?.['count'] ?? (await other?.run('SELECT count FROM item'))?.values[0];
    await readOld();
    while (walMiB(directory) < 70) {
      await database.run(WRITE);
      await database.transactionAsync(async () => (await database.begin(READ_ONLY)).commit(), READ_ONLY);
    }
    const hasWarning = (): boolean => database.node.health().reasons.some(({ code }) => code === 'LARGE_WAL');
    await until(hasWarning);
    assert.deepEqual([database.node.health().ready, await readOld()], [true, 2]);
    await (long?.commit() ?? other?.run('COMMIT'));
    await until(() => !hasWarning() && walMiB(directory) < 1);
  });
}
