/** Simulates clusters that purge their logs after syncing the state, and build snapshots only for peers. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runSeed } from '../../../simulator/run/run-seed.ts';
import { FAULT_KINDS } from '../../../simulator/schedule/fault-item.ts';

test('preserves every property with snapshots on demand, under all faults except wrong-state', async () => {
  const faults = FAULT_KINDS.filter((kind) => kind !== 'wrong-state');
  const config = { snapshotLogsSinceLast: 5, snapshotLogBytesSinceLast: 500, maxInSnapshotLogToKeep: 0 };
  const settings = { isStateDurable: true, snapshotOnDemand: true, sessionTtlMs: 20_000, config };
  for (const seed of [2, 3, 7]) {
    const { outcome, message, counts } = await runSeed({ seed, durationMs: 5000, faults, settings });
    assert.deepEqual([outcome, message, counts.ok > 50], ['ok', null, true]);
  }
});
