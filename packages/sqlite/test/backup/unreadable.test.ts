/** Objects whose download keeps failing. stores.slow.test.ts and s3-responses.slow.test.ts restore past them. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { DamagedObjectError, getObject, segmentKey } from '../../src/backup/format.ts';
import { withRetries } from '../../src/backup/retries.ts';
import { CHECK_INTERVAL_MS } from '../../src/backup/uploader.ts';
import { startLeader, upTo } from './leader.ts';
import { type MemoryStore, recoverIds } from './support.ts';

function read(store: MemoryStore, key: string): Promise<Buffer> {
  return getObject(withRetries(store, { firstPauseMs: 1, pause: async () => undefined }), key, undefined);
}

/** Restores as if the unreadable objects were missing, which saves the pauses between the retries. */
function recoverWithoutUnreadable(t: TestContext, store: MemoryStore): Promise<unknown[]> {
  for (const key of store.unreadable) {
    store.objects.delete(key);
  }
  return recoverIds(t, { store });
}

test('any object that keeps failing is damaged, even if the store has only one snapshot', async (t) => {
  const { store, run } = await startLeader(t, 3);
  await run(2);
  for (const key of store.keysIn('')) {
    store.unreadable.clear();
    store.unreadable.add(key);
    await assert.rejects(read(store, key), { code: 'CORRUPTION', key, message: /the body broke off/ });
  }
});

test('an outage or a refusal is no damage, even if the store still lists its objects', async (t) => {
  const { store } = await startLeader(t, 1);
  const [key = ''] = store.keysIn('pages/');
  const get = store.get.bind(store);
  const [down, refusal] = [new Error('down'), { $metadata: { httpStatusCode: 403 } }];
  store.get = (each) => (store.objects.has(each) ? Promise.reject(down) : get(each));
  await assert.rejects(read(store, key), down);
  store.before = () => Promise.reject(down);
  await assert.rejects(read(store, key), down);
  store.before = () => undefined;
  store.get = (each) => (each === key ? Promise.reject(refusal) : get(each));
  await assert.rejects(read(store, key), refusal);
});

test('an outage is no damage, whenever it ends, and even if it returns', async (t) => {
  const { store } = await startLeader(t, 1);
  const [key = ''] = store.keysIn('pages/');
  const get = store.get.bind(store);
  for (const failedCount of upTo(22)) {
    for (const workingCount of [1, 2, Number.POSITIVE_INFINITY]) {
      let count = 0;
      store.get = (each) => {
        count += 1;
        const isWorking = count > failedCount && count <= failedCount + workingCount;
        return isWorking ? get(each) : Promise.reject(new Error('down'));
      };
      const result = await read(store, key).catch((error: unknown) => error);
      assert.ok(!(result instanceof DamagedObjectError), `${failedCount} failures, then ${workingCount} successes`);
    }
  }
});

for (const folder of ['snapshots/', 'pages/', 'log/']) {
  test(`the leader marks and replaces an unreadable object in ${folder}`, async (t) => {
    const { store, node, uploader, run } = await startLeader(t, 3);
    await run(2);
    store.unreadable.add(store.keysIn(folder).at(-1) ?? '');
    node.nowMs += CHECK_INTERVAL_MS;
    await run(3, 0);
    assert.deepEqual([store.keysIn('damaged/').length, uploader.status.problem], [1, null]);
    assert.deepEqual(await recoverWithoutUnreadable(t, store), upTo(3));
  });
}

test('the leader does not wait for the retries of every object on a lost disk', async (t) => {
  const { store, node, uploader, run } = await startLeader(t, 3);
  await run(40);
  for (const key of store.keysIn('log/')) {
    store.unreadable.add(key);
  }
  node.nowMs += CHECK_INTERVAL_MS;
  await run(2, 0);
  assert.ok(store.keysIn('damaged/').length <= 16, 'at most two groups of the 40 segments are read');
  assert.equal(uploader.status.problem, null);
  assert.deepEqual(await recoverWithoutUnreadable(t, store), upTo(3));
});

test('the leader marks nothing while no object can be read', async (t) => {
  const { store, node, uploader, run } = await startLeader(t, 3);
  await run(2);
  store.get = () => Promise.reject(new Error('down'));
  node.nowMs += CHECK_INTERVAL_MS;
  await run(3);
  assert.deepEqual([store.keysIn('damaged/'), uploader.status.problem], [[], 'Error: down']);
});

test('a merge marks an unreadable input, and the leader repairs the backup', async (t) => {
  const { store, uploader, run, segments } = await startLeader(t, 9, { mergeCount: 2 });
  await run(2);
  const key = segmentKey(segments()[0] ?? assert.fail());
  store.unreadable.add(key);
  await run(6);
  assert.deepEqual([store.keysIn('damaged/'), uploader.status.retentionProblem], [[`damaged/${key}`], null]);
  assert.deepEqual(await recoverWithoutUnreadable(t, store), upTo(9));
});

test('retention keeps what precedes unreadable snapshots, and does not fail', async (t) => {
  const { store, uploader, run } = await startLeader(t, 6, {}, { snapshotIntervalMs: 500, retentionMs: 1 });
  await run(2);
  store.before = (method, key) => method === 'put' && key.startsWith('pages/') && store.unreadable.add(key);
  await run(3);
  assert.equal(uploader.status.retentionProblem, null);
  assert.deepEqual(await recoverWithoutUnreadable(t, store), upTo(6));
});

test('a store that throttles one folder is not damaged', async (t) => {
  const { store, node, uploader, run } = await startLeader(t, 3);
  await run(2);
  const get = store.get.bind(store);
  for (const error of [{ name: 'SlowDown' }, { $metadata: { httpStatusCode: 429 } }]) {
    store.get = (key) => (key.startsWith('pages/') ? Promise.reject(error) : get(key));
    await assert.rejects(read(store, store.keysIn('pages/')[0] ?? ''), error);
    node.nowMs += CHECK_INTERVAL_MS;
    await run(3);
    assert.deepEqual([store.keysIn('damaged/'), uploader.status.problem !== null], [[], true]);
  }
});
