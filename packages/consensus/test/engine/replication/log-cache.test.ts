import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { normalEntry } from '../../../src/core/entry.ts';
import { logId } from '../../../src/core/ids.ts';
import { LogCache } from '../../../src/engine/replication/log-cache.ts';
import { entries } from '../../support/fake-node.ts';

const ENTRY_BYTES = cacheOf(10, 11).bytes;

function indexes(slice: readonly { readonly logId: { readonly index: number } }[] | null): number[] | null {
  return slice === null ? null : slice.map(({ logId }) => logId.index);
}

function cacheOf(fromIndex: number, toIndex: number, maxBytes: number = 1_000_000): LogCache {
  const cache = new LogCache(fromIndex - 1, maxBytes);
  cache.append(entries(1, fromIndex, toIndex));
  return cache;
}

test('returns exactly the requested range, and null unless all of it is cached', () => {
  const cache = cacheOf(11, 21);
  assert.deepEqual(indexes(cache.slice(11, 21)), [11, 12, 13, 14, 15, 16, 17, 18, 19, 20]);
  assert.deepEqual(indexes(cache.slice(13, 15)), [13, 14]);
  assert.equal(cache.slice(10, 15), null);
  assert.equal(cache.slice(20, 22), null);
  assert.deepEqual([cache.firstIndex, cache.lastIndex], [11, 20]);
});

test('evicts the oldest entries by size, but none after the given index', () => {
  const cache = cacheOf(10, 20, 4 * ENTRY_BYTES);
  assert.equal(cache.bytes, 10 * ENTRY_BYTES);
  cache.evictTo(12);
  assert.equal(cache.firstIndex, 13);
  cache.evictTo(19);
  assert.deepEqual([cache.firstIndex, cache.bytes], [16, 4 * ENTRY_BYTES]);
  assert.equal(cache.slice(15, 17), null);
  assert.deepEqual(indexes(cache.slice(16, 20)), [16, 17, 18, 19]);
});

test('evicts purged entries even below the limit', () => {
  const cache = new LogCache(9, 1_000_000);
  cache.append(entries(1, 10, 20));
  cache.purgeTo(14);
  assert.equal(cache.firstIndex, 15);
  assert.equal(cache.slice(14, 16), null);
  assert.equal(cache.slice(15, 20)?.length, 5);
  cache.purgeTo(30);
  assert.deepEqual([cache.bytes, cache.lastIndex], [0, 19]);
});

test('evicts nothing while the cache is within its limit', () => {
  const cache = cacheOf(10, 20, 10 * ENTRY_BYTES);
  cache.evictTo(19);
  assert.equal(cache.firstIndex, 10);
});

test('keeps working after it compacts the evicted slots', () => {
  const cache = new LogCache(0, 4 * ENTRY_BYTES);
  for (let index = 1; index <= 20_000; index += 1) {
    cache.append(entries(1, index, index + 1));
    cache.evictTo(index);
  }
  assert.equal(cache.lastIndex, 20_000);
  assert.ok(cache.bytes <= 4 * ENTRY_BYTES);
  assert.deepEqual(indexes(cache.slice(20_000, 20_001)), [20_000]);
});

test('replaces a truncated suffix and updates the size', () => {
  const cache = cacheOf(11, 21);
  const before = cache.slice(14, 17);
  cache.truncate(15);
  assert.deepEqual([cache.lastIndex, cache.bytes], [14, 4 * ENTRY_BYTES]);
  cache.append(entries(2, 15, 17));
  const after = cache.slice(14, 17);
  assert.deepEqual(
    after?.map(({ logId }) => logId.term),
    [1, 2, 2],
  );
  assert.notEqual(after, before);
});

test('empties the cache when a truncation starts before the first cached entry', () => {
  const cache = cacheOf(11, 21, 1);
  cache.evictTo(15);
  cache.truncate(12);
  assert.deepEqual([cache.firstIndex, cache.lastIndex, cache.bytes], [12, 11, 0]);
  cache.append(entries(2, 12, 13));
  assert.deepEqual(indexes(cache.slice(12, 13)), [12]);
});

test('continues after the given index after a reset', () => {
  const cache = cacheOf(11, 21);
  cache.reset(99);
  assert.deepEqual([cache.firstIndex, cache.lastIndex, cache.bytes], [100, 99, 0]);
  assert.equal(cache.slice(11, 12), null);
  cache.append(entries(3, 100, 102));
  assert.deepEqual(indexes(cache.slice(100, 102)), [100, 101]);
});

test('accounts for the memory overhead of small entries', () => {
  setFlagsFromString('--expose-gc');
  const gc: () => void = runInNewContext('gc');
  // Restores the flags, on which the compile cache depends.
  setFlagsFromString('--no-expose-gc');
  const usedBytes = (): number => {
    // V8 frees buffers on another thread. The second collection waits until those of earlier tests are freed.
    gc();
    gc();
    const { heapUsed, arrayBuffers } = process.memoryUsage();
    return heapUsed + arrayBuffers;
  };
  const cache = new LogCache(0, 1_000_000_000);
  const beforeBytes = usedBytes();
  for (let index = 1; index <= 100_000; index += 1) {
    cache.append(entries(1, index, index + 1));
  }
  const takenBytes = usedBytes() - beforeBytes;
  const share = takenBytes / cache.bytes;
  assert.ok(share > 0.5 && share < 1.5, `${takenBytes} bytes are taken, ${cache.bytes} counted`);
});

test('returns, evicts and truncates batches only whole', () => {
  const cache = new LogCache(0, 1_000_000);
  cache.append([1, 6, 11].map((index) => normalEntry(logId(1, index), 0, new Uint8Array(1), 5)));
  assert.deepEqual(indexes(cache.slice(5, 7)), [1, 6]);
  cache.purgeTo(7);
  assert.deepEqual([cache.firstIndex, cache.lastIndex], [6, 15]);
  cache.truncate(11);
  assert.equal(cache.slice(10, 12), null);
  assert.throws(() => cache.truncate(9), RangeError);
});
