import assert from 'node:assert/strict';
import { copyFileSync } from 'node:fs';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { GroupClient } from 'zlayer-groups';
import { until } from '../../../../test/support/until.ts';
import { insert, Shops, textsOf } from './support.ts';

/** Needs several parts. */
const LARGE = 'x'.repeat(600_000);

test("a tenant's backup is a SQLite file, from which every replica is restored", async (t) => {
  const shops = await Shops.start(3);
  t.after(() => shops.close());
  await insert(await shops.open(1, 'a'), LARGE);
  const client = new GroupClient({ endpoints: shops.host(1).locate('shop', 'a') });
  t.after(() => client.close());
  const directory = join(shops.root, 'backup');
  await shops.untilHibernated('a');
  await client.backup({ directory });
  copyFileSync(join(directory, '0.snapshot'), join(shops.root, 'copy.db'));
  const copy = new DatabaseSync(join(shops.root, 'copy.db'));
  assert.equal(copy.prepare('SELECT text FROM item').get()?.['text'], LARGE);
  copy.close();

  const replaced = await shops.open(1, 'a');
  await insert(replaced, 'mistake');
  const { position } = replaced;
  const report = await client.restore({ directory, kind: 'shop', key: 'a', replace: true });
  assert.deepEqual(report, { restoredCount: 1, skippedCount: 0 });
  const group = shops.groupOf('a');
  await until(() => shops.running.every(({ parts }) => parts.catalogue.state.groups.has(group)), 'the catalogue');
  await assert.rejects(insert(replaced, 'through the old handle'), { code: 'NO_GROUP' });
  for (const id of [1, 2, 3]) {
    await insert(await shops.open(id, 'a'), String(id));
  }
  await Promise.all(shops.running.map((host) => host.shutdown()));
  await Promise.all([1, 2, 3].map((id) => shops.start(id)));
  for (const id of [1, 2, 3]) {
    const database = await shops.open(id, 'a');
    assert.deepEqual(await database.read(textsOf), [LARGE, '1', '2', '3']);
    assert.ok(database.position > position);
  }
});

test('a forced backup of the last replica has the entries that it has not applied', async (t) => {
  const shops = await Shops.start(3, { hibernateAfterMs: 60_000 });
  t.after(() => shops.close());
  await insert(await shops.open(1, 'a'), 'committed');
  const replicaOn = (id: number) => shops.host(id).parts.replicas.awake.get(shops.groupOf('a'))?.handle;
  const survivor = replicaOn(1)?.leaderId ?? assert.fail();
  const database = await shops.open(survivor, 'a');
  const others = shops.running.filter(({ id }) => id !== survivor);
  for (const { id } of others) {
    t.mock.method(replicaOn(id)?.inbound ?? assert.fail(), 'receive', () => undefined);
  }
  const lastIndex = replicaOn(survivor)?.status.last.index ?? 0;
  const writing = insert(database, 'in the log').catch(() => undefined);
  await until(() => (replicaOn(survivor)?.status.durableIndex ?? 0) > lastIndex, 'the entry');
  await Promise.all(others.map((host) => host.shutdown()));
  const client = new GroupClient({ endpoints: [shops.peers[survivor - 1] ?? ''] });
  t.after(() => client.close());
  const directory = join(shops.root, 'backup');
  await client.backup({ directory, force: true });
  await shops.host(survivor).shutdown();
  await writing;

  const restored = await Shops.start(1);
  t.after(() => restored.close());
  const restorer = new GroupClient({ endpoints: restored.peers });
  t.after(() => restorer.close());
  await restorer.restore({ directory });
  assert.deepEqual(await (await restored.open(1, 'a')).read(textsOf), ['committed', 'in the log']);
});
