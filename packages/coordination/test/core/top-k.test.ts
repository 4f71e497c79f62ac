import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Random } from '../../../../test/support/random.ts';
import { TopK } from '../../src/core/top-k.ts';

interface Item {
  readonly rank: number;
  readonly place: number;
}

test('selects the same items as a full sort', () => {
  for (let seed = 0; seed < 100; seed += 1) {
    const random = new Random(seed);
    const limit = random.pick([1, 2, 10, 100, Number.POSITIVE_INFINITY]);
    const items = Array.from({ length: random.below(500) }, (_, place): Item => ({ rank: random.below(50), place }));
    const order = (left: Item, right: Item): number => left.rank - right.rank;
    const topK = new TopK(order, limit);
    for (const item of items) {
      topK.add(item);
    }
    assert.equal(topK.count, items.length);
    assert.deepEqual(topK.take(), items.toSorted(order).slice(0, limit), `seed ${seed}`);
  }
});

test('compares most items only once', () => {
  let comparisons = 0;
  const topK = new TopK((left: number, right: number) => {
    comparisons += 1;
    return left - right;
  }, 2);
  const random = new Random(1);
  for (let count = 0; count < 100_000; count += 1) {
    topK.add(random.below(1e9));
  }
  assert.equal(topK.take().length, 2);
  assert.ok(comparisons < 110_000, `${comparisons} comparisons`);
});
