import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runSeed } from '../../../simulator/run/run-seed.ts';
import type { SimResult } from '../../../simulator/run/sim-options.ts';

test('groups hibernate and move under faults, and a seed repeats exactly', async () => {
  const options = { workload: 'groups', nodes: 4, durationMs: 1000 } as const;
  const results: SimResult[] = [];
  for (const seed of [1, 2, 1]) {
    const result = await runSeed({ ...options, seed });
    assert.equal(result.outcome, 'ok', `seed ${seed}: ${result.message}`);
    results.push(result);
  }
  const [first, second, repeated] = results.map(({ hash }) => hash);
  assert.deepEqual([first === second, first === repeated], [false, true]);
  for (const name of ['faults', 'calls', 'hibernations', 'creations', 'moves']) {
    assert.ok(
      results.some(({ events }) => (events?.[name] ?? 0) > 0),
      `no ${name}`,
    );
  }
});
