/** Lease reads on real nodes. test/thread/shared-lease.test.ts checks their safety in virtual time. */
import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { test } from 'node:test';
import type { Worker } from 'node:worker_threads';
import { sql as drizzleSql } from 'drizzle-orm';
import knex from 'knex';
import { Kysely, sql as kyselySql } from 'kysely';
import { Deadline } from 'zlayer-consensus/toolkit';
import { until } from '../../../test/support/until.ts';
import { SEAL } from '../../groups/src/upkeep/deletion.ts';
import type { BaseDatabase } from '../src/database/database.ts';
import { DatabaseNode } from '../src/node/thread/database-node.ts';
import { drizzle } from '../src/orm/drizzle.ts';
import { knexConfig } from '../src/orm/knex.ts';
import { ReplicatedDialect } from '../src/orm/kysely.ts';
import { PrismaReplicated } from '../src/orm/prisma.ts';
import { SqliteStateMachine } from '../src/replica/state-machine/sqlite-state-machine.ts';
import { sql } from '../src/sql/sql.ts';
import { getPrismaClientClass } from './orm/fixtures/prisma/class.ts';
import { CONFIG, newCluster, openAlone } from './support/databases.ts';
import { MIGRATIONS, Shops, textsOf } from './tenant/support.ts';

const LEASE = { consistency: 'lease' } as const;
const config = { ...CONFIG, leaseReads: true };
/** The lease of a single node outlasts any pause of a test. */
const LONG_LEASE = { ...config, electionTimeoutMinMs: 60_000, electionTimeoutMaxMs: 70_000 };
const INSERT = sql`INSERT INTO item (text) VALUES ('a')`;

/** True if a lease read runs its query before it returns, which it cannot do after asking another thread. */
function readsAtOnce(database: BaseDatabase): boolean {
  let hasRun = false;
  const query = (): void => {
    hasRun = true;
  };
  database.read(query, LEASE).catch(() => undefined);
  return hasRun;
}

/** Waits for a new turn of the event loop in which the lease is published. */
function untilLeased(database: BaseDatabase): Promise<void> {
  return until(() => readsAtOnce(database), 'a lease read without a thread hop');
}

test('a leader reads without its consensus thread, and sees the writes of all nodes across transfers', async (t) => {
  const open = await newCluster(t, 3, { config, migrations: MIGRATIONS });
  const databases = await Promise.all([1, 2, 3].map((id) => open(id)));
  let count = 0;
  for (const leader of databases) {
    await leader.node.transferLeadership(leader.node.nodeId);
    await untilLeased(leader);
    assert.deepEqual(databases.filter((other) => other !== leader).map(readsAtOnce), [false, false]);
    for (const writer of databases) {
      await writer.run(INSERT);
      count += 1;
      const counts = databases.map((database) => database.read((view) => textsOf(view).length, LEASE));
      assert.deepEqual(await Promise.all(counts), [count, count, count]);
    }
  }
});

for (const thread of ['worker', 'application'] as const) {
  test(`a loop of lease reads lets timers and writes run, with consensus on the ${thread} thread`, async (t) => {
    const database = await openAlone(t, { thread, config: LONG_LEASE });
    await untilLeased(database);
    setTimeout(() => void database.run(INSERT).catch(() => undefined));
    let texts: string[] = [];
    // The bound turns starvation into a failure instead of a hang.
    for (let count = 0; texts.length === 0 && count < 5e6; count += 1) {
      texts = await database.read(textsOf, LEASE);
    }
    assert.deepEqual(texts, ['a']);
  });
}

test('every ORM reads by the lease with the option `consistency`', async (t) => {
  const database = await openAlone(t, { config: LONG_LEASE });
  const text = 'SELECT * FROM item';
  const withKnex = knex(knexConfig(database, LEASE));
  const prisma = new (getPrismaClientClass())({ adapter: new PrismaReplicated(database, LEASE) });
  t.after(() => withKnex.destroy());
  const [withDrizzle, withKysely] = [
    drizzle(database, LEASE),
    new Kysely({ dialect: new ReplicatedDialect(database, LEASE) }),
  ];
  await untilLeased(database);
  const { mock } = t.mock.method(DatabaseNode.prototype, 'isCoveredByLease');
  for (const read of [
    () => withDrizzle.all(drizzleSql.raw(text)),
    () => withDrizzle.batch([withDrizzle.all(drizzleSql.raw(text))]),
    () => withDrizzle.transaction((tx) => tx.all(drizzleSql.raw(text)), { accessMode: 'read only' }),
    () => kyselySql.raw(text).execute(withKysely),
    () => withKnex.raw(text),
    () => prisma.$queryRawUnsafe(text),
  ]) {
    mock.resetCalls();
    await read();
    assert.equal(mock.callCount(), 1, String(read));
  }
});

