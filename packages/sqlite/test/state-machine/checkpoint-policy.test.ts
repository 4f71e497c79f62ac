import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CheckpointPolicy } from '../../src/replica/state-machine/sqlite-state-machine.ts';

test('a checkpoint is due after a number of frames, counted from the last attempt', () => {
  const plan = new CheckpointPolicy();
  assert.deepEqual([plan.isDue(1999), plan.isDue(2000)], [false, true]);
  plan.recordCheckpoint(2000);
  assert.deepEqual([plan.isDue(3999), plan.isDue(4000)], [false, true]);
});

test('background syncs are due at fixed intervals, counted from the last checkpoint', () => {
  const plan = new CheckpointPolicy();
  const stepsAmong = (...walFrames: number[]): number[] => walFrames.filter((frames) => plan.takeSync(frames));
  assert.deepEqual(stepsAmong(399, 450, 450, 849, 850), [450, 850]);
  plan.recordCheckpoint(0);
  assert.deepEqual(stepsAmong(399, 400), [400]);
});
