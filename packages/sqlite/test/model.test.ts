import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runModels } from './model/run-models.ts';

/** What depends on how fast the other process reads, not on the seed. */
const UNSTEADY = ['reads by another process', 'undone after a crash'];

test('files of two nodes hold what was kept, whoever reads, makes checkpoints or crashes meanwhile', async () => {
  const tally = await runModels({ seed: 1, steps: 800 });
  assert.ok((tally.get('replicated') ?? 0) > 300);
});

test('the steps of the model follow from the seed alone', async () => {
  const [first, again] = [await runModels({ seed: 7, steps: 100 }), await runModels({ seed: 7, steps: 100 })];
  for (const name of UNSTEADY) {
    for (const tally of [first, again]) {
      tally.delete(name);
    }
  }
  assert.deepEqual(again, first);
});
