/** Simulates clients with sessions. The oracles check exactly-once application against an independent model. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runSeed } from '../../../simulator/run/run-seed.ts';

test('applies session requests exactly once under all kinds of faults, even when sessions expire', async () => {
  for (const [seed, sessionTtlMs] of [
    [2, 20_000],
    [7, 20_000],
    [3, 300],
  ] as const) {
    const { outcome, message, counts } = await runSeed({ seed, durationMs: 5000, settings: { sessionTtlMs } });
    assert.deepEqual([outcome, message, counts.ok > 50], ['ok', null, true]);
  }
});
