import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Random } from '../../../../test/support/random.ts';
import { applyChanges, findChanges } from '../../src/file/batch/batch-codec.ts';

const ZEROS = new Uint8Array(32);

describe('findChanges', () => {
  test('returns the differing ranges and merges nearby ones', () => {
    const after = ZEROS.slice();
    after.set([1], 3);
    after.set([2], 9);
    after.set([3, 4], 30);
    assert.deepEqual(findChanges(ZEROS, after), [
      { start: 3, bytes: Uint8Array.of(1, 0, 0, 0, 0, 0, 2) },
      { start: 30, bytes: Uint8Array.of(3, 4) },
    ]);
    assert.deepEqual(findChanges(after, after), []);
  });

  test('returns changes that turn the old page into the new one', () => {
    const random = new Random(1);
    for (let round = 0; round < 2000; round += 1) {
      const before = Uint8Array.from({ length: 512 }, () => random.below(3));
      const after = before.slice();
      for (let count = random.below(20); count > 0; count -= 1) {
        after[random.below(512)] = random.below(3);
      }
      assert.deepEqual(applyChanges(before, findChanges(before, after)), after);
    }
  });
});
