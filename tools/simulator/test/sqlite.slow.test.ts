import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runSeed } from '../run/run-seed.ts';

test('SQL has serial results under faults, and a seed repeats its outcomes', async () => {
  const hashes: string[] = [];
  for (const seed of [1, 2, 1]) {
    const { outcome, message, counts, hash } = await runSeed({ workload: 'sqlite', seed, nodes: 3, durationMs: 3000 });
    assert.equal(outcome, 'ok', `seed ${seed}: ${message}`);
    assert.ok(counts.committed > 0);
    hashes.push(hash);
  }
  assert.deepEqual([hashes[0] === hashes[1], hashes[0] === hashes[2]], [false, true]);
});
