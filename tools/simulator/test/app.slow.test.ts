import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runSeed } from '../run/run-seed.ts';

test('timers and effects hold under faults, and a seed repeats exactly', async () => {
  const hashes: string[] = [];
  for (const seed of [1, 2, 1]) {
    const { outcome, message, counts, hash } = await runSeed({ workload: 'app', seed, nodes: 3, durationMs: 2000 });
    assert.equal(outcome, 'ok', `seed ${seed}: ${message}`);
    assert.ok(counts.ok > 0);
    hashes.push(hash);
  }
  assert.deepEqual([hashes[0] === hashes[1], hashes[0] === hashes[2]], [false, true]);
});
