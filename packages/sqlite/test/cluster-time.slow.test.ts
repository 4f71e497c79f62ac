/** Nodes and tenants pass the cluster's time to SQL. The simulator and date-functions.test.ts check that time itself. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { ClusterTime } from '../../consensus/src/cluster/cluster-time.ts';
import type { BaseDatabase } from '../src/database/database.ts';
import { sql } from '../src/sql/sql.ts';
import { sqliteKind } from '../src/tenant/sqlite-kind.ts';
import { IN_THIS_THREAD, newCluster, openAlone } from './support/databases.ts';
import { Shops } from './tenant/support.ts';

const CLUSTER_MS = Date.parse('2001-06-01');
const migrations = { 1: "CREATE TABLE event (year DEFAULT (strftime('%Y'))); INSERT INTO event DEFAULT VALUES" };

/** Puts the cluster into the year 2001. Every node first gets no response a few times, as during an election. */
function makeClocksWrong(t: TestContext, isLeaderless: (time: ClusterTime) => boolean = () => false): void {
  let count = 0;
  t.mock.method(ClusterTime.prototype, 'measure', async function (this: ClusterTime) {
    count += 1;
    return count < 4 || isLeaderless(this) ? null : CLUSTER_MS - Date.now();
  });
}

async function checkYears(database: BaseDatabase): Promise<void> {
  assert.equal(database.get(sql`SELECT strftime('%Y') AS year`)?.['year'], '2001');
  await database.run(sql`INSERT INTO event DEFAULT VALUES`);
  await database.exec('INSERT INTO event DEFAULT VALUES');
  await database.transaction((transaction) => transaction.run(sql`INSERT INTO event DEFAULT VALUES`));
  await database.transactionAsync(async (transaction) => transaction.run(sql`INSERT INTO event DEFAULT VALUES`));
  const query = sql`SELECT year FROM event UNION SELECT strftime('%Y')`;
  assert.deepEqual(await database.transactionAsync(async (view) => view.all(query), { readOnly: true }), [
    { year: '2001' },
  ]);
}

test('a node waits for the time before its migrations, and uses it in every kind of call', async (t) => {
  makeClocksWrong(t);
  await checkYears(await openAlone(t, { migrations }));
});

test('a write that never learns the time is not applied, and its error says why', async (t) => {
  t.mock.method(ClusterTime.prototype, 'measure', async () => null);
  const database = await (await newCluster(t, 1, IN_THIS_THREAD))(1);
  const writing = database.exec('CREATE TABLE event (at)', { timeoutMs: 50 });
  await assert.rejects(writing, { code: 'TIMEOUT', message: /cluster's time/ });
});

for (const thread of ['channel', 'application'] as const) {
  test(`a tenant uses the time of its host, also while it hibernates (${thread})`, async (t) => {
    makeClocksWrong(t);
    const shops = await Shops.start(1, { thread, kinds: { shop: sqliteKind({ migrations, localReads: true }) } });
    t.after(() => shops.close());
    const database = await shops.open(1, 'acme');
    await shops.untilHibernated('acme');
    await checkYears(database);
  });
}

test('a tenant learns the time from its own leader if the catalogue has none', async (t) => {
  let shops: Shops | null = null;
  makeClocksWrong(t, (time) => shops === null || time === shops.host(1).parts.node.raft.runtime.clusterTime);
  const started = await Shops.start(1, { kinds: { shop: sqliteKind({ migrations, localReads: true }) } });
  t.after(() => started.close());
  shops = started;
  await checkYears(await shops.open(1, 'acme'));
});
