import { test } from 'node:test';
import { runCrashPoints } from './run-crash-points.ts';

test('a node that crashes at any step recovers from its snapshot to an identical file', async () => {
  await runCrashPoints(1, 100);
});
