import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CopyMeter, roomProblem } from '../../src/base/storage/copy-room.ts';

for (const [title, copy, neededBytes] of [
  ['a large copy leaves the reserve', { sizeBytes: 500, reserveBytes: 100 }, 600],
  ['a small copy may use the reserve', { sizeBytes: 10, reserveBytes: 100 }, 20],
  ['the end of a large copy may not use the reserve', { sizeBytes: 500, writtenBytes: 490, reserveBytes: 100 }, 110],
  ['a stopped node needs no reserve', { sizeBytes: 500, reserveBytes: 0 }, 500],
] as const) {
  test(title, () => {
    assert.equal(roomProblem(copy, neededBytes), null);
    assert.match(roomProblem(copy, neededBytes - 1) ?? '', new RegExp(`needs ${neededBytes} free bytes`));
  });
}

test('a copy of unknown size ends before the reserve, whatever the size of its chunks', async () => {
  for (const [chunkBytes, reserveBytes] of [
    [1000, 0],
    [1000, 2e6],
    [3e6, 0],
    [3e6, 2e6],
  ] as const) {
    let freeBytes = 1e7;
    const meter = new CopyMeter({ reserveBytes, freeBytes: () => freeBytes, toError: (problem) => new Error(problem) });
    await assert.rejects(async () => {
      for (; freeBytes > reserveBytes; freeBytes -= chunkBytes) {
        await meter.add(chunkBytes);
      }
    }, /free up disk space/);
  }
});
