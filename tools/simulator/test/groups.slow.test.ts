import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runSeed } from '../run/run-seed.ts';
import type { SimResult } from '../run/sim-options.ts';

test('groups hibernate and move under faults', async () => {
  const options = { workload: 'groups', nodes: 4, durationMs: 1000 } as const;
  const results: SimResult[] = [];
  for (const seed of [1, 2]) {
    const result = await runSeed({ ...options, seed });
    assert.equal(result.outcome, 'ok', `seed ${seed}: ${result.message}`);
    results.push(result);
  }
  assert.ok(results.some(({ schedule, counts }) => schedule.length > 0 && counts.ok > 0));
  for (const name of ['hibernations', 'creations', 'moves']) {
    assert.ok(
      results.some(({ situations }) => (situations[name] ?? 0) > 0),
      `no ${name}`,
    );
  }
});

test('a host is rolled back, and its groups lose nothing', async () => {
  // The simulator skips a rollback that the hosts need not detect, so not every seed injects one.
  const schedule = [{ id: 1, atMs: 100, action: { type: 'rollback', target: 2, forMs: 200 } }] as const;
  const { outcome, message, situations } = await runSeed({ workload: 'groups', seed: 4, durationMs: 600, schedule });
  assert.deepEqual([outcome, message, situations['rollbacks']], ['ok', null, 1]);
});
