import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startTestCluster } from 'zlayer-consensus-testing';
import { app, startImport } from './importer.ts';

test('another node continues the import when the leader crashes', async () => {
  const cluster = await startTestCluster({ app });
  const first = await cluster.leader();
  for (const id of cluster.ids) {
    // The first leader gets two pages, and its successor two more. Further downloads never complete.
    const available = id === first.nodeId ? 2 : 4;
    startImport(cluster.node(id), async (page) => (page < available ? `by ${id}` : new Promise(() => {})));
  }
  await cluster.until(() => cluster.state(first.nodeId).pages.size === 2);

  cluster.crash(first.nodeId);
  const second = await cluster.leader();
  await cluster.until(() => cluster.state(second.nodeId).pages.size === 4);
  const authors = [first, first, second, second].map(({ nodeId }) => `by ${nodeId}`);
  assert.deepEqual([...(await cluster.agreedState()).pages.values()], authors);

  const late = await cluster.run(second.commands.save({ page: 2, text: 'from a former leader' }));
  assert.deepEqual(late, { ok: false, error: { code: 'NOT_NEXT' } });
});
