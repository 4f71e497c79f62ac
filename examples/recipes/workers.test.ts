import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startTestCluster } from 'zlayer-consensus-testing';
import { app } from './workers.ts';

test('after an outage, only the worker that stays silent is declared dead', async () => {
  const cluster = await startTestCluster({ app });
  const beat = (worker: string) => cluster.run(cluster.node(1).commands.heartbeat(worker));
  const living = () => cluster.run(cluster.node(1).queries.living());
  await beat('a');
  await beat('b');

  cluster.crash(2);
  cluster.crash(3);
  await cluster.advance(20_000);
  await cluster.restart(2);
  await cluster.leader();
  await cluster.advance(3000);
  assert.deepEqual(await living(), ['a', 'b']);

  await beat('a');
  await cluster.advance(8000);
  assert.deepEqual(await living(), ['a']);
});
