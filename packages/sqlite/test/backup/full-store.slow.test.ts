/** A store that has room for a snapshot, but perhaps not for the log that has accumulated. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { until } from '../../../../test/support/until.ts';
import { RESERVED_MS } from '../../src/backup/blockage.ts';
import { ReadBack } from '../../src/backup/read-back.ts';
import { CHECK_INTERVAL_MS, Uploader } from '../../src/backup/uploader.ts';
import { listBackups } from '../../src/index.ts';
import { INTERVAL_MS, startLeader, upTo } from './leader.ts';
import { type MemoryStore, recoverIds } from './support.ts';

async function periodsIn(store: MemoryStore): Promise<string> {
  return (await listBackups(store)).map(({ from, to }) => `${from.position}-${to.position}`).join(' ');
}

/**
 * Fills a store with the snapshots 1 to 4, writes four more entries, and restarts the leader with a low retention.
 * That frees a room of 6, because each object takes 1. Only the segment with the four entries takes `backlogSize`.
 */
async function restartOnFullStore(t: TestContext, backlogSize: number) {
  const { store, node, deps, run } = await startLeader(t, 9, {}, { snapshotIntervalMs: INTERVAL_MS });
  await run(3);
  const sizeOf = (key: string): number => (/^log\/shop\/0\/4-/.test(key) ? backlogSize : 1);
  const used = (): number => store.keysIn('').reduce((sum, key) => sum + sizeOf(key), 0);
  const capacity = used();
  store.before = (method, key) => assert.ok(method !== 'put' || used() + sizeOf(key) <= capacity, 'the store is full');
  node.index += 4;
  const config = { ...deps.config, snapshotIntervalMs: 1e9, retentionMs: 1 };
  const pauses = { wait: async (_signal?: AbortSignal): Promise<void> => undefined };
  const clock = { ...deps.clock, pause: (_ms: number, signal?: AbortSignal) => pauses.wait(signal) };
  const uploader = new Uploader({ ...deps, config, clock }, { clusterId: 'shop', term: 2, isLeader: true });
  const step = async (count: number): Promise<void> => {
    for (const _ of upTo(count)) {
      node.nowMs += INTERVAL_MS;
      await uploader.step();
      await uploader.whenIdle();
    }
  };
  return { store, node, uploader, step, pauses };
}

for (const [title, backlogSize, periods] of [
  ['does not fit', 100, '4-4 8-9'],
  ['fits too, which leaves no gap', 2, '4-9'],
] as const) {
  test(`a pruned store resumes with a snapshot, if the log ${title}`, async (t) => {
    const { store, node, uploader, step } = await restartOnFullStore(t, backlogSize);
    await step(3);
    node.index += 1;
    await step(1);
    assert.deepEqual([await periodsIn(store), uploader.status.problem], [periods, null]);
    assert.deepEqual(await recoverIds(t, { store }), upTo(9));
  });
}

test('a segment that is being retried does not take the room that the snapshot needs', async (t) => {
  const { store, uploader, step, pauses } = await restartOnFullStore(t, 6);
  // The expiry waits in its first download until the next step is between two attempts of the segment.
  const isRetrying = Promise.withResolvers<void>();
  const get = store.get.bind(store);
  store.get = (key) => isRetrying.promise.then(() => get(key));
  // The periodic check reads the same objects.
  t.mock.method(ReadBack.prototype, 'run', async () => []);
  await uploader.step();
  pauses.wait = async (signal) => {
    isRetrying.resolve();
    await uploader.whenIdle();
    signal?.throwIfAborted();
  };
  await uploader.step();
  pauses.wait = async () => undefined;
  await uploader.whenIdle();
  await step(2);
  assert.ok(store.keysIn('snapshots/').some((key) => key.includes('/8-')));
  assert.deepEqual(await recoverIds(t, { store }), upTo(8));
});

