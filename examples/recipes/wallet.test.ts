import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { app, createApi } from './wallet.ts';

test('only permitted calls change the wallet, and each is in the audit trail once', async (t) => {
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
  const book = (user: string, key: string, cents: number) =>
    api.inject().post('/bookings').headers({ 'x-test-user': user, 'idempotency-key': key }).body({ cents });
  const read = (user: string) => api.inject().get('/cents').headers({ 'x-test-user': user });

  assert.equal((await book('ada', 'a', 100)).statusCode, 403);
  assert.equal((await read('ada')).json().error.code, 'FORBIDDEN');
  assert.equal((await book('root', 'a', 100)).json().value, 100);
  assert.equal((await book('root', 'a', 100)).json().value, 100);
  assert.equal((await book('root', 'b', -500)).json().error.code, 'OVERDRAWN');
  await node.commands.grant({ caller: 'root', body: { user: 'ada', role: 'reader' } });
  assert.equal((await read('ada')).json(), 100);
  assert.equal((await node.queries.audit('root')).length, 2);
});
