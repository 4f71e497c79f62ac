import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { app } from './app.ts';
import { createApi } from './deposits.ts';

test('a repeated request gets the first response', async (t) => {
  // `listen` does nothing, so the node opens no port.
  const unserved = { listen() {}, allowUnauthenticatedLoopback: true };
  const directory = mkdtempSync(join(tmpdir(), 'recipe-'));
  const node = await startNode({ id: 1, address: '127.0.0.1:1', peers: ['127.0.0.1:1'], directory, ...unserved, app });
  t.after(() => node.shutdown().then(() => rmSync(directory, { recursive: true })));
  const api = createApi(node, ({ headers }) => String(headers['x-test-user']));
  const post = (user: string, key: string, cents: number) =>
    api
      .inject()
      .post('/deposits')
      .headers({ 'x-test-user': user, 'idempotency-key': key })
      .body({ to: 'eve', cents, reference: 'salary' });
  await node.commands.open({ id: 'ada', email: 'ada@example.com' });

  assert.equal((await post('ada', 'a', 100)).json().value, 100);
  assert.equal((await post('ada', 'a', 100)).json().value, 100);
  assert.equal((await post('ada', 'b', 100)).json().value, 200);
  assert.equal((await post('ada', 'a', 999)).statusCode, 400);
  assert.equal((await post('ada', '', 100)).statusCode, 400);

  // A rejection is repeated too, even after its cause is gone.
  assert.equal((await post('bob', 'a', 5)).statusCode, 404);
  await node.commands.open({ id: 'bob', email: 'bob@example.com' });
  assert.equal((await post('bob', 'a', 5)).statusCode, 404);
  assert.equal((await post('bob', 'b', 5)).json().value, 5);
});
