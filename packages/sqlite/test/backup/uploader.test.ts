import assert from 'node:assert/strict';
import { test } from 'node:test';
import { putObject, segmentKey, snapshotKey } from '../../src/backup/format.ts';
import { CHECK_INTERVAL_MS, RETAIN_MAX_MS, Uploader } from '../../src/backup/uploader.ts';
import { SILENT } from '../support/databases.ts';
import { MemoryStore } from './support.ts';

test('a leader reports a store that never responds', async () => {
  const point = { index: 1, timeMs: 0, checksum: '0'.repeat(16) };
  const [store, called] = [new MemoryStore(), Promise.withResolvers<void>()];
  store.put = () => new Promise(() => called.resolve());
  let nowMs = 0;
  const uploader = new Uploader(
    {
      config: { store, intervalMs: 500, snapshotIntervalMs: 1000, retentionMs: 1000 },
      log: { read: () => assert.fail(), clockOffsetMs: async () => 0, waitUntilFresh: async () => undefined },
      source: {
        point: () => point,
        snapshot: async () => ({ point, positionOffset: 0, async *chunks() {}, close: async () => undefined }),
      },
      logger: SILENT,
      clock: { nowMs: () => nowMs, pause: () => assert.fail() },
    },
    { clusterId: 'cluster', term: 1, isLeader: true },
  );
  await Promise.all([uploader.step(), called.promise]);
  assert.deepEqual(uploader.status, { lagMs: 0, problem: null, retentionProblem: null, neededIndex: 2 });
  nowMs = 2 * CHECK_INTERVAL_MS;
  await uploader.step();
  assert.match(String(uploader.status.problem), /more than a minute behind/);
});

test('after two reverted disks, the backup does not reuse an ID whose snapshot was lost', async () => {
  const at = (index: number) => ({ index, timeMs: 0, checksum: String(index).repeat(16) });
  const [store, common] = [new MemoryStore(), { id: '0a', clockOffsetMs: 0 }];
  for (const key of [
    snapshotKey({ ...common, clusterId: 'shop', point: at(1), positionOffset: 0, partCount: 0 }),
    segmentKey({ ...common, clusterId: 'shop.2', from: at(7), to: at(9) }),
  ]) {
    await putObject(store, key, new Uint8Array(0), undefined);
  }
  const uploader = new Uploader(
    {
      config: { store, intervalMs: 500, snapshotIntervalMs: 1000, retentionMs: 1000 },
      log: {
        read: async () => ({ type: 'diverged' }),
        clockOffsetMs: async () => 0,
        waitUntilFresh: async () => undefined,
      },
      source: { point: () => at(5), snapshot: () => assert.fail() },
      logger: SILENT,
      clock: { nowMs: () => 0, pause: () => assert.fail() },
    },
    { clusterId: 'shop', term: 1, isLeader: true },
  );
  await uploader.step();
  assert.equal(uploader.clusterId, 'shop.3');
});

test('a leader does not keep its log forever while a snapshot that hangs delays the one after a gap', async () => {
  const [store, node] = [new MemoryStore(), { index: 1, nowMs: 0 }];
  store.put = () => new Promise(() => undefined);
  const point = () => ({ index: node.index, timeMs: 0, checksum: '0'.repeat(16) });
  const uploader = new Uploader(
    {
      config: { store, intervalMs: 500, snapshotIntervalMs: 1000, retentionMs: 1000 },
      log: {
        read: async () => ({ type: 'unavailable' }),
        clockOffsetMs: async () => 0,
        waitUntilFresh: async () => undefined,
      },
      source: {
        point,
        snapshot: async () => ({ point: point(), positionOffset: 0, async *chunks() {}, close: async () => undefined }),
      },
      logger: SILENT,
      clock: { nowMs: () => node.nowMs, pause: () => assert.fail() },
    },
    { clusterId: 'cluster', term: 1, isLeader: true },
  );
  for (; node.index <= 3; node.index += 1) {
    node.nowMs += RETAIN_MAX_MS;
    await uploader.step();
  }
  assert.equal(uploader.status.neededIndex, Number.POSITIVE_INFINITY);
});
