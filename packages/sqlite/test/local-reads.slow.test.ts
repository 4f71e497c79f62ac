/** The limit on the age of the rows that are read from the local file. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { until } from '../../../test/support/until.ts';
import type { BaseDatabase } from '../src/database/database.ts';
import { SqliteStateMachine } from '../src/replica/state-machine/sqlite-state-machine.ts';
import { sql } from '../src/sql/sql.ts';
import { newCluster } from './support/databases.ts';
import { insert, Shops } from './tenant/support.ts';

const migrations = { 1: 'CREATE TABLE item (text); INSERT INTO item VALUES (1)' };
const config = { heartbeatIntervalMs: 50, electionTimeoutMinMs: 500, electionTimeoutMaxMs: 1000 };
const QUERY = sql`SELECT count(*) AS count FROM item`;

function isRefused(database: BaseDatabase): boolean {
  try {
    database.get(QUERY);
    return false;
  } catch {
    return true;
  }
}

async function checkRefusal(database: BaseDatabase): Promise<void> {
  const statement = database.prepare(QUERY.text);
  for (const read of [
    () => database.get(QUERY),
    () => database.all(QUERY),
    () => database.iterate(QUERY),
    () => database.execute(QUERY),
    () => statement.get(),
    () => statement.all(),
    () => statement.iterate(),
  ]) {
    assert.throws(read, { code: 'NOT_LEADER', message: /consistency: 'stale'/ });
  }
  const stale = { consistency: 'stale' } as const;
  assert.deepEqual(await database.read((view) => view.get(QUERY), stale), { count: 1 });
  assert.deepEqual(await database.read(() => statement.get(), stale), { count: 1 });
  assert.deepEqual(await database.transactionAsync(async (view) => view.get(QUERY), { ...stale, readOnly: true }), {
    count: 1,
  });
  database.execute(sql`PRAGMA journal_mode = WAL`);
}

test('a node without a leader refuses local reads until it has caught up, and keeps its watches', async (t) => {
  const open = await newCluster(t, 2, { migrations, config });
  const [first, second] = await Promise.all([open(1), open(2)]);
  assert.equal(await first.once('done', () => undefined), true);
  const changed = first.watch(['item']).next();
  await second.close();
  await until(() => first.node.health().reasons.some(({ code }) => code === 'NO_LEADER'), 'the loss of the leader');
  assert.equal(isRefused(first), false);
  await until(() => isRefused(first), 'the refusal');
  await checkRefusal(first);
  assert.equal(await first.once('done', () => assert.fail()), false);

  const writing = first.run(sql`INSERT INTO item VALUES (2)`, { timeoutMs: 60_000 }).then(() => first.get(QUERY));
  assert.deepEqual((await Promise.all([writing, open(2)]))[0], { count: 2 });
  assert.deepEqual((await changed).value?.tables, ['item']);
});

test('a node that starts without a leader serves only stale reads, and its writes wait for the time', async (t) => {
  const open = await newCluster(t, 2, { migrations, config });
  const [first, second] = await Promise.all([open(1), open(2)]);
  await Promise.all([first.close(), second.close()]);
  const alone = await open(1);
  await checkRefusal(alone);
  await Promise.all([alone.run(sql`INSERT INTO item VALUES (CURRENT_TIMESTAMP)`, { timeoutMs: 60_000 }), open(2)]);
});

test('a removed node refuses local reads and watches', async (t) => {
  const open = await newCluster(t, 3, { migrations, config });
  const [first, , third] = await Promise.all([open(1), open(2), open(3)]);
  assert.equal(isRefused(third), false);
  const failed = assert.rejects(third.watch(['item']).next(), { code: 'NOT_LEADER', message: /watch on a member/ });
  await first.node.removeMember(3);
  await failed;
  await checkRefusal(third);
  assert.throws(() => third.watch(['item']), { code: 'NOT_LEADER' });
});

test('a node can watch as soon as it has become a member', async (t) => {
  const slowTicks = { heartbeatIntervalMs: 1000, electionTimeoutMinMs: 3000, electionTimeoutMaxMs: 4000 };
  const open = await newCluster(t, 2, { migrations, config: slowTicks });
  const [first, second] = await Promise.all([open(1), open(2)]);
  const failed = assert.rejects(second.watch(['item']).next(), { code: 'NOT_LEADER' });
  await first.node.removeMember(2);
  await failed;
  await first.node.addLearner(2, second.node.address);
  await second.read(() => undefined);
  await second.watch(['item']).return();
});

for (const thread of ['worker', 'application'] as const) {
  test(`an awake tenant without a leader refuses local reads (${thread})`, async (t) => {
    const shops = await Shops.start(3, { thread, hibernateAfterMs: 3_600_000 });
    t.after(() => shops.close());
    const database = await shops.open(1, 'acme');
    await insert(database, 'a');
    // Keep it awake: a host that stops lets idle groups hibernate.
    void database.watch(['item']).next();
    await database.read(() => undefined);
    assert.equal(isRefused(database), false);
    await Promise.all([shops.host(2).shutdown(), shops.host(3).shutdown()]);
    await until(() => isRefused(database), 'the refusal');
    await checkRefusal(database);
  });
}

test("a tenant's watches and local reads fail once its host knows of its removal", async (t) => {
  const shops = await Shops.start(3, { hibernateAfterMs: 3_600_000 });
  t.after(() => shops.close());
  const database = await shops.open(3, 'acme');
  await insert(database, 'a');
  const removed = { code: 'NOT_LEADER', message: /watch on a member: host 3 was removed/ };
  const failed = assert.rejects(database.watch(['item']).next(), removed);
  await shops.host(1).node.removeMember(3);
  await failed;
  await assert.rejects(database.watch(['item']).next(), removed);
  assert.equal(isRefused(database), true);
});

test('a tenant serves local reads while its replica stops', async (t) => {
  const shops = await Shops.start(1, { hibernateAfterMs: 500 });
  t.after(() => shops.close());
  const database = await shops.open(1, 'acme');
  const read = Promise.withResolvers<boolean>();
  const { close } = SqliteStateMachine.prototype;
  t.mock.method(SqliteStateMachine.prototype, 'close', function (this: SqliteStateMachine) {
    read.resolve(isRefused(database));
    return close.call(this);
  });
  assert.equal(await read.promise, false);
});

test('a hibernating tenant serves local reads on a host without a leader', async (t) => {
  const shops = await Shops.start(3);
  t.after(() => shops.close());
  const database = await shops.open(1, 'acme');
  await insert(database, 'a');
  await shops.untilHibernated('acme');
  await Promise.all([shops.host(2).shutdown(), shops.host(3).shutdown()]);
  await until(() => !shops.host(1).node.health().ready, 'the loss of the leader');
  assert.deepEqual(database.get(QUERY), { count: 1 });
});
