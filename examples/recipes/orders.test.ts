import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startTestCluster } from 'zlayer-consensus-testing';
import { ordersApp } from './orders.ts';

const ORDER = { tenant: 'acme', id: '1' };
const BACKLOG_FULL = { ok: false, error: { code: 'BACKLOG_FULL', status: 429 } };

test('the next leader sends again with the same key', async () => {
  const keys: string[] = [];
  // The first call never returns.
  const app = ordersApp(async (_order, key) => (keys.push(key) === 1 ? new Promise(() => {}) : undefined));
  await using cluster = await startTestCluster({ app });
  const first = await cluster.leader();
  await cluster.run(first.commands.place(ORDER));
  await cluster.until(() => keys.length === 1);

  cluster.crash(first.nodeId);
  const second = await cluster.leader();
  await cluster.advance(10_000);
  assert.equal(await cluster.run(second.queries.statusOf(ORDER)), 'announced');
  assert.deepEqual(keys, [keys[0], keys[0]]);
  await cluster.agreedState();
});

test('a dead letter stays in the backlog until its retry succeeds', async () => {
  let isDown = true;
  const app = ordersApp(async () => assert.ok(!isDown, 'the receiver is down'), 1);
  await using cluster = await startTestCluster({ app });
  const { commands, queries, deadLetters } = cluster.node(1);
  await cluster.run(commands.place(ORDER));
  await cluster.advance(20_000);
  assert.equal(await cluster.run(queries.statusOf(ORDER)), 'failed');
  assert.deepEqual(await cluster.run(commands.place({ ...ORDER, id: '2' })), BACKLOG_FULL);

  isDown = false;
  for (const { key } of await cluster.run(deadLetters.list())) await cluster.run(deadLetters.retry(key));
  await cluster.advance(1000);
  assert.equal(await cluster.run(queries.statusOf(ORDER)), 'announced');
  assert.equal((await cluster.run(commands.place({ ...ORDER, id: '2' }))).ok, true);
  await cluster.agreedState();
});

test('a receiver that hangs affects only its own tenant', async () => {
  const app = ordersApp(async ({ tenant }) => (tenant === 'slow' ? new Promise(() => {}) : undefined), 50);
  await using cluster = await startTestCluster({ app });
  const { commands, queries } = cluster.node(1);
  for (let id = 1; id <= 50; id += 1) await cluster.run(commands.place({ tenant: 'slow', id: `${id}` }));
  assert.deepEqual(await cluster.run(commands.place({ tenant: 'slow', id: '51' })), BACKLOG_FULL);

  await cluster.run(commands.place(ORDER));
  await cluster.advance(1000);
  assert.equal(await cluster.run(queries.statusOf(ORDER)), 'announced');
  await cluster.agreedState();
});
