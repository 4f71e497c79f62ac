import assert from 'node:assert/strict';
import { test } from 'node:test';
import { returnBuffer, takeBuffer } from '../../src/base/buffer-pool.ts';

test('gives the memory of a returned buffer to the next owner, and empties the views of the last one', () => {
  const first = takeBuffer(5000);
  const view = new Uint8Array(first).fill(7);
  returnBuffer(first);
  const [second, third] = [takeBuffer(8192), takeBuffer(8192)];
  new Uint8Array(third).fill(9);
  assert.deepEqual([view.length, new Uint8Array(second)], [0, new Uint8Array(8192).fill(7)]);
});

test('rejects a buffer that is returned twice', () => {
  const buffer = takeBuffer(100);
  returnBuffer(buffer);
  assert.throws(() => returnBuffer(buffer), TypeError);
});

test('retains at most 8 MiB, and no buffer above 1 MiB', (t) => {
  const takeAll = (): ArrayBuffer[] => [2 ** 20 + 1, ...new Array<number>(10).fill(2 ** 20)].map(takeBuffer);
  takeAll().forEach(returnBuffer);
  const allocate = t.mock.method(Buffer, 'allocUnsafeSlow');
  takeAll();
  const sizes = allocate.mock.calls.map(({ arguments: [size] }) => size);
  assert.equal(sizes[0], 2 ** 20 + 1);
  // The buffers of other tests may occupy a part of the pool.
  assert.ok([3, 4].includes(sizes.length), `${sizes.length} allocations`);
});
