import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startTestCluster } from 'zlayer-consensus-testing';
import { ordersApp } from './orders.ts';

test('the next leader sends again with the same key', async () => {
  const keys: string[] = [];
  // The first call never returns.
  const app = ordersApp(async (_order, key) => (keys.push(key) === 1 ? new Promise(() => {}) : undefined));
  const cluster = await startTestCluster({ app });
  const first = await cluster.leader();
  await cluster.run(first.commands.place({ tenant: 'acme', id: '1' }));
  await cluster.until(() => keys.length === 1);

  cluster.crash(first.nodeId);
  const { nodeId } = await cluster.leader();
  await cluster.until(() => cluster.state(nodeId).get('acme')?.orders.get('1') === 'announced');
  assert.deepEqual(keys, [keys[0], keys[0]]);
});

test('a dead letter can be retried', async () => {
  let isDown = true;
  const cluster = await startTestCluster({ app: ordersApp(async () => assert.ok(!isDown, 'the receiver is down')) });
  const node = cluster.node(1);
  await cluster.run(node.commands.place({ tenant: 'acme', id: '1' }));
  await cluster.until(() => cluster.state(1).get('acme')?.orders.get('1') === 'failed');

  isDown = false;
  for (const { key } of await cluster.run(node.deadLetters.list())) await cluster.run(node.deadLetters.retry(key));
  await cluster.until(() => cluster.state(1).get('acme')?.orders.get('1') === 'announced');
  assert.equal(cluster.state(1).get('acme')?.backlog, 0);
});

test('a receiver that hangs affects only its own tenant', async () => {
  const app = ordersApp(async ({ tenant }) => (tenant === 'slow' ? new Promise(() => {}) : undefined), 50);
  const cluster = await startTestCluster({ app });
  const place = (tenant: string, id: number) => cluster.run(cluster.node(1).commands.place({ tenant, id: `${id}` }));
  for (let id = 1; id <= 50; id += 1) await place('slow', id);
  assert.deepEqual(await place('slow', 51), { ok: false, error: { code: 'BACKLOG_FULL', status: 429 } });

  await place('acme', 1);
  await cluster.advance(1000);
  assert.equal(cluster.state(1).get('acme')?.orders.get('1'), 'announced');
});
