import { test } from 'node:test';
import { runCrashPoints } from './run-crash-points.ts';

test('a node that crashes at any step goes on from its snapshot, and gets the same bytes', () =>
  runCrashPoints(1, 100));