test('a lease read refuses invalid options, an aborted signal, and an async query', async (t) => {
  const database = await openAlone(t, { thread: 'worker', config: LONG_LEASE });
  await untilLeased(database);
  await assert.rejects(database.read(textsOf, { ...LEASE, timeoutMs: 0 }), RangeError);
  await assert.rejects(database.read(textsOf, { ...LEASE, maxAgeMs: 5 }), TypeError);
  await assert.rejects(database.read(textsOf, { ...LEASE, signal: AbortSignal.abort() }), { name: 'AbortError' });
  await assert.rejects(
    database.read(async () => null, LEASE),
    /must be synchronous/,
  );
  assert.deepEqual(await database.read(textsOf, { ...LEASE, timeoutMs: 5000, signal: t.signal }), []);
});

test('a lease read asks the node if the file is suspect, and fails once the consensus thread has died', async (t) => {
  const workers: Worker[] = [];
  const onStart = (message: unknown): void => void workers.push(Object(message).worker);
  subscribe('worker_threads', onStart);
  t.after(() => unsubscribe('worker_threads', onStart));
  const database = await openAlone(t, { thread: 'worker', config: LONG_LEASE });
  await untilLeased(database);
  const { mock } = t.mock.getter(SqliteStateMachine.prototype, 'condition', () => 'corrupt');
  await new Promise(setImmediate);
  assert.equal(readsAtOnce(database), false);
  mock.restore();

  await Promise.all([once(database.node.signal, 'abort'), workers[0]?.terminate()]);
  await assert.rejects(database.read(textsOf, LEASE), { code: 'STOPPED' });
  // The first call reports that the thread is gone.
  await Promise.allSettled([database.close()]);
});

test('without `leaseReads`, a lease read asks the consensus thread', async (t) => {
  const database = await openAlone(t, { thread: 'worker' });
  await database.run(INSERT);
  assert.equal(readsAtOnce(database), false);
  assert.deepEqual(await database.read(textsOf, LEASE), ['a']);
});

for (const thread of ['channel', 'application'] as const) {
  test(`a tenant's lease reads count as calls, and end when it is sealed (${thread})`, async (t) => {
    const shops = await Shops.start(1, { thread, config: LONG_LEASE, hibernateAfterMs: 3_600_000 });
    t.after(() => shops.close());
    const database = await shops.open(1, 'a');
    const { router, catalogue, node, replicas } = shops.host(1).parts;
    const { mock } = t.mock.method(replicas.awake.get(shops.groupOf('a')) ?? assert.fail(), 'onCall');
    await untilLeased(database);
    await until(() => mock.calls.some((call) => call.arguments[1] !== undefined), 'the report of the read');

    const record = catalogue.find({ kind: 'shop', key: 'a' }) ?? assert.fail();
    await router.maintain(record, SEAL, null, new Deadline(node.raft.runtime.env.clock, {}, 60_000));
    await assert.rejects(database.read(textsOf, { ...LEASE, timeoutMs: 100 }), { code: /^(?:BUSY|TIMEOUT|NO_GROUP)$/ });
  });
}

test("a lease read wakes a tenant, and fails after its deletion or its handle's end", async (t) => {
  const shops = await Shops.start(1, { thread: 'worker', config: LONG_LEASE, hibernateAfterMs: 3_600_000 });
  t.after(() => shops.close());
  const [closed, deleted] = [await shops.open(1, 'closed'), await shops.open(1, 'deleted')];
  await Promise.all([closed, deleted].map(untilLeased));
  await Promise.all([closed.close(), shops.host(1).delete('shop', 'deleted')]);
  await assert.rejects(closed.read(textsOf, LEASE), { code: 'STOPPED' });
  await assert.rejects(deleted.read(textsOf, LEASE), { code: 'NO_GROUP' });

  const idle = await Shops.start(1, { config });
  t.after(() => idle.close());
  const database = await idle.open(1, 'a');
  await database.run(INSERT);
  await idle.untilHibernated('a');
  assert.equal(readsAtOnce(database), false);
  assert.deepEqual(await database.read(textsOf, LEASE), ['a']);
});
