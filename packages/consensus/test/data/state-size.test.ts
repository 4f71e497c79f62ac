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
