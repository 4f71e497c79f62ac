import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CHECK_INTERVAL_MS, Uploader } from '../../src/backup/uploader.ts';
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
  assert.deepEqual(uploader.status, { lagMs: 0, problem: null });
  nowMs = 2 * CHECK_INTERVAL_MS;
  await uploader.step();
  assert.match(String(uploader.status.problem), /more than a minute behind/);
});
