import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startTestCluster } from 'zlayer-consensus-testing';
import { app } from './limiter.ts';

test('all nodes share one limit, which survives a failover', async () => {
  const cluster = await startTestCluster({ app });
  const takeOn = async (id: number) => (await cluster.run(cluster.node(id).commands.take('ada'))).ok;
  const calls = [1, 2, 3, 1, 2, 3].map((id) => cluster.node(id).commands.take('ada'));
  assert.equal((await cluster.run(Promise.all(calls))).filter(({ ok }) => ok).length, 5);

  cluster.crash((await cluster.leader()).nodeId);
  const { nodeId } = await cluster.leader();
  assert.equal(await takeOn(nodeId), false);
  await cluster.advance(12_000);
  assert.deepEqual([await takeOn(nodeId), await takeOn(nodeId)], [true, false]);

  await assert.rejects(cluster.run(cluster.node(nodeId).commands.take('\ud800')), { code: 'INVALID_REQUEST' });
  await cluster.advance(120_000);
  assert.equal((await cluster.agreedState()).size, 0);
});
