/** What a test cluster does differently on tables. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startTestCluster } from '../../../testing/src/index.ts';
import { table, tableBuilder } from '../../src/index.ts';

const { command, query, define } = tableBuilder({ notes: table<{ id: number }>().key('id') });
const app = define({
  commands: { add: command({ run: (db, id: number) => void db.notes.insert({ id }) }) },
  queries: { ids: query({ run: (db) => db.notes.range().toArray() }) },
});

test('a cluster on tables runs under fake timers, and leaves them in place', { timeout: 60_000 }, async (t) => {
  t.mock.timers.enable();
  const fake = globalThis.setImmediate;
  await using cluster = await startTestCluster({ app });
  await cluster.run(cluster.node(1).commands.add(7));
  await cluster.run(cluster.node(1).raft.trigger().snapshot());
  cluster.crash(2);
  await cluster.restart(2);
  assert.deepEqual(await cluster.run(cluster.node(2).queries.ids()), [{ id: 7 }]);
  assert.equal(globalThis.setImmediate, fake);
});

test('the type of agreedState offers no tables, which could not be read', async () => {
  await using cluster = await startTestCluster({ app, nodes: 1 });
  const state = await cluster.agreedState();
  // @ts-expect-error: the result is void
  assert.throws(() => state.notes.get(1));
  // @ts-expect-error: the same
  assert.throws(() => cluster.state(1).notes.get(1));
});
