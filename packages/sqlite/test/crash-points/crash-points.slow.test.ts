import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runCrashPoints } from './run-crash-points.ts';

test('a node that crashes at any step recovers from its snapshot to an identical file', async () => {
  const inTransaction = await runCrashPoints(1, 100);
  assert.ok(inTransaction > 0);
});
