/** How a host treats a shared initial state, and a migration that returns a new state. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { memoryKind } from '../src/index.ts';
import { TestHosts } from './support/test-hosts.ts';

const EMPTY: { items: string[] } = { items: [] };

function release(migrations: Record<number, (cart: typeof EMPTY) => unknown> = {}) {
  const cart = memoryKind({
    initialState: () => ({ ...EMPTY }),
    apply: ({ items }, item: string) => items.push(item),
    query: ({ items }, _query: null) => items.join(),
    versions: { min: 1, max: 1 + Object.keys(migrations).length },
    // The cast stands for a program whose types are not checked.
    migrations: migrations as never,
  });
  return { kinds: { cart } };
}

const returnsState = (old: typeof EMPTY): unknown => ({ ...old, items: ['ignored'] });

test('groups do not share the nested objects of their initial state', async () => {
  const hosts = await TestHosts.start({ ...release(), hostCount: 3 });
  await hosts.run(hosts.host(1).group('cart', 'alice').propose('ring'));
  await hosts.run(hosts.host(1).group('cart', 'bob').propose('pen'));
  assert.equal(await hosts.run(hosts.host(1).group('cart', 'bob').query(null)), 'pen');
  assert.deepEqual(EMPTY, { items: [] });
});

test('a migration that returns a new state only causes a warning, in sleeping and in new groups', async () => {
  const hosts = await TestHosts.start({ ...release(), hostCount: 3, hibernateAfterMs: 2000 });
  await hosts.run(hosts.host(1).group('cart', 'alice').propose('ring'));
  await hosts.until(() => hosts.awakeCount === 0, 'all groups to hibernate');
  for (const id of hosts.ids) {
    await hosts.stop(id);
    await hosts.restart(id, release({ 2: returnsState }));
  }
  await hosts.advance(3000);
  for (const [key, items] of Object.entries({ alice: 'ring,pen', bob: 'pen' })) {
    await hosts.run(hosts.host(1).group('cart', key).propose('pen'));
    assert.equal(await hosts.run(hosts.host(1).group('cart', key).query(null)), items);
    assert.match(hosts.logLines.join('\n'), new RegExp(`${key}.*version 2 returned a new state`));
  }
});

test('that warning does not hide a later migration that throws', async () => {
  const hosts = await TestHosts.start({ ...release({ 2: returnsState, 3: () => assert.fail('a bug') }), hostCount: 3 });
  const expected = { code: 'MIGRATION_FAILED', message: /version 3 failed: a bug/ };
  await assert.rejects(hosts.run(hosts.host(1).group('cart', 'alice').propose('ring')), expected);
});
