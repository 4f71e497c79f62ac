import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../../test/support/fast-check.ts';
import { Inflights } from '../../../src/core/leader/progress.ts';

describe('Inflights', () => {
  test('is full at the limit of unacknowledged appends', () => {
    const inflights = new Inflights(2, 1000);
    inflights.add(3, 10, 1);
    assert.equal(inflights.isFull, false);
    inflights.add(5, 10, 1);
    assert.equal(inflights.isFull, true);
    inflights.freeTo(3);
    assert.equal(inflights.isFull, false);
  });

  test('is full at the byte limit, which the last append may exceed', () => {
    const inflights = new Inflights(10, 100);
    inflights.add(1, 99, 1);
    assert.equal(inflights.isFull, false);
    inflights.add(2, 500, 1);
    assert.equal(inflights.isFull, true);
    assert.equal(inflights.bytes, 599);
  });

  test('frees only completely acknowledged appends', () => {
    const inflights = new Inflights(10, 100);
    inflights.add(5, 10, 1);
    inflights.freeTo(4);
    assert.equal(inflights.count, 1);
    inflights.freeTo(5);
    assert.equal(inflights.count, 0);
  });

  test('returns the oldest append and its round', () => {
    const inflights = new Inflights(10, 100);
    assert.equal(inflights.oldest, null);
    inflights.add(5, 10, 7);
    inflights.add(9, 20, 8);
    assert.deepEqual(inflights.oldest, { lastIndex: 5, bytes: 10, round: 7 });
    inflights.freeTo(6);
    assert.deepEqual(inflights.oldest, { lastIndex: 9, bytes: 20, round: 8 });
    inflights.clear();
    assert.deepEqual([inflights.oldest, inflights.bytes, inflights.count], [null, 0, 0]);
  });

  test('matches a list model after any sequence of operations', async () => {
    const operation = fc.oneof(
      fc.record({ type: fc.constant('add' as const), step: fc.integer({ min: 1, max: 5 }), bytes: fc.nat(100) }),
      fc.record({ type: fc.constant('free' as const), back: fc.nat(10) }),
    );
    await fc.assert(
      fc.property(fc.array(operation, { maxLength: 60 }), (operations) => {
        const inflights = new Inflights(5, 200);
        let model: { lastIndex: number; bytes: number }[] = [];
        let last = 0;
        for (const step of operations) {
          if (step.type === 'add') {
            last += step.step;
            inflights.add(last, step.bytes, 1);
            model.push({ lastIndex: last, bytes: step.bytes });
          } else {
            inflights.freeTo(last - step.back);
            model = model.filter(({ lastIndex }) => lastIndex > last - step.back);
          }
          const bytes = model.reduce((sum, item) => sum + item.bytes, 0);
          assert.deepEqual([inflights.count, inflights.bytes], [model.length, bytes]);
          assert.equal(inflights.isFull, model.length >= 5 || bytes >= 200);
          assert.equal(inflights.oldest?.lastIndex, model[0]?.lastIndex);
        }
      }),
    );
  });
});
