import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { describe, test } from 'node:test';
import { ExamplesCluster } from './support/examples-cluster.ts';

const read = (path: string): string => readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8');

describe('the guide', () => {
  test('contains the examples verbatim', () => {
    const shown = [...read('docs/guide/coordination.md').matchAll(/```ts\n(.*?)```/gs)].map(([, code]) => code);
    const files = readdirSync(new URL('../../../examples/coordination', import.meta.url)).filter((name) =>
      name.endsWith('.ts'),
    );
    assert.deepEqual(new Set(shown), new Set(files.map((name) => read(`examples/coordination/${name}`))));
  });

  test('has examples that keep working when processes are killed', async (t) => {
    const cluster = await ExamplesCluster.start();
    t.after(() => cluster.end());
    const showServices = (ids: readonly number[]) =>
      cluster.whenAllShow(`up: ${ids.map((id) => `10.0.0.${id}:80`).join(' ')}`, /^up:/);
    await showServices([1, 2, 3]);
    await cluster.whenAllPrint(/put orders\/3 new$/);
    await cluster.whenAllPrint(/^at most 100 a minute$/);
    await cluster.whenAllPrint(/^invoice/);

    const cleaner = await cluster.whenAnyPrints(/^cleaning, round 2/);
    await cluster.kill(cleaner);
    await showServices([1, 2, 3].filter((id) => id !== cleaner));
    await cluster.whenAnyPrints(/^cleaning, round 2/);
    cluster.start(cleaner);
    await showServices([1, 2, 3]);

    const leader = await cluster.whenAnyPrints(/^elected/);
    await cluster.kill(leader);
    const next = await cluster.whenAnyPrints(/^elected/);
    await cluster.whenAllShow(`leader: node ${next}`, /^leader:|^no leader/);
    const invoices = cluster.lines.filter((line) => line.startsWith('invoice'));
    assert.equal(new Set(invoices).size, invoices.length);
  });
});
