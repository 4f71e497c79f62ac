import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startTestCluster } from 'zlayer-consensus-testing';
import { reportsApp } from './reports.ts';

const DAY_MS = 24 * 60 * 60_000;

test('a daily job runs once a day, although the leader crashes every day', async () => {
  const sent: string[] = [];
  const cluster = await startTestCluster({ app: reportsApp(async (name) => void sent.push(name)) });
  const job = { name: 'sales', cron: '0 9 * * *', timezone: 'Asia/Tokyo' };
  await cluster.run(cluster.node(1).commands.add(job));
  await assert.rejects(cluster.run(cluster.node(1).commands.add({ ...job, cron: 'daily' })), /not a valid cron/);
  await assert.rejects(cluster.run(cluster.node(1).commands.add({ ...job, timezone: '' })), /timezone/);

  for (const day of [1, 2, 3]) {
    const { nodeId } = await cluster.leader();
    cluster.crash(nodeId);
    await cluster.restart(nodeId);
    await cluster.advance(DAY_MS);
    assert.equal(sent.length, day);
  }

  await cluster.run(cluster.node(2).commands.remove('sales'));
  await cluster.advance(DAY_MS);
  assert.deepEqual(sent, ['sales', 'sales', 'sales']);
});