test('segments wait only for a limited time for the snapshot after a pruning', async (t) => {
  const { store, node, uploader, step } = await restartOnFullStore(t, 1);
  await step(1);
  let isHanging = false;
  store.before = (_method, key) => {
    isHanging ||= key.startsWith('pages/shop/8-');
    return key.startsWith('pages/shop/8-') && new Promise(() => undefined);
  };
  await uploader.step();
  await until(() => isHanging);
  await uploader.step();
  assert.equal(await periodsIn(store), '3-4');
  node.nowMs += RESERVED_MS;
  await uploader.step();
  assert.deepEqual([await periodsIn(store), uploader.status.problem], ['3-8', null]);
});

test('a snapshot goes ahead of a segment that does not fit, although nothing has expired', async (t) => {
  const { store, uploader, run } = await startLeader(t, 3);
  await run(1);
  store.before = (method, key) => assert.ok(method !== 'put' || !key.startsWith('log/shop/0/2-'), 'the store is full');
  await run(1);
  await run(4, 0);
  assert.deepEqual([await periodsIn(store), uploader.status.problem], ['1-2 3-3', null]);
});

test('an outage causes neither a gap nor a snapshot, whenever it ends', async (t) => {
  for (let failedCount = 8; failedCount < 150; failedCount += 8) {
    const { store, node, run } = await startLeader(t, 2);
    let count = 0;
    store.before = () => assert.ok(++count > failedCount, 'down');
    await run(10);
    node.nowMs += CHECK_INTERVAL_MS;
    await run(1);
    assert.deepEqual([await periodsIn(store), store.keysIn('snapshots/').length], ['1-12', 1]);
  }
});

test('a time in which only uploads fail causes no gap, whenever it ends', async (t) => {
  for (let failedCount = 8; failedCount < 150; failedCount += 8) {
    const { store, node, uploader, run } = await startLeader(t, 2);
    let count = 0;
    store.before = (method) => assert.ok(method !== 'put' || ++count > failedCount, 'down');
    for (const _ of upTo(11)) {
      node.nowMs += CHECK_INTERVAL_MS;
      await run(1);
    }
    assert.deepEqual([await periodsIn(store), uploader.status.problem], ['1-12', null]);
  }
});

test('a store that throttles segments gets no snapshot, and has no gap afterwards', async (t) => {
  const { store, run } = await startLeader(t, 9);
  store.before = (method, key) => method === 'put' && key.startsWith('log/') && Promise.reject({ name: 'SlowDown' });
  await run(10);
  store.before = () => undefined;
  await run(1);
  assert.deepEqual([await periodsIn(store), store.keysIn('snapshots/').length], ['1-12', 1]);
});

/** Fails the uploads of segments until a snapshot has gone ahead of them. */
async function startWithSnapshotAhead(t: TestContext) {
  const leader = await startLeader(t, 9);
  leader.store.before = (method, key) => assert.ok(method !== 'put' || !key.startsWith('log/'), 'the store is full');
  while (leader.store.keysIn('snapshots/').length < 2) {
    await leader.run(1);
  }
  return leader;
}

test('segments behind a snapshot are not skipped because the store throttles them', async (t) => {
  const { store, node, run } = await startWithSnapshotAhead(t);
  store.before = (method) => method === 'put' && Promise.reject({ name: 'SlowDown' });
  await run(2);
  store.before = () => undefined;
  await run(1);
  assert.equal(await periodsIn(store), `1-${node.index}`);
});

test('closing stores the segments behind a snapshot if they fit', async (t) => {
  const { store, node, uploader } = await startWithSnapshotAhead(t);
  store.before = () => undefined;
  await uploader.finish();
  assert.equal(await periodsIn(store), `1-${node.index}`);
});

test('closing warns of the gap if the segments behind a snapshot do not fit', async (t) => {
  const { store, node, deps, uploader } = await startWithSnapshotAhead(t);
  const warn = t.mock.method(deps.logger, 'warn');
  await uploader.finish();
  assert.equal(await periodsIn(store), `1-1 ${node.index}-${node.index}`);
  assert.match(String(warn.mock.calls[0]?.arguments[1]), /the times in between are missing/);
});
