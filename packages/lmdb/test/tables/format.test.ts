/** The rows of indexes and the catalogue, as docs/internals/formats.md describes them. They must never change. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { AppHost } from 'zlayer-consensus/app';
import { startTestCluster } from '../../../testing/src/index.ts';
import { LmdbStateMachine, table, tableBuilder } from '../../src/index.ts';
import { EncodedRows } from '../../src/rows/encoded-rows.ts';

interface Item {
  shop: string;
  id: number;
  code?: string | null;
  isNew: boolean;
}

const items = table<Item>().key('shop', 'id').unique('code', ['code']);
const NULL = -Number.MAX_VALUE;

test('the stored format of rows, indexes and the catalogue', async () => {
  let directory = '';
  const release = (declaration: typeof items, max: number) => {
    const { command, define } = tableBuilder({ items: declaration, shops: table<Item>().key('shop') });
    const add = command({ run: (db, item: Item) => (item.id === 1 ? db.shops : db.items).insert(item) });
    const app = define({ commands: { add }, versions: { min: 1, max } });
    const instantiate = (host?: AppHost) => {
      directory = host?.stateDirectory?.() ?? '';
      return app.instantiate(host);
    };
    return { app: { ...app, instantiate } };
  };
  await using cluster = await startTestCluster({ ...release(items.index('id', ['id']), 1), nodes: 1 });
  const rows = [
    { shop: 's', id: -0, code: 'c', isNew: true },
    { shop: 's', id: 1, isNew: true },
    { shop: 's', id: 2, isNew: false },
  ];
  for (const row of rows) {
    await cluster.run(cluster.node(1).commands.add(row));
  }
  const next = items.index('id', ['id'], { untilVersion: 2 }).index('new', ['isNew', 'code'], { sinceVersion: 2 });
  await cluster.upgrade(release(next, 2));
  await cluster.run(cluster.node(1).shutdown());
  const machine = new LmdbStateMachine({ directory, apply: () => null });
  await machine.open();
  const stored = machine.read((transaction) =>
    Array.from(new EncodedRows(transaction).tableNames(), (name) => [name, [...transaction.table(name).range()]]),
  );
  await machine.close();
  const indexes = [
    { kind: 'index', table: 'items', fields: ['id'], sinceVersion: 1, status: { state: 'ended', untilVersion: 2 } },
    { kind: 'index', table: 'items', fields: ['isNew', 'code'], sinceVersion: 2, status: { state: 'ready' } },
    { kind: 'unique', table: 'items', fields: ['code'], sinceVersion: 1, status: { state: 'ready' } },
  ];
  // biome-ignore format: one row per line
  const expected = [
    ['items', [[['s', 0], rows[0]], [['s', 2], rows[2]]]],
    ['shops', [['s', rows[1]]]],
    ['zlayer/index/items/isNew,code/2', [[[0, NULL, 's', 2], ['s', 2]], [[1, 'c', 's', 0], ['s', 0]]]],
    ['zlayer/indexes', [['all', { isUsed: true, indexes }]]],
    ['zlayer/unique/items/code/1', [[[NULL, 's', 2], ['s', 2]], [['c'], ['s', 0]]]],
  ];
  assert.deepEqual(stored, expected);
  // The checksum of a state depends on the order of properties too.
  assert.equal(JSON.stringify(stored), JSON.stringify(expected));
});
