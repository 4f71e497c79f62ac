/** Each cache of the store saves reads, and forgets what does not fit its limit. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LmdbTransaction } from '../../src/app/library-tables.ts';
import { StateEnvironment } from '../../src/disk/state-environment.ts';
import { RowEncoder } from '../../src/disk/stored-row.ts';
import { EncodedRows } from '../../src/rows/encoded-rows.ts';
import { QueueHeads, RemovedRuns } from '../../src/rows/scan-caches.ts';
import type { Row, RowChange } from '../../src/rows/sorted-changes.ts';
import { type RowRange, rowKey, tablePrefix } from '../../src/rows/state-key.ts';
import type { StateTable } from '../../src/rows/state-transaction.ts';
import { RecentChanges } from '../../src/store/tracked-reads.ts';
import { openFixture } from './transaction-fixture.ts';

const MIB = 1024 * 1024;
const upTo = (count: number): number[] => Array.from({ length: count }, (_, at) => at);
const rangeOf = (number: number): RowRange => ({ from: `${number}a`, to: `${number}z`, isReverse: false });

test('a command remembers 4,096 rows of up to 1 KiB that it has looked up or scanned', async (context) => {
  const fixture = await openFixture(context);
  const tables = [
    { name: 'many', count: 4100, sizeBytes: 1, forgotten: 4 },
    { name: 'small', count: 3, sizeBytes: 1000, forgotten: 0 },
    { name: 'large', count: 3, sizeBytes: 1025, forgotten: 3 },
  ];
  await fixture.apply((transaction) => {
    for (const { name, count, sizeBytes } of tables) {
      upTo(count).forEach((key) => void transaction.table(name).put(key, new Uint8Array(sizeBytes)));
    }
  });
  await fixture.writeToDisk();
  // A mock would record a stack trace for each of these calls.
  const { get } = StateEnvironment.prototype;
  let readCount = 0;
  StateEnvironment.prototype.get = function counted(...call) {
    readCount += 1;
    return get.apply(this, call);
  };
  context.after(() => Object.assign(StateEnvironment.prototype, { get }));
  for (const { name, count, forgotten } of tables) {
    const lookUp = (table: StateTable<number, unknown>) => upTo(count).map((key) => table.has(key));
    for (const read of [lookUp, (table: StateTable<number, unknown>) => [...table.range()]]) {
      const repeatedCount = await fixture.apply((transaction) => {
        read(transaction.table(name));
        readCount = 0;
        lookUp(transaction.table(name));
        return readCount;
      });
      assert.equal(repeatedCount, forgotten, name);
    }
  }
});

test('a key of an empty table of the library is not looked up on disk', async (context) => {
  const fixture = await openFixture(context);
  const { mock } = context.mock.method(StateEnvironment.prototype, 'get');
  const readCount = await fixture.apply((transaction) => {
    const tables = new LmdbTransaction(transaction);
    tables.size('timers');
    mock.resetCalls();
    assert.equal(tables.get('timers', 'a'), undefined);
    return mock.callCount();
  });
  assert.equal(readCount, 0);
});

test('requests share what they derive from up to 64 rows', async (context) => {
  const fixture = await openFixture(context);
  const isShared = await fixture.apply((transaction) => {
    const derive = (key: number) => new EncodedRows(transaction).derive(rowKey(tablePrefix('t'), key), () => ({}));
    const first = derive(0);
    return [64, 65].map((count) => upTo(count).map(derive) && derive(0) === first);
  });
  assert.deepEqual(isShared, [true, false]);
});

test('the removed rows of 16 ranges are skipped', () => {
  const startOfFirstAfter = (count: number): string => {
    const runs = new RemovedRuns();
    let start = '';
    for (const number of [...upTo(count), 0]) {
      const changes: RowChange[] = [
        [`${number}b`, null],
        [`${number}c`, null],
        [`${number}d`, new Uint8Array(1)],
      ];
      const rows = runs.rows(rangeOf(number), ({ from }) => {
        start = from;
        return [changes.filter(([key]) => key >= from).values()];
      });
      assert.equal([...rows].length, 1);
    }
    return start;
  };
  assert.deepEqual([16, 17].map(startOfFirstAfter), ['0c', '0a']);
});

test('the first rows of 8 ranges are remembered', () => {
  const readCountAfter = (count: number): number => {
    const heads = new QueueHeads();
    const read: number[] = [];
    for (const number of [...upTo(count), 0]) {
      heads.first(rangeOf(number), () => {
        read.push(number);
        return [[`${number}b`, new Uint8Array(1)]];
      });
    }
    return read.filter((number) => number === 0).length;
  };
  assert.deepEqual([8, 9].map(readCountAfter), [1, 2]);
});

test('a queue is read ahead by at most 64 rows or 64 KiB', () => {
  const longestReadOf = (sizeBytes: number): number => {
    const [heads, value] = [new QueueHeads(), new Uint8Array(sizeBytes)];
    let longest = 0;
    for (const head of upTo(300)) {
      const [row] = heads.first(rangeOf(0), function* read(): Generator<Row> {
        for (let count = 1; count <= 300; count += 1) {
          longest = Math.max(longest, count);
          yield [`0b${999 + head + count}`, value];
        }
      });
      heads.onChange(row?.[0] ?? '', true);
    }
    return longest;
  };
  assert.deepEqual([1, 8192].map(longestReadOf), [64, 8]);
});

test('beyond 4 MiB of changed keys, watches forget the oldest groups until half is left', () => {
  const changes = new RecentChanges();
  // A group and its key count with 48 bytes each.
  const keys = ['k'.repeat(MIB - 96)];
  const knownCounts = upTo(6).map(() => {
    changes.add(keys);
    return upTo(changes.count).filter((since) => changes.since(since) !== null).length;
  });
  assert.deepEqual(knownCounts, [1, 2, 3, 4, 2, 3]);
});

test('writes of up to 4 MiB share one buffer, and a larger one is not kept', () => {
  const encoder = new RowEncoder();
  // The key and the checksum take 5 bytes.
  const bufferFor = (sizeBytes: number) => encoder.encode([['k', new Uint8Array(sizeBytes - 5)]])[0]?.[1]?.buffer;
  const shared = bufferFor(3 * MIB);
  assert.deepEqual(
    [4 * MIB, 4 * MIB + 1, 10].map((sizeBytes) => bufferFor(sizeBytes) === shared),
    [true, false, true],
  );
});
