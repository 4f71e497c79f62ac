import assert from 'node:assert/strict';
import { cpSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { until } from '../../../../test/support/until.ts';
import { parseSnapshotKey } from '../../src/backup/format.ts';
import { LogSource } from '../../src/backup/log-source.ts';
import { type Database, listBackups, recoverDatabase, sql } from '../../src/index.ts';
import { pause } from '../../src/system/pause.ts';
import { flipBit } from '../support/damage.ts';
import { CONFIG, newCluster, SILENT } from '../support/databases.ts';
import { newPath } from '../support/replica.ts';
import { backingUpTo, insert, MemoryStore, recoverIds, untilStored } from './support.ts';

const upTo = (count: number): number[] => Array.from({ length: count }, (_, at) => at + 1);
const isFailing = async ({ node }: Database): Promise<boolean> =>
  node.health().reasons.some(({ code }) => code === 'BACKUP_FAILS');
const fail = (): never => {
  throw new Error('the store is down');
};

async function lead(database: Database, id: number): Promise<void> {
  if (database.node.metrics().state !== 'leader') {
    await database.node.transferLeadership(id);
  }
}

test('restores every position, with competing writers, a large batch and changes of leader', async (t) => {
  const store = new MemoryStore();
  const open = await newCluster(t, 3, backingUpTo(store));
  const nodes = await Promise.all([open(1), open(2), open(3)]);
  await untilStored(store, 1);
  const positions: number[] = [];
  for (const [at, node] of nodes.entries()) {
    await lead(node, at + 1);
    const bytes = at === 1 ? 1_500_000 : 10;
    positions.push(Math.max(...(await Promise.all(nodes.map((each, n) => insert(each, 3 * at + n + 1, bytes))))));
  }
  await untilStored(store, Math.max(...positions));
  for (const [at, position] of positions.entries()) {
    assert.deepEqual(await recoverIds(t, { store, position }), upTo(3 * at + 3));
  }
  assert.equal((await listBackups(store)).length, 1);
});

test('a new leader stores what its predecessor could not, and the late write of that one does no harm', async (t) => {
  const [store, slow] = [new MemoryStore(), new MemoryStore()];
  Object.assign(slow, { objects: store.objects });
  const open = await newCluster(t, 2);
  const config = { ...CONFIG, snapshotLogsSinceLast: 4 };
  const [first, second] = await Promise.all([
    open(1, { ...backingUpTo(slow), config }),
    open(2, { ...backingUpTo(store), config }),
  ]);
  await untilStored(store, 1);
  await lead(first, 1);
  await untilStored(store, await insert(first, 1));
  const [held, released] = [Promise.withResolvers<string>(), Promise.withResolvers<void>()];
  slow.before = async (method, key) => {
    if (method === 'put') {
      held.resolve(key);
      await released.promise;
    }
  };
  for (const id of upTo(12).slice(1)) {
    await insert(first, id);
  }
  const lateKey = await held.promise;
  await lead(second, 2);
  await untilStored(store, await insert(second, 13));
  const before = new Map(store.objects);
  released.resolve();
  await until(() => store.objects.has(lateKey));
  for (const [key, bytes] of before) {
    assert.deepEqual(store.objects.get(key), bytes, key);
  }
  assert.deepEqual(await recoverIds(t, { store }), upTo(13));
  assert.equal((await listBackups(store)).length, 1);
});

test('a follower stores the entries that a new leader lacks because it has copied the database', async (t) => {
  const store = new MemoryStore();
  const open = await newCluster(t, 3, backingUpTo(store));
  const config = { ...CONFIG, snapshotLogsSinceLast: 4, maxInSnapshotLogToKeep: 0 };
  const [first, , third] = await Promise.all([open(1, { config }), open(2), open(3)]);
  await lead(first, 1);
  await untilStored(store, await insert(first, 1));
  await third.close();
  store.before = fail;
  const unstored = await insert(first, 2);
  let count = 2;
  while (first.node.metrics().purged.index <= unstored) {
    await insert(first, ++count);
  }
  const back = await open(3);
  await insert(back, ++count);
  await lead(back, 3);
  const last = await insert(back, ++count);
  store.before = () => undefined;
  await until(async () => ((await listBackups(store))[0]?.to.position ?? 0) >= last);
  assert.deepEqual(await recoverIds(t, { store, position: unstored }), [1, 2]);
  assert.deepEqual(await recoverIds(t, { store }), upTo(count));
});

test('writes continue while the store is down, which is reported, and the backup then catches up', async (t) => {
  const store = new MemoryStore();
  const database = await (await newCluster(t, 1, backingUpTo(store)))(1, { thread: 'worker' });
  await untilStored(store, database.position);
  store.before = fail;
  const [first, second] = [await insert(database, 1), await insert(database, 2)];
  await until(async () => (await isFailing(database)) && (database.node.metrics().backupLagMs ?? 0) > 200);
  assert.equal(database.node.health().ready, true);
  store.before = () => undefined;
  await untilStored(store, second);
  await until(async () => !(await isFailing(database)) && (database.node.metrics().backupLagMs ?? 0) < 200);
  assert.deepEqual(await recoverIds(t, { store, position: first }), [1]);
});

test('a write that exceeds the tail of the log leaves no gap while the store is slow', async (t) => {
  const store = new MemoryStore();
  const config = { ...CONFIG, snapshotLogBytesSinceLast: 50_000 };
  const database = await (await newCluster(t, 1, backingUpTo(store)))(1, { config });
  await untilStored(store, await insert(database, 1));
  const [called, responds] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  store.before = () => [called.resolve(), responds.promise][1];
  await Promise.all([insert(database, 2), called.promise]);
  const large = await insert(database, 3, 3_000_000);
  let count = 3;
  while (database.node.metrics().snapshot.index <= large + 3) {
    await insert(database, ++count, 30_000);
  }
  responds.resolve();
  await untilStored(store, database.position);
  assert.equal((await listBackups(store)).length, 1);
  assert.deepEqual(await recoverIds(t, { store, position: large }), [1, 2, 3]);
  await until(() => database.node.metrics().purged.index >= large);
});

test('a migration that exceeds the tail of the log leaves no gap', async (t) => {
  const store = new MemoryStore();
  const config = { ...CONFIG, snapshotLogBytesSinceLast: 50_000 };
  const options = backingUpTo(store);
  const open = await newCluster(t, 1, options);
  const before = await open(1, { config });
  await untilStored(store, await insert(before, 1));
  await before.close();
  const large = 'CREATE TABLE large (data); INSERT INTO large VALUES (randomblob(8000000))';
  const migrations = { ...Object(options.migrations), '002': large, '003': 'CREATE TABLE small (data)' };
  await untilStored(store, await insert(await open(1, { config, migrations }), 2));
  assert.equal((await listBackups(store)).length, 1);
});

test('a new node compacts its log before its backup has started', async (t) => {
  // The backup starts only after the import and the migrations, which may write more than the disk can hold twice.
  const report = t.mock.method(LogSource.prototype, 'report', () => null);
  const config = { ...CONFIG, snapshotLogsSinceLast: 4, maxInSnapshotLogToKeep: 0 };
  const store = new MemoryStore();
  const database = await (await newCluster(t, 1, backingUpTo(store)))(1, { config });
  for (const id of upTo(8)) {
    await insert(database, id);
  }
  await until(() => database.node.metrics().purged.index > 0);
  report.mock.restore();
  await untilStored(store, database.position);
});

test('the log stays limited if the node restarts before it has written snapshotLogBytesSinceLast', async (t) => {
  const store = new MemoryStore();
  const config = { ...CONFIG, snapshotLogBytesSinceLast: 200_000 };
  const open = await newCluster(t, 1, backingUpTo(store));
  const positions: number[] = [];
  for (let id = 1; id <= 8; id += 1) {
    const database = await open(1, { config });
    positions.push(await insert(database, id, 100_000));
    await untilStored(store, database.position);
    if (id === 8) {
      await until(() => database.node.metrics().purged.index >= (positions[1] ?? 0));
    }
    await database.close();
  }
  assert.deepEqual(await recoverIds(t, { store }), upTo(8));
});

test('an outage does not keep the log from being compacted, and leaves a gap that is reported', async (t) => {
  const store = new MemoryStore();
  const warnings: string[] = [];
  const logger = { ...SILENT, warn: (_: object, message: string) => warnings.push(message) };
  const config = { ...CONFIG, snapshotLogBytesSinceLast: 50_000 };
  const database = await (await newCluster(t, 1, backingUpTo(store)))(1, { config, logger });
  await untilStored(store, 1);
  const stored = await insert(database, 1);
  await untilStored(store, stored);
  store.before = fail;
  // The segment with this write is being retried, and so survives the outage.
  await insert(database, 2);
  await until(() => isFailing(database));
  const lost = await insert(database, 3);
  let count = 3;
  while (database.node.metrics().purged.index <= lost) {
    await insert(database, ++count, 30_000);
  }
  store.before = () => undefined;
  await untilStored(store, database.position);
  assert.deepEqual(await recoverIds(t, { store }), upTo(count));
  assert.deepEqual(await recoverIds(t, { store, position: stored }), [1]);
  await assert.rejects(recoverIds(t, { store, position: lost }), { name: 'RangeError', message: /has a gap/ });
  assert.match(warnings.join('\n'), /cannot be restored/);
});

test('close stores the last transactions, a restart continues, and a store that hangs cannot prevent closing', async (t) => {
  const store = new MemoryStore();
  const open = await newCluster(t, 1, backingUpTo(store, { intervalMs: 3_600_000 }));
  for (const id of [1, 2]) {
    const database = await open(1);
    await insert(database, id);
    await database.close();
    assert.deepEqual(await recoverIds(t, { store }), upTo(id));
  }
  assert.equal(store.keysIn('snapshots/').length, 1);
  store.before = () => new Promise(() => undefined);
  const database = await open(1, { config: { ...CONFIG, handoverTimeoutMs: 10 } });
  await insert(database, 3);
  await assert.rejects(database.close(), { code: 'STORAGE', message: /may lack the latest transactions/ });
  assert.equal(database.signal.aborted, true);
  await database.close();
});

test('a store that refuses deletions has its own warning, and the backup goes on', async (t) => {
  const store = new MemoryStore();
  store.before = (method) => method === 'delete' && fail();
  const database = await (await newCluster(t, 1, backingUpTo(store, { snapshotIntervalMs: 1, retentionMs: 1 })))(1);
  const codes = (): string[] => database.node.health().reasons.map(({ code }) => code);
  let count = 0;
  while (!codes().includes('BACKUP_RETENTION_FAILS')) {
    await untilStored(store, await insert(database, ++count));
  }
  await untilStored(store, await insert(database, ++count));
  assert.deepEqual([await isFailing(database), database.node.health().ready], [false, true]);
  assert.deepEqual(await recoverIds(t, { store }), upTo(count));
  store.before = () => undefined;
  await until(() => !codes().includes('BACKUP_RETENTION_FAILS'));
});

test('close stores every write that was acknowledged while it ran, also on a follower after the leader', async (t) => {
  const store = new MemoryStore();
  const open = await newCluster(t, 3, backingUpTo(store, { intervalMs: 50 }));
  const [first, second, third] = await Promise.all([open(1), open(2), open(3)]);
  await lead(first, 1);
  await untilStored(store, await insert(first, 1));
  store.before = () => pause(5);
  let count = 1;
  const writeUntilClosed = async (database: Database): Promise<void> => {
    for (;;) {
      await insert(database, count + 1);
      count += 1;
    }
  };
  const writing = assert.rejects(writeUntilClosed(first), { code: 'STOPPED' });
  await until(() => count > 5);
  await Promise.all([first.close(), writing]);
  assert.deepEqual(await recoverIds(t, { store }), upTo(count));
  await insert(second, ++count);
  const [leader, follower] = second.node.metrics().state === 'leader' ? [second, third] : [third, second];
  const { promise: isClosed, resolve } = Promise.withResolvers<void>();
  // The leader waits in its next upload, so only the follower can store the last write.
  store.before = (method) => {
    store.before = method === 'put' ? () => undefined : store.before;
    return method === 'put' && isClosed;
  };
  const hanging = store.before;
  await insert(leader, ++count);
  await until(() => store.before !== hanging);
  await insert(follower, ++count);
  await follower.close();
  assert.deepEqual(await recoverIds(t, { store }), upTo(count));
  resolve();
});

test('after the disk is reverted, the backup continues under a new ID, and keeps the abandoned history', async (t) => {
  const store = new MemoryStore();
  const open = await newCluster(t, 1, backingUpTo(store));
  const run = async (...ids: number[]): Promise<void> => {
    const database = await open(1);
    for (const id of ids) {
      await insert(database, id);
    }
    await database.close();
  };
  await run(1);
  cpSync(open.directoryOf(1), open.directoryOf(2), { recursive: true });
  await run(2, 3, 4);
  rmSync(open.directoryOf(1), { recursive: true });
  cpSync(open.directoryOf(2), open.directoryOf(1), { recursive: true });
  await run(5);
  await run(6);
  const [old = '', next] = (await listBackups(store)).map(({ clusterId }) => clusterId).sort();
  assert.equal(next, `${old}.2`);
  assert.deepEqual(await recoverIds(t, { store, clusterId: old }), [1, 2, 3, 4]);
  assert.deepEqual(await recoverIds(t, { store, clusterId: next }), [1, 5, 6]);
});

test('retries a failed part of a snapshot alone', async (t) => {
  const [store, attempts] = [new MemoryStore(), [] as string[]];
  store.before = (method, key) =>
    method === 'put' && key.startsWith('pages/') && attempts.push(key) % 2 === 1 && fail();
  const migrations = { '001': 'CREATE TABLE item AS SELECT 1 AS id, zeroblob(5e6) AS data' };
  await (await newCluster(t, 1, backingUpTo(store)))(1, { migrations });
  await untilStored(store, 1);
  assert.deepEqual([attempts.length, new Set(attempts).size], [4, 2]);
});

test('a damaged page of the leader does not reach the backup', async (t) => {
  const store = new MemoryStore();
  const open = await newCluster(t, 2, { ...backingUpTo(store), backup: undefined });
  const [first, second] = await Promise.all([open(1), open(2)]);
  await first.run(sql`INSERT INTO item VALUES (1, 'in' || 'tact')`);
  await first.close();
  flipBit(join(open.directoryOf(1), 'db'), (file) => file.indexOf('intact'));
  await lead(await open(1, backingUpTo(store)), 1);
  await untilStored(store, second.position);
  const to = `${newPath(t)}-recovered`;
  await recoverDatabase({ store, to });
  assert.ok(readFileSync(to).includes('intact'));
});

test('takes snapshots and deletes what has expired, also after a failed snapshot or deletion', async (t) => {
  const store = new MemoryStore();
  const failing = new Set(['put pages', 'put snapshots', 'delete snapshots', 'delete pages']);
  store.before = (method, key) => failing.delete(`${method} ${key.split('/')[0]}`) && fail();
  const database = await (await newCluster(t, 1, backingUpTo(store, { snapshotIntervalMs: 1, retentionMs: 1 })))(1);
  await untilStored(store, await insert(database, 1));
  const early = [...store.objects.keys()];
  let count = 1;
  while (failing.size > 0 || early.some((key) => store.objects.has(key))) {
    await untilStored(store, await insert(database, ++count));
  }
  await database.close();
  assert.deepEqual(await recoverIds(t, { store }), upTo(count));
  const position = Math.min(...store.keysIn('snapshots/').map((key) => parseSnapshotKey(key)?.point.index ?? 0));
  assert.notDeepEqual(await recoverIds(t, { store, position }), []);
});

test('a cluster that starts from a backup shares the store, and leaves the earlier backup intact', async (t) => {
  const store = new MemoryStore();
  const old = await (await newCluster(t, 1, backingUpTo(store)))(1);
  await untilStored(store, 1);
  const position = await insert(old, 1);
  await insert(old, 2);
  await old.close();
  const from = `${newPath(t)}-recovered`;
  const { clusterId } = await recoverDatabase({ store, to: from, position });
  const next = await (await newCluster(t, 1, backingUpTo(store, { retentionMs: 1 })))(1, { from });
  await untilStored(store, next.position);
  const later = await insert(next, 3);
  await insert(next, 4);
  await next.close();
  assert.deepEqual(
    await recoverIds(t, { store, clusterId: (await listBackups(store))[1]?.clusterId, position: later }),
    [1, 3],
  );
  assert.deepEqual(await recoverIds(t, { store, clusterId }), [1, 2]);
  await assert.rejects(recoverIds(t, { store }), { name: 'RangeError', message: /several clusters/ });
});

test('rejects invalid options', async (t) => {
  const open = await newCluster(t, 1);
  for (const backup of [{ store: 's3://bucket' }, { store: {} }, { store: '' }, { intervalMs: 0 }, { retention: 1 }]) {
    await assert.rejects(open(1, backingUpTo('unused', backup)), TypeError);
  }
});

test('restores more changes than fit into one segment, or into the WAL between two checkpoints', async (t) => {
  const store = new MemoryStore();
  const database = await (await newCluster(t, 1, backingUpTo(store)))(1);
  await untilStored(store, await insert(database, 1));
  const isUp = Promise.withResolvers<void>();
  store.before = () => isUp.promise;
  for (let id = 2; id <= 30; id += 1) {
    await insert(database, id, 700_000);
  }
  isUp.resolve();
  await untilStored(store, database.position);
  assert.equal(store.keysIn('snapshots/').length, 1);
  assert.deepEqual(await recoverIds(t, { store }), upTo(30));
});

test('a restore by time follows a clock that was set forward, while the log holds that step back', async (t) => {
  const store = new MemoryStore();
  const database = await (await newCluster(t, 1, backingUpTo(store)))(1);
  await untilStored(store, await insert(database, 1));
  const [realNow, stepMs] = [Date.now, 3_600_000];
  t.mock.method(Date, 'now', () => realNow() + stepMs);
  // The node can report `CLOCK_SKEW` for its own clock before the leader has sampled the clocks and noticed the jump.
  await until(() => database.node.health().reasons.some(({ message }) => message.includes('jumped forward')));
  await untilStored(store, await insert(database, 2));
  assert.deepEqual(await recoverIds(t, { store, time: new Date(Date.now() - stepMs / 2) }), [1]);
  assert.deepEqual(await recoverIds(t, { store, time: new Date(Date.now() + 60_000) }), [1, 2]);
});
