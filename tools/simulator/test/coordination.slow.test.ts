import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CoordinationRun } from '../coordination/sim-run.ts';

test('a cluster keeps its guarantees for responses, watches, locks and leases under faults, and recovers', async () => {
  const { outcome, message, situations } = await new CoordinationRun({ seed: 1, durationMs: 30_000 }).run();
  assert.deepEqual([outcome, message], ['ok', null]);
  const { crashes = 0, locks = 0, leases = 0 } = situations;
  assert.ok(crashes > 1 && locks > 10 && leases > 10, JSON.stringify(situations));
});
