import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BufferArena } from '../src/file/buffer-arena.ts';

function busyArena(): BufferArena {
  const arena = new BufferArena();
  for (let batch = 0; batch < 32; batch += 1) {
    arena.reset();
  }
  return arena;
}

test('allocations do not overlap and are reused only after `reset`', () => {
  const arena = busyArena();
  const rounds = [1, 2, 3].map((round) => {
    arena.reset();
    const taken = [arena.allocate(8).fill(round), arena.allocate(8).fill(0)] as const;
    assert.deepEqual(taken[0], new Uint8Array(8).fill(round));
    return taken[0];
  });
  assert.deepEqual(
    rounds.map(([first]) => first),
    [1, 3, 3],
  );
});

test('does not retain the memory of a large batch', () => {
  const arena = busyArena();
  arena.allocate(64 * 1024 * 1024);
  arena.reset();
  assert.equal(arena.allocate(8).buffer.byteLength, 8 * 1024 * 1024);
});

test('retains nothing for a database that has seen few batches', () => {
  const arena = new BufferArena();
  arena.allocate(65_536);
  arena.reset();
  assert.equal(arena.allocate(8).buffer.byteLength, 8);
});
