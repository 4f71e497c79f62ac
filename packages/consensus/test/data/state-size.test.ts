import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Slices } from '../../src/base/slices.ts';
import { estimateBytes } from '../../src/data/state-size.ts';

/** Every reading of the clock ends a slice. `turns` counts the turns of the event loop that have run. */
function countingSlices(): { readonly slices: Slices; readonly turns: () => number } {
  let [nowMs, turns] = [0, 0];
  const scheduleImmediate = (callback: () => void): void => {
    setImmediate(() => {
      turns += 1;
      callback();
    });
  };
  return { slices: new Slices({ nowMs: () => (nowMs += 100) }, { scheduleImmediate }), turns: () => turns };
}

test('counts large values in every kind of container, and a shared object once', async () => {
  const text = 'x'.repeat(100_000);
  const shared = { bytes: new Uint8Array(100_000), self: {} };
  shared.self = shared;
  const dictionary = Object.fromEntries(Array.from({ length: 100 }, (_, at) => [`${at}`.padEnd(1000, 'x'), at]));
  const sparse = Object.assign([], { 1000000: text });
  const state = [new Map([[text, text]]), new Set([text]), { text }, shared, shared, dictionary, sparse];
  const bytes = await estimateBytes(state, Number.POSITIVE_INFINITY, countingSlices().slices);
  assert.equal(Math.floor(bytes / 100_000), 7);
});

test('counts small objects by their overhead, in slices, and stops above the limit', async () => {
  const state = Array.from({ length: 10_000 }, () => ({}));
  const { slices, turns } = countingSlices();
  assert.ok((await estimateBytes(state, Number.POSITIVE_INFINITY, slices)) > 600_000);
  assert.equal(turns(), 10);
  assert.ok((await estimateBytes(state, 1000, slices)) < 1100);
});

for (const heap of [undefined, { binaryBytesMax: 1e9 }]) {
  test(`counts each different property name once, ${heap ? 'for the heap' : 'for a group'}`, async () => {
    const sizeWith = (nameOf: (id: number) => string): Promise<number> => {
      const records = Array.from({ length: 5000 }, (_, id) => ({ [nameOf(id).padEnd(600)]: 1 }));
      return estimateBytes(records, 1e9, countingSlices().slices, heap);
    };
    const [shared, different] = [await sizeWith(() => 'field'), await sizeWith(String)];
    assert.ok(shared < 5000 * 200, `${shared}`);
    assert.ok(different - shared > 4999 * 600, `${different}`);
  });
}

test('binary data has a limit of its own beside the heap, and a part of a buffer counts as all of it', async () => {
  const isFull = async (state: unknown, limitBytes = 10_000): Promise<boolean> =>
    (await estimateBytes(state, limitBytes, countingSlices().slices, { binaryBytesMax: 1e6 })) > limitBytes;
  const bytes = new Uint8Array(600_000);
  assert.equal(await isFull([bytes, new ArrayBuffer(399_000), 'x'.repeat(9000)]), false);
  assert.equal(await isFull([bytes, new ArrayBuffer(401_000)]), true);
  assert.equal(await isFull([bytes, new ArrayBuffer(401_000)], 2e6), false);
  assert.equal(await isFull([bytes.subarray(0, 8), bytes.subarray(8, 16)]), false);
  assert.equal(await isFull([bytes.subarray(0, 8), bytes.slice().subarray(0, 8)]), true);
});
