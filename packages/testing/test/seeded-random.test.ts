import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { SeededRandom } from '../src/seeded-random.ts';

function numbers(random: SeededRandom): readonly number[] {
  return Array.from({ length: 4 }, () => random.below(1000));
}

describe('SeededRandom', () => {
  test('produces the same sequence in every release, so that recorded seeds stay valid', () => {
    assert.deepEqual(numbers(new SeededRandom(1)), [324, 107, 516, 106]);
    assert.deepEqual(numbers(new SeededRandom('1')), [324, 107, 516, 106]);
  });

  test('derives a fork from its purpose, not from earlier draws', () => {
    const random = new SeededRandom(1);
    const before = numbers(random.fork('a'));
    assert.deepEqual(numbers(random.fork('a')), before);
    assert.notDeepEqual(numbers(random.fork('b')), before);
    numbers(random);
    assert.deepEqual(numbers(random.fork('a')), before);
  });

  test('includes both bounds in integer(), and preserves all items in shuffle()', () => {
    const random = new SeededRandom(5);
    const drawn = new Set(Array.from({ length: 200 }, () => random.integer(1, 3)));
    assert.deepEqual([...drawn].toSorted(), [1, 2, 3]);
    assert.deepEqual(random.shuffle([1, 2, 3, 4]).toSorted(), [1, 2, 3, 4]);
  });

  test('picks choices in proportion to their weights, and rejects an empty choice', () => {
    const random = new SeededRandom(5);
    const drawn = Array.from({ length: 1000 }, () => random.weighted({ never: 0, seldom: 1, often: 9 }));
    const count = (choice: string): number => drawn.filter((each) => each === choice).length;
    assert.equal(count('never'), 0);
    assert.ok(count('seldom') > 50 && count('seldom') < 200);
    assert.throws(() => random.weighted({ never: 0 }), RangeError);
    assert.throws(() => random.pick([]), RangeError);
  });
});
