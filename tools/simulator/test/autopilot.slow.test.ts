/** Simulates clusters whose membership is managed by the autopilot while machines come and go. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runSeed } from '../run/run-seed.ts';
import type { FaultKind } from '../schedule/fault-item.ts';

const CHURN: readonly FaultKind[] = ['crash', 'partition', 'loss', 'membership', 'transfer', 'move'];

test('promotes and replaces voters without losing data', async () => {
  const changes: string[] = [];
  for (const seed of [6, 8, 10, 22]) {
    const { outcome, message } = await runSeed({
      seed,
      nodes: 3,
      durationMs: 10_000,
      faults: CHURN,
      intensity: 2,
      settings: { autopilot: { voters: 3, stableMs: 300, replaceAfterMs: 800 } },
      trace: (line) => void (/ promotes /.test(line) && changes.push(line)),
    });
    assert.deepEqual([outcome, message], ['ok', null]);
  }
  assert.ok(changes.some((line) => / for null: /.test(line)));
  assert.ok(changes.some((line) => / has been unreachable for /.test(line)));
});
