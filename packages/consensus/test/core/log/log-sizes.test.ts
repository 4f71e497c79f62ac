import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../../test/support/fast-check.ts';
import { LogSizes } from '../../../src/core/log/log-sizes.ts';

/** Creates a `LogSizes` with these sizes for the entries after `lastIndex`. */
function sizesOf(lastIndex: number, sizes: readonly number[], capacity?: number): LogSizes {
  const log = new LogSizes(lastIndex, { capacity });
  for (const bytes of sizes) {
    log.append(bytes);
  }
  return log;
}

describe('LogSizes', () => {
  test('has no sizes for entries from before its creation', () => {
    const log = sizesOf(7, []);
    assert.equal(log.firstKnownIndex, 8);
    assert.equal(log.bytesBetween(7, 8), null);
    assert.equal(log.endWithin(7, 8, 10, 10), null);
  });

  test('sums the bytes of a range', () => {
    const log = sizesOf(7, [10, 20, 0, 40]);
    assert.equal(log.bytesBetween(8, 12), 70);
    assert.equal(log.bytesBetween(9, 10), 20);
    assert.equal(log.bytesBetween(9, 9), 0);
    assert.equal(log.bytesBetween(11, 13), null);
    assert.equal(log.bytesBetween(7, 9), null);
    assert.equal(log.knownBytesBetween(5, 9), 10);
  });

  describe('endWithin', () => {
    const log = sizesOf(0, [10, 20, 30, 0, 40]);
    test('ends exactly at the byte limit', () => {
      assert.equal(log.endWithin(1, 6, 10, 29), 2);
      assert.equal(log.endWithin(1, 6, 10, 30), 3);
      assert.equal(log.endWithin(1, 6, 10, 60), 5);
      assert.equal(log.endWithin(1, 6, 10, 1000), 6);
      assert.equal(log.endWithin(2, 6, 10, 50), 5);
    });

    test('ends at the entry limit and at the end of the range', () => {
      assert.equal(log.endWithin(1, 6, 2, 1000), 3);
      assert.equal(log.endWithin(1, 4, 10, 1000), 4);
      assert.equal(log.endWithin(1, 6, Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY), 6);
    });

    test('always includes one entry, however large', () => {
      assert.equal(log.endWithin(3, 6, 10, 1), 4);
      assert.equal(log.endWithin(3, 6, 0, 1000), 4);
      assert.equal(log.endWithin(3, 6, 10, 0), 4);
    });

    test('returns the start of an empty range', () => {
      assert.equal(log.endWithin(3, 3, 10, 1000), 3);
    });

    test('returns null beyond the end', () => {
      assert.equal(log.endWithin(3, 7, 1, 1000), null);
    });
  });

  describe('startWithin', () => {
    const log = sizesOf(2, [10, 20, 30, 0, 40]);
    test('starts exactly at the byte limit', () => {
      assert.equal(log.startWithin(8, 10, 39), 8);
      assert.equal(log.startWithin(8, 10, 40), 6);
      assert.equal(log.startWithin(8, 10, 69), 6);
      assert.equal(log.startWithin(8, 10, 70), 5);
      assert.equal(log.startWithin(6, 10, 30), 5);
    });

    test('respects the entry limit', () => {
      assert.equal(log.startWithin(8, 2, 1000), 6);
      assert.equal(log.startWithin(8, 0, 1000), 8);
    });

    test('counts entries of unknown size as 0 bytes', () => {
      assert.equal(log.startWithin(8, 7, 100), 1);
      assert.equal(log.startWithin(8, 7, 99), 4);
      assert.equal(log.startWithin(3, 2, 1), 1);
    });

    test('counts the entries from before the start in the ranges that their store has reported', () => {
      const stored = [
        { lastIndex: 10, sizeBytes: 5 },
        { lastIndex: 12, sizeBytes: 900 },
        { lastIndex: 100, sizeBytes: 30 },
      ];
      const restarted = new LogSizes(100, { stored });
      assert.equal(restarted.startWithin(13, 1000, 900), 11);
      restarted.append(25);
      assert.equal(restarted.startWithin(102, 1000, 24), 102);
      assert.equal(restarted.startWithin(102, 1000, 54), 101);
      assert.equal(restarted.startWithin(102, 1000, 55), 13);
      assert.equal(restarted.startWithin(102, 101, 960), 1);
      assert.equal(restarted.startWithin(102, 2, 55), 100);
    });

    test('rejects invalid sizes from a store', () => {
      const first = { lastIndex: 10, sizeBytes: 5 };
      for (const second of [first, { lastIndex: 11, sizeBytes: -1 }, { lastIndex: 11, sizeBytes: Number.NaN }]) {
        assert.throws(() => new LogSizes(11, { stored: [first, second] }), RangeError);
      }
    });
  });

  test('evicts the oldest size when it is full', () => {
    const log = sizesOf(0, [1, 2, 3, 4, 5], 3);
    assert.equal(log.firstKnownIndex, 3);
    assert.equal(log.bytesBetween(3, 6), 12);
    assert.equal(log.bytesBetween(2, 3), null);
  });

  test('grows with the log up to a default capacity of 65536 entries', () => {
    const log = new LogSizes(0);
    for (let index = 1; index <= 70_000; index += 1) {
      log.append(index % 7);
    }
    assert.equal(log.firstKnownIndex, 70_000 - 65_536 + 1);
    let bytes = 0;
    for (let index = log.firstKnownIndex; index <= 70_000; index += 1) {
      bytes += index % 7;
    }
    assert.equal(log.bytesBetween(log.firstKnownIndex, 70_001), bytes);
    assert.equal(log.bytesBetween(69_999, 70_001), (69_999 % 7) + (70_000 % 7));
  });

  test('removes the truncated sizes, and continues at the truncation point', () => {
    const log = sizesOf(0, [1, 2, 3]);
    log.truncateFrom(4);
    assert.equal(log.bytesBetween(1, 4), 6);
    log.truncateFrom(2);
    assert.equal(log.bytesBetween(1, 3), null);
    log.append(50);
    assert.equal(log.bytesBetween(1, 3), 51);
  });

  test('has no sizes after a truncation before the oldest known entry', () => {
    const log = sizesOf(10, [1, 2, 3]);
    log.truncateFrom(5);
    assert.equal(log.firstKnownIndex, 5);
    log.append(7);
    assert.equal(log.bytesBetween(5, 6), 7);
  });

  test('has no sizes after a reset', () => {
    const log = sizesOf(0, [1, 2, 3]);
    log.resetTo(2);
    assert.equal(log.firstKnownIndex, 3);
    assert.equal(log.bytesBetween(1, 3), null);
    log.append(9);
    assert.equal(log.bytesBetween(3, 4), 9);
  });

  test('throws for an invalid size', () => {
    assert.throws(() => new LogSizes(0, { capacity: 0 }), RangeError);
    assert.throws(() => new LogSizes(0, { capacity: 1.5 }), RangeError);
    const log = new LogSizes(0);
    for (const bytes of [-1, 0.5, Number.NaN, Number.POSITIVE_INFINITY]) {
      assert.throws(() => log.append(bytes), RangeError);
    }
    assert.equal(log.firstKnownIndex, 1);
    assert.equal(log.bytesBetween(1, 2), null);
  });
});

