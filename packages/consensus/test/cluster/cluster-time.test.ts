import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startTestCluster } from '../../../testing/src/cluster/test-cluster.ts';
import { appBuilder } from '../../src/app/builder.ts';
import { handleOf } from '../../src/node/handles/node-handle.ts';

const HOUR_MS = 3_600_000;
const app = appBuilder(() => ({})).define({ commands: {} });

async function start(nodes: number) {
  const cluster = await startTestCluster({ app, nodes });
  const { nodeId: leader } = await cluster.leader();
  /** The offset of each node, in seconds. */
  const measure = async (...ids: number[]): Promise<unknown[]> => {
    const offsets = Promise.all(ids.map((id) => handleOf(cluster.node(id)).measureClock()));
    await cluster.advance(1000);
    return (await offsets).map((offset) => (typeof offset === 'number' ? Math.round(offset / 1000) + 0 : offset));
  };
  return { cluster, leader, measure, followers: cluster.ids.filter((id) => id !== leader) };
}

for (const errorMs of [8000, -8000, HOUR_MS, -HOUR_MS]) {
  test(`a clock that is wrong by ${errorMs} ms does not decide the time, also after the leader has failed`, async () => {
    const { cluster, leader, measure, followers } = await start(3);
    cluster.setClockOffset(followers[0] ?? 0, errorMs);
    await cluster.advance(1000);
    assert.deepEqual(await measure(leader, ...followers), [0, -errorMs / 1000, 0]);
    cluster.crash(leader);
    await cluster.advance(10_000);
    await measure(...followers);
    assert.deepEqual(await measure(...followers), [-errorMs / 1000, 0]);
  });
}

test('the time follows a jump of all clocks, which the log holds back', async () => {
  const { cluster, leader, measure, followers } = await start(3);
  await measure(leader, ...followers);
  for (const id of cluster.ids) {
    cluster.setClockOffset(id, 8 * HOUR_MS);
  }
  // The leader first waits for new samples of the other clocks.
  assert.deepEqual(await measure(leader), [null]);
  assert.deepEqual(await measure(leader, ...followers), [0, 0, 0]);
});

test('there is nothing to compare with on the only voter', async () => {
  assert.deepEqual(await (await start(1)).measure(1), ['none']);
});
