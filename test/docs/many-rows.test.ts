/** Follows "Changing many rows" and "Removing a table" of docs/reference/tables.md. */
import assert from 'node:assert/strict';
import { symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { table, tableBuilder } from 'zlayer-consensus-lmdb';
import { startTestCluster } from 'zlayer-consensus-testing';
import { ROOT } from '../../tools/package/workspaces.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { findCodeBlocks, readRepositoryFile } from './markdown.ts';

const folder = temporaryDirectory();
symlinkSync(join(ROOT, 'node_modules'), join(folder, 'node_modules'));
const recipe = findCodeBlocks(readRepositoryFile('docs/reference/tables.md')).find(({ code }) =>
  code.includes('BATCH'),
).code;

async function load(name: string, code: string) {
  writeFileSync(join(folder, `${name}.mts`), code);
  return (await import(join(folder, `${name}.mts`))).app;
}

function edited(code: string, ...edits: [RegExp | string, string][]): string {
  return edits.reduce((text, [from, to]) => {
    assert.notEqual(text.replace(from, to), text, String(from));
    return text.replace(from, to);
  }, code);
}

function firstRelease() {
  const { command, define } = tableBuilder({
    orders: table().key('id'),
    visits: table().key('id').index('time', ['atMs']),
  });
  const fill = command({
    run(db) {
      for (let id = 0; id < 1100; id += 1) {
        db.orders.insert({ id: `${id}`, tenant: `t${id % 3}`, cents: id });
        db.visits.insert({ id: `${id}`, atMs: id < 1090 ? 0 : Date.now() });
      }
    },
  });
  return define({ commands: { fill } });
}

test('jobs move and delete rows across a crash of all nodes, and the old table is then removed', async (t) => {
  const withCount = edited(recipe, ['queries: {', 'queries: {\n visits: query({ run: (db) => db.visits.count() }),']);
  const third = edited(
    withCount,
    [/const old = .*\n.*\n/, 'return db.purchases.get(key);\n'],
    ['(version < 2 ? db.orders : db.purchases)', 'db.purchases'],
    ['{ min: 1, max: 2 }', '{ min: 2, max: 3 }'],
  );
  const last = edited(
    third,
    [/ {2}orders: table.*\n/, ''],
    [/const move = .*?\n}\);\n/s, ''],
    ['{ move, expire }', '{ expire }'],
    [/ +progress: .*\n/, ''],
    [/ +if \(db.orders.range.*\n/, ''],
    ['min: 2', 'min: 3'],
  );
  let app = firstRelease();
  const cluster = await startTestCluster({ app: () => app });
  t.after(() => cluster.close());
  const deploy = async (next: typeof app): Promise<void> => {
    app = next;
    await cluster.advance(2000);
    for (const id of cluster.ids) {
      await cluster.run(cluster.node(id).shutdown());
      cluster.crash(id);
      await cluster.restart(id);
    }
    await cluster.until(() => cluster.ids.every((id) => cluster.node(id).requestVersion() === app.versions.max));
  };
  const ask = (name: string, input?: unknown) => cluster.run(cluster.node(1).queries[name](input));
  await cluster.run(cluster.node(1).commands.fill());
  await deploy(await load('second', withCount));
  for (const id of cluster.ids) {
    cluster.crash(id);
  }
  await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
  await cluster.run(cluster.node(1).commands.place({ id: '999', tenant: 't0', cents: 1 }));
  await cluster.advance(5000);
  assert.deepEqual([await ask('progress'), await ask('visits')], [{ moved: 1100, left: 0 }, 10]);
  await deploy(await load('third', third));
  await deploy(await load('last', last));
  assert.deepEqual(await ask('order', { tenant: 't0', id: '999' }), { id: '999', tenant: 't0', cents: 999 });
  const fresh = await startTestCluster({ app, nodes: 1 });
  t.after(() => fresh.close());
  await fresh.run(fresh.node(1).commands.place({ id: 'a', tenant: 't', cents: 1 }));
});
