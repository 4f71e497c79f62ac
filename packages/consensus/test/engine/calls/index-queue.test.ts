import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Random } from '../../../../../test/support/random.ts';
import { IndexQueue } from '../../../src/engine/calls/index-queue.ts';

function takeAll(queue: IndexQueue, index: number): readonly number[] {
  const ids: number[] = [];
  for (let id = queue.take(index); id !== null; id = queue.take(index)) {
    ids.push(id);
  }
  return ids;
}

test('returns the calls whose index was reached, ordered by index and then by ID', () => {
  for (let seed = 0; seed < 50; seed += 1) {
    const random = new Random(seed);
    const queue = new IndexQueue(() => true);
    let expected: { readonly index: number; readonly id: number }[] = [];
    for (let id = 1; id <= 200; id += 1) {
      const index = random.below(100);
      queue.add(index, id);
      expected.push({ index, id });
      if (!random.once(10)) {
        continue;
      }
      const reached = random.below(100);
      const due = expected.filter((waiter) => waiter.index <= reached).sort((a, b) => a.index - b.index || a.id - b.id);
      const ids = due.map((waiter) => waiter.id);
      assert.deepEqual(takeAll(queue, reached), ids, `seed ${seed}`);
      expected = expected.filter((waiter) => waiter.index > reached);
    }
  }
});

test('removes ended calls even when no index is reached', () => {
  let firstWaiting = 0;
  const queue = new IndexQueue((id) => id >= firstWaiting);
  for (let id = 1; id <= 100_000; id += 1) {
    firstWaiting = id - 10;
    queue.add(id % 7, id);
  }
  const ids = takeAll(queue, 7);
  assert.ok(ids.length < 3000, `${ids.length} are left, 11 wait`);
  assert.equal(ids.filter((id) => id >= firstWaiting).length, 11);
});
