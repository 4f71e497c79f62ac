import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CheckpointPolicy } from '../../src/replica/state-machine/sqlite-state-machine.ts';

test('a checkpoint is due sooner on a node that appends many small batches', () => {
  const plan = new CheckpointPolicy();
  assert.deepEqual([plan.isDue(1999), plan.isDue(2000)], [false, true]);
  for (let frames = 2; frames <= 250; frames += 2) {
    plan.recordAppend(frames);
  }
  assert.equal(plan.isDue(250), true);
  plan.recordCheckpoint(2000);
  assert.equal(plan.isDue(2002), false);
});

test('background syncs are due at fixed intervals, counted from the last checkpoint', () => {
  const plan = new CheckpointPolicy();
  const stepsAmong = (...walFrames: number[]): number[] => walFrames.filter((frames) => plan.takeSync(frames));
  assert.deepEqual(stepsAmong(399, 450, 450, 849, 850), [450, 850]);
  plan.recordCheckpoint(0);
  assert.deepEqual(stepsAmong(399, 400), [400]);
});
