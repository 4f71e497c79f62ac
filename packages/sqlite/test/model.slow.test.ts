import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runModels } from './model/run-models.ts';

/** Counters that depend on the speed of the reader process, not on the seed. */
const UNSTEADY = ['reads by another process', 'undone after a crash'];

test('two nodes retain exactly the confirmed batches under concurrent reads, checkpoints and crashes', async () => {
  const tally = await runModels({ seed: 1, steps: 800 });
  assert.ok((tally.get('replicated') ?? 0) > 300);
  assert.ok(tally.has('crashes in an open transaction'));
});

test('the model takes the same steps for the same seed', async () => {
  const [first, again] = [await runModels({ seed: 7, steps: 100 }), await runModels({ seed: 7, steps: 100 })];
  for (const name of UNSTEADY) {
    for (const tally of [first, again]) {
      tally.delete(name);
    }
  }
  assert.deepEqual(again, first);
});
