import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ReusedBytes } from '../src/reused-bytes.ts';

test('bytes that were taken are apart from one another, and are given out again only after `reuse`', () => {
  const memory = new ReusedBytes();
  const rounds = [1, 2, 3].map((round) => {
    memory.reuse();
    const taken = [memory.take(8).fill(round), memory.take(8).fill(0)] as const;
    assert.deepEqual(taken[0], new Uint8Array(8).fill(round));
    return taken[0];
  });
  assert.deepEqual(
    rounds.map(([first]) => first),
    [1, 3, 3],
  );
});

test('the memory of a large group is not kept', () => {
  const memory = new ReusedBytes();
  memory.take(64 * 1024 * 1024);
  memory.reuse();
  assert.equal(memory.take(8).buffer.byteLength, 8 * 1024 * 1024);
});
