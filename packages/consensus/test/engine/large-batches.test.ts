/** Many requests at a time. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { drive, FakeCluster } from '../support/fake-node.ts';

test('what is applied and sent leaves the cache long before that is full', async () => {
  const cluster = await new FakeCluster().form();
  for (let round = 0; round < 20; round += 1) {
    await drive(cluster.time, Promise.all(Array.from({ length: 50 }, () => cluster.leader.propose('x'.repeat(1000)))));
  }
  for (const { runtime } of cluster.nodes.values()) {
    assert.ok(runtime.metrics().logCacheBytes < 400_000);
  }
  await cluster.close();
});

test('large requests go to the log a megabyte at a time, in their order, and hold no turn up for long', async (t) => {
  const cluster = await new FakeCluster().form();
  const { time, leader } = cluster;
  const append = t.mock.method(leader.logStore, 'append');
  const written = await drive(time, Promise.all([...'abcde'].map((text) => leader.propose(text.repeat(600_000)))));
  assert.deepEqual(
    append.mock.calls.map(({ arguments: [entries] }) => entries.length),
    [2, 2, 1],
  );
  assert.deepEqual(
    written.map(({ logId }) => logId.index),
    [3, 4, 5, 6, 7],
  );
  await cluster.close();
});
