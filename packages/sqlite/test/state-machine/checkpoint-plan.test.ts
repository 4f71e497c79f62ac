import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CheckpointPlan } from '../../src/state-machine/checkpoint-plan.ts';

test('a checkpoint is due sooner on a node that appends many small groups of others', () => {
  const plan = new CheckpointPlan();
  assert.deepEqual([plan.isDue(1999), plan.isDue(2000)], [false, true]);
  for (let frames = 2; frames <= 250; frames += 2) {
    plan.noteAppend(frames);
  }
  assert.equal(plan.isDue(250), true);
  plan.noteCheckpoint(2000);
  assert.equal(plan.isDue(2002), false);
});

test('the log goes to the disk in steps before a checkpoint, and again after it', () => {
  const plan = new CheckpointPlan();
  const stepsAmong = (...logFrames: number[]): number[] => logFrames.filter((frames) => plan.takeSync(frames));
  assert.deepEqual(stepsAmong(399, 450, 450, 849, 850), [450, 850]);
  plan.noteCheckpoint(0);
  assert.deepEqual(stepsAmong(399, 400), [400]);
});
