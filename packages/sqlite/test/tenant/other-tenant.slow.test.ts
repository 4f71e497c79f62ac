import assert from 'node:assert/strict';
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { until } from '../../../../test/support/until.ts';
import { insert, Shops, textsOf } from './support.ts';

/** The tenant `a` has one row, and its files on host 2 are in `directory`. */
async function start(t: TestContext): Promise<{ readonly shops: Shops; readonly directory: string }> {
  const shops = await Shops.start(2);
  t.after(() => shops.close());
  await insert(await shops.open(2, 'a'), 'of a');
  await shops.untilHibernated('a');
  return { shops, directory: shops.directoryOf(2, 'a') };
}

function changeOwner(directory: string, change: (owner: string) => string): void {
  const metadata = JSON.parse(readFileSync(join(directory, 'db-node'), 'utf8'));
  writeFileSync(join(directory, 'db-node'), JSON.stringify({ ...metadata, owner: change(metadata.owner) }));
}

test('the files of another tenant with the same ID are set aside, and the right ones are copied', async (t) => {
  const { shops, directory } = await start(t);
  await insert(await shops.open(2, 'b'), 'of b');
  await shops.untilHibernated('b');
  const [a, b, other] = [shops.groupOf('a'), shops.groupOf('b'), shops.directoryOf(2, 'b')];
  await shops.host(2).shutdown();
  rmSync(directory, { recursive: true });
  cpSync(other, directory, { recursive: true, preserveTimestamps: true });
  // As in another cluster, where `b` has the ID of `a`.
  changeOwner(directory, (owner) => owner.replace(`store ${b}`, `store ${a}`).replace(`group-${b}/`, `group-${a}/`));
  await shops.start(2);
  assert.deepEqual(await (await shops.open(2, 'a')).read(textsOf), ['of a']);
  const replaced = join(shops.root, '2', 'groups', 'replaced');
  const [name = ''] = readdirSync(replaced);
  assert.ok(readFileSync(join(replaced, name, 'db')).includes('of b'));
});

test('a tenant whose owner has no hash opens, and gets the hash', async (t) => {
  const { shops, directory } = await start(t);
  const hash = /, group-\d+\/[0-9a-f]{13}/;
  const hasHash = (): boolean => hash.test(readFileSync(join(directory, 'db-node'), 'utf8'));
  await shops.host(2).shutdown();
  assert.ok(hasHash());
  changeOwner(directory, (owner) => owner.replace(hash, ''));
  await shops.start(2);
  const database = await shops.open(2, 'a');
  await insert(database, 'later');
  assert.deepEqual(await database.read(textsOf), ['of a', 'later']);
  await until(hasHash, 'the hash in the owner');
});

test('a tenant whose ID a reverted catalogue gives to another is saved, and is never served', async (t) => {
  const shops = await Shops.start(3);
  t.after(() => shops.close());
  const [stopAll, pathOf] = [
    () => Promise.all(shops.running.map((host) => host.shutdown())),
    (name: number | string) => join(shops.root, String(name)),
  ];
  await stopAll();
  for (const id of [1, 2, 3]) {
    cpSync(pathOf(id), pathOf(`copy${id}`), { recursive: true });
  }
  const fill = async (id: number, name: string, count: number): Promise<Map<number, string>> => {
    const keys = Array.from({ length: count }, (_, index) => `${name}${index}`);
    await Promise.all(keys.map(async (key) => insert(await shops.open(id, key), `of ${key}`)));
    await Promise.all(keys.map((key) => shops.untilHibernated(key)));
    return new Map(keys.map((key) => [shops.groupOf(key), key]));
  };
  await Promise.all([1, 2, 3].map((id) => shops.start(id)));
  const first = await fill(3, 'alice', 8);
  await stopAll();
  cpSync(join(pathOf(3), 'groups'), pathOf('groups'), { recursive: true, preserveTimestamps: true });
  for (const id of [1, 2, 3]) {
    rmSync(pathOf(id), { recursive: true });
    cpSync(pathOf(`copy${id}`), pathOf(id), { recursive: true });
  }
  rmSync(join(pathOf(3), 'groups'), { recursive: true });
  cpSync(pathOf('groups'), join(pathOf(3), 'groups'), { recursive: true, preserveTimestamps: true });
  await Promise.all([1, 2].map((id) => shops.start(id)));
  const second = await fill(1, 'bob', 20);
  const [id = 0, bob = ''] = [...second].find(([each]) => first.has(each)) ?? assert.fail('no ID was reused');

  const { parts } = await shops.start(3);
  const isReplaced = (): boolean => {
    const { groups, moves } = parts.catalogue.state;
    const generation = groups.get(id)?.replicas.find(({ host }) => host === 3)?.generation ?? 0;
    return generation > id && Number(parts.log.summary(id)?.instanceId) === generation && !moves.has(id);
  };
  await until(isReplaced, 'the new replica');
  assert.deepEqual(await (await shops.open(3, bob)).read(textsOf), [`of ${bob}`]);
  const replaced = join(pathOf(3), 'groups', 'replaced');
  const name = readdirSync(replaced).find((each) => each.startsWith(`${id}-files-`)) ?? '';
  assert.ok(readFileSync(join(replaced, name, 'db')).includes(`of ${first.get(id)}`));
});
