import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runSeed } from '../run/run-seed.ts';

test('deployments raise no false alarm and rewrite no history, and a seed repeats exactly', async () => {
  const hashes: string[] = [];
  for (const seed of [1, 2, 3, 4, 5, 6, 1]) {
    const { outcome, message, counts, hash } = await runSeed({ workload: 'deploy', seed, durationMs: 1000 });
    assert.equal(outcome, 'ok', `seed ${seed}: ${message}`);
    assert.ok(counts.ok > 0);
    hashes.push(hash);
  }
  assert.deepEqual([hashes[0] === hashes[1], hashes[0] === hashes.at(-1)], [false, true]);
});
