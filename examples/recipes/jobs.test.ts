import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startTestCluster } from 'zlayer-consensus-testing';
import { app } from './jobs.ts';

test('pages return every job once, although jobs are removed between them', async () => {
  const cluster = await startTestCluster({ app });
  const { commands, queries } = cluster.node(1);
  const titles = Array.from({ length: 120 }, (_, at) => `job ${at}`);
  await cluster.run(Promise.all(titles.map((title) => commands.add(title))));

  const seen: unknown[] = [];
  for (let afterId = 0; ;) {
    const jobs = await cluster.run(queries.page(afterId));
    const last = jobs.at(-1);
    if (last === undefined) break;
    seen.push(...jobs.map(({ title }) => title));
    await cluster.run(commands.remove(last.id));
    afterId = last.id;
  }
  assert.deepEqual(seen, titles);
});
