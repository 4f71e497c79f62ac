/** How a host treats a shared initial state, and a migration that returns a new state. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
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

test('no group is created from an initial state that is not plain data, but an existing group works', async () => {
  const initialState = () => Object.defineProperty({ items: ['gift'] }, 'count', { get: () => 0, enumerable: true });
  const { command, define } = appBuilder(initialState);
  const typed = define({ commands: { add: command({ run: ({ items }, item: string) => items.push(item) }) } });
  const kinds = { typed, plain: memoryKind({ initialState, apply: ({ items }, item: string) => items.push(item) }) };
  // Without the check, the kinds stand for a release of the library that created such groups.
  let isChecked = false;
  for (const kind of Object.values(kinds)) {
    const { checkNewGroup } = kind;
    kind.checkNewGroup = () => (isChecked ? checkNewGroup?.() : undefined);
  }
  const hosts = await TestHosts.start({ kinds, hostCount: 1 });
  const addTo = (key: string) => [
    async () => (await hosts.host(1).group('typed', key).commands.add('pen')).value,
    () => hosts.host(1).group('plain', key).propose('pen'),
  ];
  await hosts.run(Promise.all(addTo('old').map((add) => add())));
  isChecked = true;
  await hosts.stop(1);
  await hosts.restart(1);
  assert.deepEqual(await hosts.run(Promise.all(addTo('old').map((add) => add()))), [3, 3]);
  for (const add of addTo('new')) {
    await assert.rejects(hosts.run(add()), { code: 'INVALID_REQUEST', message: /getter or setter 'count' at state,/ });
  }
});

test('a migration that returns a new state fails sleeping and new groups, until it is corrected', async () => {
  const hosts = await TestHosts.start({ ...release(), hostCount: 3, hibernateAfterMs: 2000 });
  const add = (key: string) => hosts.run(hosts.host(1).group('cart', key).propose('pen'));
  const deploy = async (migration: typeof returnsState) => {
    await hosts.until(() => hosts.awakeCount === 0, 'all groups to hibernate');
    for (const id of hosts.ids) {
      await hosts.stop(id);
      await hosts.restart(id, release({ 2: migration }));
    }
    await hosts.advance(3000);
  };
  await add('alice');
  await deploy(returnsState);
  for (const key of ['alice', 'bob']) {
    await assert.rejects(add(key), { code: 'MIGRATION_FAILED', message: /version 2 returned a new state/ });
  }
  await deploy(({ items }) => void items.push('gift'));
  assert.deepEqual([await add('alice'), await add('bob')], [3, 2]);
});
