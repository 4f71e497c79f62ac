import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HeapBackstop } from '../../src/base/system/heap-backstop.ts';

/** `live` and `garbage` are percentages of the limit. A collection takes 100 ms. */
function start(mebibytes: number) {
  const heap = { live: 0, garbage: 0, nowMs: 0, collections: 0 };
  const limitBytes = mebibytes * 2 ** 20;
  const backstop = new HeapBackstop({
    limitBytes,
    usedBytes: () => ((heap.live + heap.garbage) * limitBytes) / 100,
    collect: () => void Object.assign(heap, { garbage: 0, nowMs: heap.nowMs + 100, collections: heap.collections + 1 }),
    nowMs: () => heap.nowMs,
  });
  return (change: Partial<typeof heap>, pauseMaxMs = 1500): [isFull: boolean, collections: number] => {
    Object.assign(heap, change);
    return [backstop.isFull(pauseMaxMs), heap.collections];
  };
}

test('garbage does not fill the heap, and is collected only once it has grown by a sixteenth', () => {
  const after = start(512);
  assert.deepEqual(after({ live: 74 }), [false, 0]);
  assert.deepEqual(after({ garbage: 10 }), [false, 1]);
  assert.deepEqual(after({ garbage: 6 }), [false, 1]);
  assert.deepEqual(after({ garbage: 7 }), [false, 2]);
});

test('a full heap is collected again after a pause, and has room as soon as anything has freed it', () => {
  const after = start(512);
  assert.deepEqual(after({ live: 76 }), [true, 1]);
  assert.deepEqual(after({ live: 10, garbage: 76, nowMs: 1099 }), [true, 1]);
  assert.deepEqual(after({ nowMs: 1100 }), [false, 2]);
  assert.deepEqual(after({ live: 76 }), [true, 3]);
  assert.deepEqual(after({ live: 70 }), [false, 3]);
});

test('a heap is never collected if that could outlast the election timeout', () => {
  const after = start(1024);
  assert.deepEqual(after({ live: 90 }), [false, 0]);
  assert.deepEqual(after({}, 3000), [true, 1]);
});
