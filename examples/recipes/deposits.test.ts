import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { startTestCluster } from 'zlayer-consensus-testing';
import { app, createApi } from './deposits.ts';

test('a repeated request gets the first response', async (t) => {
  // One node in memory. `listen` does nothing, so it opens no port.
  const unserved = { listen() {}, allowUnauthenticatedLoopback: true };
  const node = await startNode({
    id: 1,
    address: '127.0.0.1:1',
    peers: ['127.0.0.1:1'],
    directory: null,
    ...unserved,
    app,
  });
  t.after(() => node.shutdown());
  const api = createApi(node, ({ headers }) => String(headers['x-test-user']));
  const post = (user: string, key: string, cents: number) =>
    api.inject().post('/deposits').headers({ 'x-test-user': user, 'idempotency-key': key }).body({ cents });

  assert.equal((await post('ada', 'a', 100)).json().value.balance, 100);
  assert.equal((await post('ada', 'a', 100)).json().value.balance, 100);
  assert.equal((await post('ada', 'b', 100)).json().value.balance, 200);
  assert.equal((await post('bob', 'a', 5)).json().value.balance, 5);
  assert.equal((await post('ada', 'a', 999)).statusCode, 400);
  assert.equal((await post('ada', '', 100)).statusCode, 400);
});

test('a retry on another node is not applied again', async () => {
  const cluster = await startTestCluster({ app });
  const input = { user: 'ada', cents: 100 };
  const first = await cluster.leader();
  await cluster.run(first.commands.deposit(input, { idempotencyKey: 'a' }));
  cluster.crash(first.nodeId);
  const retried = await cluster.run((await cluster.leader()).commands.deposit(input, { idempotencyKey: 'a' }));
  assert.deepEqual(retried, { ok: true, value: { balance: 100 } });
});
