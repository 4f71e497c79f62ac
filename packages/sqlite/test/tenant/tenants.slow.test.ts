import assert from 'node:assert/strict';
import { existsSync, readdirSync, readlinkSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { Kysely } from 'kysely';
import { Deadline } from 'zlayer-consensus/toolkit';
import { memoryKind, startHost } from 'zlayer-groups';
import { until } from '../../../../test/support/until.ts';
import { SEAL } from '../../../groups/src/upkeep/deletion.ts';
import { sql } from '../../src/index.ts';
import { ReplicatedDialect } from '../../src/orm/kysely.ts';
import { DatabaseSync } from '../../src/system/node-sqlite.ts';
import { sqliteKind } from '../../src/tenant/sqlite-kind.ts';
import { insert, Shops, textsOf } from './support.ts';

let shops: Shops;
before(async () => {
  shops = await Shops.create(3, {});
  await Promise.all([shops.start(1), shops.start(2), shops.start(3, { thread: 'application' })]);
});
after(() => shops.close());

function descriptorsIn(directory: string): string[] {
  return readdirSync('/proc/self/fd').flatMap((name) => {
    try {
      const path = readlinkSync(`/proc/self/fd/${name}`);
      return path.startsWith(`${directory}/`) ? [path] : [];
    } catch {
      // It was closed after the listing.
      return [];
    }
  });
}

test('each tenant has a database of its own, which every host reads and writes', async () => {
  for (const { id } of shops.running) {
    await insert(await shops.open(id, 'a'), `a${id}`);
  }
  await insert(await shops.open(1, 'b'), 'b');
  assert.deepEqual((await (await shops.open(2, 'a')).read(textsOf)).sort(), ['a1', 'a2', 'a3']);
  assert.deepEqual(await (await shops.open(3, 'b')).read(textsOf), ['b']);
});

test('a transaction of many parts reaches every host, with or without a consensus thread, before hibernation', async () => {
  const size = sql`SELECT sum(length(text)) AS size FROM item`;
  await (await shops.open(3, 'large')).run(sql`INSERT INTO item (text) VALUES (hex(randomblob(2500000)))`);
  await (await shops.open(1, 'large')).run(sql`INSERT INTO item (text) VALUES (zeroblob(18000000))`);
  await shops.untilHibernated('large');
  for (const { id } of shops.running) {
    assert.equal(await (await shops.open(id, 'large')).read((view) => view.get(size)?.['size']), 23_000_000);
  }
});

test('transactions that start in one tick run in one batch', async (t) => {
  const alone = await Shops.start(1, { hibernateAfterMs: 3_600_000 });
  t.after(() => alone.close());
  const database = await alone.open(1, 'a');
  const writes = Array.from({ length: 10 }, () => insert(database, 'a').then(() => textsOf(database).length));
  assert.deepEqual(new Set(await Promise.all(writes)), new Set([10]));
});

test("one tenant's flood of calls fails with BUSY before it reaches the host", async (t) => {
  const alone = await Shops.start(1);
  t.after(() => alone.close());
  const [flooded, other] = [await alone.open(1, 'flooded'), await alone.open(1, 'other')];
  const admitted = Array.from({ length: 10_000 }, () => flooded.transaction(() => null));
  await assert.rejects(insert(flooded, 'a'), { code: 'BUSY', message: /in flight/ });
  await Promise.all([insert(other, 'a'), ...admitted]);
  await insert(flooded, 'a');
});

test('hibernation checkpoints and closes the files, although a handle is open', async () => {
  const database = await shops.open(1, 'closed');
  const directory = shops.directoryOf(1, 'closed');
  await insert(database, 'a');
  await shops.untilHibernated('closed');
  assert.deepEqual(readdirSync(directory).sort(), ['db', 'db-checksums', 'db-node', 'db-status']);
  if (process.platform === 'linux') {
    assert.deepEqual(descriptorsIn(directory), []);
  }
  await insert(database, 'b');
  assert.deepEqual(await database.read(textsOf), ['a', 'b']);
});

test('synchronous reads work during hibernation, wake nothing and leave the file intact', async () => {
  const database = await shops.open(1, 'sync');
  const count = database.prepare('SELECT count(*) FROM item').pluck();
  await insert(database, 'a');
  const { position } = database;
  await shops.untilHibernated('sync');
  assert.deepEqual([textsOf(database), count.get(), database.position >= position], [['a'], 1, true]);
  assert.equal(shops.isAwake(1, 'sync'), false);
  await until(() => !existsSync(join(shops.directoryOf(1, 'sync'), 'db-wal')), 'the reader to close');

  // This reader is still open when the replica wakes.
  textsOf(database);
  await insert(database, 'b');
  await shops.untilHibernated('sync');
  await insert(await shops.open(2, 'sync'), 'c');
  await database.read(() => undefined);
  await shops.untilHibernated('sync');
  assert.deepEqual(textsOf(database), ['a', 'b', 'c']);
  assert.deepEqual(
    shops.logLines.filter((line) => /"sync".*(?:copied|unverified)/.test(line)),
    [],
  );
});

test('a watch wakes its database and keeps it awake until it ends', async () => {
  const database = await shops.open(1, 'watched');
  await shops.untilHibernated('watched');
  assert.throws(() => database.watch(['missing']), TypeError);
  const changes = database.watch(['item']);
  const seen = changes.next().then(({ value }) => [value?.tables, textsOf(database)]);
  await until(() => shops.isAwake(1, 'watched'), 'the watch to wake the replica');
  const replica = shops.host(1).parts.replicas.awake.get(shops.groupOf('watched'));
  await shops.outlastIdleTenant();
  assert.equal(replica?.handle.stopped, null);
  await insert(await shops.open(2, 'watched'), 'a');
  assert.deepEqual(await seen, [['item'], ['a']]);
  await changes.return();
  await shops.untilHibernated('watched');
});

test('a watch resumes when its replica is restarted', async () => {
  const database = await shops.open(1, 'resumed');
  const changes = database.watch(['item']);
  await insert(database, 'a');
  await changes.next();
  await shops.host(1).parts.replicas.awake.get(shops.groupOf('resumed'))?.handle.stop();
  await insert(await shops.open(2, 'resumed'), 'b');
  while (textsOf(database).length < 2) {
    assert.equal((await changes.next()).done, false);
  }
  await changes.return();
});

test('an aborted watch lets its database hibernate, even if it is never iterated', async () => {
  const controller = new AbortController();
  const changes = (await shops.open(1, 'aborted')).watch(['item'], { signal: controller.signal });
  controller.abort(new Error('aborted'));
  await shops.untilHibernated('aborted');
  await assert.rejects(changes.next(), controller.signal.reason);
});

test("one tenant's open transaction holds up no other, and keeps its database awake", async () => {
  const [slow, quick] = [await shops.open(1, 'slow'), await shops.open(1, 'quick')];
  const orm = new Kysely<{ item: { text: string } }>({ dialect: new ReplicatedDialect(slow, { limitMs: 120_000 }) });
  await shops.untilHibernated('slow');
  await orm.transaction().execute(async (transaction) => {
    await transaction.insertInto('item').values({ text: 'first' }).execute();
    await insert(quick, 'a');
    await quick.transactionAsync(async (inner) => inner.run(sql`INSERT INTO item (text) VALUES ('b')`), {
      limitMs: 120_000,
    });
    await shops.outlastIdleTenant();
    await transaction.insertInto('item').values({ text: 'last' }).execute();
  });
  assert.deepEqual([...textsOf(slow), ...textsOf(quick)], ['first', 'last', 'a', 'b']);
  await shops.untilHibernated('slow');
});

test('a read-only transaction wakes its replica and keeps it awake', async () => {
  const database = await shops.open(1, 'reading');
  await insert(database, 'a');
  await shops.untilHibernated('reading');
  const reading = await database.begin({ readOnly: true, consistency: 'stale', limitMs: 120_000 });
  await insert(database, 'b');
  await shops.outlastIdleTenant();
  assert.deepEqual(textsOf(reading), ['a']);
  await reading.commit();
  await shops.untilHibernated('reading');
});

test('a hibernating database can be backed up', async () => {
  const database = await shops.open(1, 'saved');
  await insert(database, 'a');
  await shops.untilHibernated('saved');
  const path = join(shops.root, 'saved.db');
  await database.backup(path);
  const copy = new DatabaseSync(path);
  assert.equal(copy.prepare('SELECT text FROM item').get()?.['text'], 'a');
  copy.close();
  await shops.untilHibernated('saved');
});

test('closing a handle ends its watches and transactions, and no other handle', async () => {
  const [closed, other] = [await shops.open(1, 'shared'), await shops.open(1, 'shared')];
  const next = closed.watch(['item']).next();
  const transaction = await closed.begin({ limitMs: 120_000 });
  transaction.run(sql`INSERT INTO item (text) VALUES ('lost')`);
  await closed.close();
  assert.equal((await next).done, true);
  await assert.rejects(transaction.commit(), { code: 'STOPPED' });
  await assert.rejects(insert(closed, 'a'), { code: 'STOPPED' });
  await assert.rejects(
    other.transaction(() => textsOf(closed)),
    { code: 'STOPPED' },
  );
  await insert(other, 'b');
  assert.deepEqual(textsOf(other), ['b']);
  await shops.untilHibernated('shared');
});

test('after a deletion, an old handle fails and never reaches the new database', async () => {
  const old = await shops.open(1, 'deleted');
  await insert(old, 'old');
  const directory = shops.directoryOf(1, 'deleted');
  const watching = assert.rejects(old.watch(['item']).next(), { code: 'NO_GROUP' });
  await shops.host(2).delete('shop', 'deleted');
  await assert.rejects(shops.host(3).open('shop', 'deleted', { create: false }), { code: 'NO_GROUP' });
  await insert(await shops.open(2, 'deleted'), 'new');
  await assert.rejects(insert(old, 'late'), { code: 'NO_GROUP' });
  await assert.rejects(old.read(textsOf), { code: 'NO_GROUP' });
  assert.throws(() => textsOf(old), { code: 'NO_GROUP' });
  await watching;
  assert.deepEqual(await (await shops.open(1, 'deleted')).read(textsOf), ['new']);
  await until(() => !existsSync(directory), 'the files to be removed');
});

test('a host whose catalogue still lists a sealed database acknowledges no read or write', async () => {
  const database = await shops.open(1, 'sealed');
  const transaction = await database.begin({ limitMs: 120_000 });
  transaction.run(sql`INSERT INTO item (text) VALUES ('a')`);
  const { router, catalogue, node } = shops.host(1).parts;
  const record = catalogue.find({ kind: 'shop', key: 'sealed' }) ?? assert.fail();
  await router.maintain(record, SEAL, null, new Deadline(node.raft.runtime.env.clock, {}, 60_000));
  await assert.rejects(transaction.commit(), { code: 'BUSY', limit: 'deletion' });
  // It is retried until its deadline, and the error is that of the last attempt.
  await assert.rejects(database.read(textsOf, { timeoutMs: 100 }), { code: /^(?:BUSY|TIMEOUT|NOT_LEADER)$/ });
  assert.deepEqual(textsOf(database), []);
});

test('raw proposals are refused', async () => {
  const database = await shops.open(1, 'guarded');
  const { propose } = Object(shops.host(3).group('shop', 'guarded'));
  const proposing = propose.call(shops.host(3).group('shop', 'guarded'), new Uint8Array(9));
  await assert.rejects(proposing, { code: 'PERMISSION_DENIED' });
  assert.equal((await database.replica.metrics()).writeLeaseHeldMs, 0);
});

test('bad options and kinds are reported', async (t) => {
  assert.throws(() => sqliteKind(Object({ migration: {} })), TypeError);
  const options = { id: 1, address: '127.0.0.1:0', peers: ['127.0.0.1:0'] };
  await assert.rejects(
    startHost({ directory: null, ...options, kinds: { shop: sqliteKind() } }),
    /`directory` of startHost cannot be null/,
  );
  await assert.rejects(shops.open(1, ''), RangeError);
  const alone = await Shops.start(1, {
    thread: 'application',
    kinds: Object({ shop: memoryKind({ initialState: () => null, apply: () => 0 }) }),
  });
  t.after(() => alone.close());
  await assert.rejects(alone.open(1, 'a'), /has no handle to open/);
});
