/** The window of unwritten changes, and the rules for when it is written. */
import assert from 'node:assert/strict';
import fs from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { type TestContext, test } from 'node:test';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { StateEnvironment } from '../../src/disk/state-environment.ts';
import { LmdbStateMachine } from '../../src/index.ts';
import type { RowRange } from '../../src/rows/state-key.ts';
import { BufferedRows } from '../../src/store/buffered-rows.ts';
import { ChangeWindow } from '../../src/store/change-window.ts';
import { hashOfKey, NO_SLOT } from '../../src/store/key-index.ts';
import { fillsGroup, type WindowUsage, WritePolicy } from '../../src/store/write-policy.ts';
import { Replica } from './replica.ts';
import { makeDirectory } from './state-kit.ts';

const MIB = 1024 * 1024;

function set(
  window: ChangeWindow,
  key: string,
  value: Uint8Array | null,
  { isStored = true, hash = hashOfKey(key) } = {},
) {
  const slot = window.find(key, hash);
  window.set(slot === NO_SLOT ? window.add(key, hash, isStored) : slot, value, 0);
}

for (const seed of [1, 2, 3]) {
  test(`has the changes of a model, in any range (seed ${seed})`, () => {
    const random = new SeededRandom(seed);
    const [window, model] = [new ChangeWindow(), new Map<string, Uint8Array | null>()];
    const isStored = (key: string): boolean => Number(key) % 10 === 0 && Number(key) > 1600;
    const drawKey = (): string => `${1000 + random.below(900)}`;
    for (let step = 0; step < 9000; step += 1) {
      // The leaves split, become empty, and fill again.
      const isRemoval = random.chance(Math.floor(step / 3000) === 1 ? 1 : 0.2);
      const key = isRemoval && step >= 5000 && step < 5900 ? `${step - 4000}` : drawKey();
      const value = isRemoval ? null : new Uint8Array(random.pick([0, 1, 9, 9, 4096, 4097, 70_000])).fill(step);
      // With the third seed, many keys have the same hash.
      set(window, key, value, { isStored: isStored(key), hash: seed === 3 ? -(Number(key) % 5) : hashOfKey(key) });
      value === null && !isStored(key) ? model.delete(key) : model.set(key, value);
      if (step % 50 === 0) {
        const isReverse = random.chance(0.5);
        const range: RowRange = {
          from: drawKey(),
          to: drawKey(),
          isReverse,
          isAfterFrom: !isReverse && random.chance(0.5),
        };
        const expected = [...model]
          .filter(([key]) => (range.isAfterFrom ? key > range.from : key >= range.from) && key < range.to)
          .sort(([a], [b]) => (a < b === isReverse ? 1 : -1));
        assert.deepEqual([...window.changesIn(range)], expected);
        const added = expected.reduce((sum, [key, value]) => sum + Number(value !== null) - Number(isStored(key)), 0);
        assert.deepEqual([window.addedRows(range), window.count], [added, model.size]);
        assert.equal(window.hasChangesIn(range), expected.length > 0);
      }
    }
  });
}

test('a row that changes again and again takes the memory of one', () => {
  for (const sizes of [[100], [MIB, MIB + 1]]) {
    const window = new ChangeWindow();
    for (let step = 0; step < 20; step += 1) {
      set(window, 'key', new Uint8Array(sizes[step % sizes.length] ?? 0));
    }
    assert.ok(window.sizeBytes < (sizes[0] ?? 0) + 200, `${window.sizeBytes} bytes`);
  }
});

function policyOf(heapBytes: number, canSlice = true): WritePolicy {
  const policy = Object.assign(new WritePolicy(heapBytes), { canSlice });
  policy.setFreeBytes(1e12);
  return policy;
}

const SMALL: WindowUsage = { count: 20_000, sizeBytes: 4 * MIB, entryCount: 5000, applyMs: 100, removalCount: 0 };

test('a window grows beyond one transaction only if it can be sliced, and if its rows are small', () => {
  assert.equal(policyOf(4096 * MIB).isFull(SMALL), false);
  assert.equal(policyOf(4096 * MIB, false).isFull(SMALL), true);
  assert.equal(policyOf(4096 * MIB).isFull({ ...SMALL, count: 4096 }), true);
});

for (const [field, limit] of [
  ['count', 131_072],
  ['entryCount', 32_768],
  ['applyMs', 4000],
  ['removalCount', 8192],
] as const) {
  test(`a large window is full at a ${field} of ${limit}`, () => {
    const isFull = (value: number) => policyOf(4096 * MIB).isFull({ ...SMALL, [field]: value });
    assert.deepEqual([isFull(limit - 1), isFull(limit)], [false, true]);
  });
}

for (const [field, limit] of [
  ['count', 8192],
  ['sizeBytes', 2 * MIB],
  ['entryCount', 4096],
] as const) {
  test(`a window that cannot be sliced is full at a ${field} of ${limit}`, () => {
    const tiny = { ...SMALL, count: 1, sizeBytes: 1, entryCount: 1 };
    const isFull = (value: number) => policyOf(4096 * MIB, false).isFull({ ...tiny, [field]: value });
    assert.deepEqual([isFull(limit - 1), isFull(limit)], [false, true]);
  });
}

