import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SegmentedMap } from '../../src/lease/segmented-map.ts';

/** Returns the keys 0 to 4 in segments of two. */
function filled(): SegmentedMap<number, string> {
  const map = new SegmentedMap<number, string>(2);
  for (const key of [0, 1, 2, 3, 4]) {
    map.set(key, 'old');
  }
  return map;
}

test('keeps a key in its segment, and puts a new key into the first segment with room', () => {
  const map = filled();
  map.delete(0);
  map.set(3, 'new');
  map.set(5, 'new');
  map.set(6, 'new');
  assert.deepEqual(
    [...map.entries()].map(([key]) => key),
    [1, 5, 2, 3, 4, 6],
  );
  assert.deepEqual([map.get(0), map.get(3), map.get(4)], [undefined, 'new', 'old']);
  assert.deepEqual([map.has(0), map.has(6)], [false, true]);
});

test('an open iterator yields current values and no removed entries', () => {
  const map = filled();
  const entries = map.entries();
  assert.deepEqual(entries.next().value, [0, 'old']);
  map.delete(1);
  map.set(2, 'new');
  assert.deepEqual(entries.next().value, [2, 'new']);
  map.clear();
  assert.equal(entries.next().done, true);
});
