import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { tryExpansion } from '../targets/expansion.ts';

function outcomesWith(check?: () => void): ReadonlySet<string> {
  return new Set(Array.from({ length: 500 }, (_, seed) => tryExpansion(new SeededRandom(seed), check)));
}

test('finds a request that expands too far only if the node does not check for it', () => {
  assert.deepEqual(outcomesWith(), new Set(['accepted', 'rejected']));
  assert.throws(() => outcomesWith(() => undefined), /accepted, but takes more than \d+ steps/);
});