/** The reference model: the size of each index. */
class PlainSizes {
  readonly capacity: number;
  sizes = new Map<number, number>();
  last = 0;

  constructor(capacity: number) {
    this.capacity = capacity;
  }

  append(bytes: number): void {
    this.last += 1;
    this.sizes.set(this.last, bytes);
    this.sizes.delete(this.last - this.capacity);
  }

  truncateFrom(index: number): void {
    this.last = Math.min(this.last, index - 1);
    this.sizes = new Map([...this.sizes].filter(([known]) => known < index));
  }

  resetTo(lastIndex: number): void {
    this.sizes.clear();
    this.last = lastIndex;
  }

  get firstKnownIndex(): number {
    return Math.min(this.last + 1, ...this.sizes.keys());
  }

  bytesBetween(from: number, to: number): number | null {
    let sum = 0;
    for (let index = from; index < to; index += 1) {
      const bytes = this.sizes.get(index);
      if (bytes === undefined) {
        return null;
      }
      sum += bytes;
    }
    return sum;
  }

  endWithin(range: readonly [from: number, to: number], maxEntries: number, maxBytes: number): number | null {
    const [from, to] = range;
    if (from >= to || this.bytesBetween(from, to) === null) {
      return from >= to ? from : null;
    }
    let end = from + 1;
    while (end < to && end - from < maxEntries && (this.bytesBetween(from, end + 1) ?? 0) <= maxBytes) {
      end += 1;
    }
    return end;
  }
}

const operation = fc.oneof(
  { weight: 8, arbitrary: fc.record({ type: fc.constant('append' as const), amount: fc.nat(9) }) },
  { weight: 2, arbitrary: fc.record({ type: fc.constant('truncate' as const), amount: fc.nat(9) }) },
  { weight: 1, arbitrary: fc.record({ type: fc.constant('reset' as const), amount: fc.nat(30) }) },
);

describe('LogSizes against its model', () => {
  test('matches a list of sizes after any sequence of operations', async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 1, max: 9 }), fc.array(operation, { maxLength: 40 }), (capacity, operations) => {
        const log = new LogSizes(0, { capacity });
        const plain = new PlainSizes(capacity);
        for (const { type, amount } of operations) {
          if (type === 'append') {
            log.append(amount);
            plain.append(amount);
          } else if (type === 'truncate') {
            const index = Math.max(1, plain.last + 1 - amount);
            log.truncateFrom(index);
            plain.truncateFrom(index);
          } else {
            log.resetTo(amount);
            plain.resetTo(amount);
          }
        }
        assert.equal(log.firstKnownIndex, plain.firstKnownIndex);
        const { last } = plain;
        for (let from = Math.max(0, last - capacity - 1); from <= last + 1; from += 1) {
          for (let to = from; to <= last + 2; to += 1) {
            assert.equal(log.bytesBetween(from, to), plain.bytesBetween(from, to));
            for (const maxBytes of [0, 5, 20, 1000]) {
              assert.equal(log.endWithin(from, to, 4, maxBytes), plain.endWithin([from, to], 4, maxBytes));
            }
          }
        }
      }),
    );
  });

  test('stays correct while it grows', async () => {
    await fc.assert(
      fc.property(fc.array(fc.nat(9), { minLength: 600, maxLength: 1200 }), (sizes) => {
        const log = sizesOf(3, sizes, 1000);
        const first = Math.max(4, 3 + sizes.length - 1000 + 1);
        assert.equal(log.firstKnownIndex, first);
        let bytes = 0;
        for (let index = 3 + sizes.length; index >= first; index -= 1) {
          bytes += sizes[index - 4] ?? 0;
          assert.equal(log.bytesBetween(index, 4 + sizes.length), bytes);
        }
      }),
      { numRuns: 20 },
    );
  });
});
