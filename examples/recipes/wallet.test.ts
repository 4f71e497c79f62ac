import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startTestCluster } from 'zlayer-consensus-testing';
import { app } from './wallet.ts';

test('only permitted calls change the wallet, and each is in the audit trail once', async () => {
  await using cluster = await startTestCluster({ app });
  const { commands, queries } = cluster.node(1);
  const book = async (caller: string, key: string, cents: number) => {
    const idempotencyKey = JSON.stringify([caller, key]);
    const result = await cluster.run(commands.book({ caller, body: { cents } }, { idempotencyKey }));
    return result.ok ? result.value : result.error.code;
  };
  const grant = (role: 'reader' | 'admin') =>
    cluster.run(commands.grant({ caller: 'root', body: { user: 'ada', role } }));

  assert.equal(await book('ada', 'a', 100), 'FORBIDDEN');
  await assert.rejects(cluster.run(queries.cents('ada')), {
    rejection: { code: 'FORBIDDEN', status: 403, needed: 'reader' },
  });
  assert.equal(await book('root', 'a', 100), 100);
  assert.equal(await book('root', 'a', 100), 100);
  assert.equal(await book('root', 'b', -500), 'OVERDRAWN');
  await grant('admin');
  assert.equal(await book('ada', 'b', 5), 105);
  await grant('reader');
  assert.equal(await book('ada', 'c', 5), 'FORBIDDEN');
  assert.equal(await cluster.run(queries.cents('ada')), 105);
  const trail = (await cluster.run(queries.audit('root'))).map(({ caller, action }) => `${caller} ${action}`);
  assert.deepEqual(trail, ['root grant', 'ada book', 'root grant', 'root book']);
  await cluster.agreedState();
});