for (const [rule, limit, holds] of [
  ['a group ends at a count', 2048, (count) => fillsGroup({ count, sizeBytes: 0 })],
  ['a group ends at a size', 2 * MIB, (sizeBytes) => fillsGroup({ count: 1, sizeBytes })],
  ['applies wait at a count', 8192, (count, policy) => policy.mustWait({ count, sizeBytes: 0 }, 0)],
  ['applies wait at a size', 8 * MIB, (sizeBytes, policy) => policy.mustWait({ count: 1, sizeBytes }, 0)],
  ['a write is sliced from a count', 8193, (count, policy) => policy.isSliced({ count, sizeBytes: 0 })],
  ['a write is sliced from a size', 16 * MIB + 1, (sizeBytes, policy) => policy.isSliced({ count: 1, sizeBytes })],
  ['free space matters from a count', 4097, (count, policy) => policy.needsFreeBytes({ count, sizeBytes: 0 })],
  ['a hold overflows at a size', 96 * MIB, (sizeBytes, policy) => policy.overflowsHold({ count: 1, sizeBytes })],
  ['a write is oversized from a size', 512 * MIB + 1, (sizeBytes, policy) => policy.isOversized(sizeBytes)],
] satisfies [string, number, (value: number, policy: WritePolicy) => boolean][]) {
  test(`with a heap of 3 GiB, ${rule} of ${limit}`, () => {
    const policy = policyOf(3072 * MIB);
    assert.deepEqual([holds(limit - 1, policy), holds(limit, policy)], [false, true]);
  });
}

test('a window takes at most 32 MiB, and an eighth of the heap', () => {
  for (const [heapBytes, limit] of [
    [4096 * MIB, 32 * MIB],
    [64 * MIB, 8 * MIB],
  ] as const) {
    const isFull = (sizeBytes: number) => policyOf(heapBytes).isFull({ ...SMALL, count: 100_000, sizeBytes });
    assert.deepEqual([isFull(limit - 1), isFull(limit)], [false, true]);
  }
});

test('applies get more room as a sliced write proceeds', () => {
  const waits = [0, 0.1, 0.2].map((progress) => policyOf(4096 * MIB).mustWait(SMALL, progress));
  assert.deepEqual(waits, [true, true, false]);
});

test('a write starts once the entries of a window have taken four seconds', async (context) => {
  let nowMs = 0;
  const machine = new LmdbStateMachine<number, number>({
    directory: makeDirectory(context),
    apply: (_rows, durationMs) => (nowMs += durationMs),
  });
  const replica = await new Replica(machine).open();
  context.mock.method(performance, 'now', () => nowMs);
  const write = context.mock.method(StateEnvironment.prototype, 'write');
  await replica.apply([3000]);
  // The time between entries does not count.
  nowMs += 60_000;
  await replica.apply([999]);
  assert.equal(write.mock.callCount(), 0);
  await replica.apply([1]);
  assert.equal(write.mock.callCount(), 1);
  await machine.close();
});

test('onWrite gets the duration of each transaction, also of a write in slices', async (context) => {
  const durations: number[] = [];
  const machine = new LmdbStateMachine<number, null>({
    directory: makeDirectory(context),
    onWrite: (durationMs) => durations.push(durationMs),
    apply(rows, count) {
      for (let key = 0; key < count; key += 1) {
        rows.table('t').put(key, count);
      }
      return null;
    },
  });
  const replica = await new Replica(machine).open();
  // Each transaction takes 10 ms.
  const writes = ['write', 'writeRows'].map((name) => context.mock.method(StateEnvironment.prototype, name));
  context.mock.method(performance, 'now', () => writes.reduce((sum, { mock }) => sum + 10 * mock.callCount(), 0));
  for (const [count, transactionCount] of [
    [1, 1],
    [8200, 7],
  ]) {
    await replica.apply([count]);
    await replica.flush();
    assert.deepEqual(durations.splice(0), new Array(transactionCount).fill(10));
  }
  await machine.close();
});

/** Returns a replica with 20,000 stored rows in a table, and the number of writes that have begun since. */
async function startWithRows(context: TestContext, name: string) {
  const machine = new LmdbStateMachine<{ count: number; value?: number }, null>({
    directory: makeDirectory(context),
    apply(rows, { count, value }) {
      for (let key = 0; key < count; key += 1) {
        value === undefined ? rows.table(name).remove(key) : rows.table(name).put(key, value);
      }
      return null;
    },
  });
  const replica = await new Replica(machine).open();
  await replica.apply([{ count: 20_000, value: 1 }]);
  await replica.flush();
  const writes = context.mock.method(BufferedRows.prototype, 'beginWrite');
  return { machine, replica, writeCount: () => writes.mock.callCount() };
}

for (const [name, expected] of [
  ['t', [0, 1]],
  ['zlayer/keys', [0, 0]],
] as const) {
  test(`8,192 removals in the table ${name} start ${expected[1]} writes`, async (context) => {
    const { machine, replica, writeCount } = await startWithRows(context, name);
    await replica.apply([{ count: 8191 }]);
    const before = writeCount();
    await replica.apply([{ count: 8192 }]);
    assert.deepEqual([before, writeCount()], expected);
    await machine.close();
  });
}

test('a window is written once it could take an eighth of the free space', async (context) => {
  const { machine, replica, writeCount } = await startWithRows(context, 't');
  await replica.apply([{ count: 10_000, value: 2 }]);
  const counts: number[] = [];
  for (const pages of [81_000, 80_000]) {
    const statfs = context.mock.method(fs, 'statfs', async () => ({ bavail: pages, bsize: 4096 }));
    syncBuiltinESMExports();
    await machine.checkFiles();
    statfs.mock.restore();
    syncBuiltinESMExports();
    counts.push(writeCount());
  }
  assert.deepEqual(counts, [0, 1]);
  await machine.close();
});
