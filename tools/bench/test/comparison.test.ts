import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { compareRounds, comparisonRow, perSecond } from '../support/comparison.ts';

describe('the comparison of two commits', () => {
  const of = (perSecond: number, name = 'propose') => new Map([[name, perSecond]]);

  test('divides each result by the mean of the two surrounding baseline runs', () => {
    const [figure] = compareRounds([
      { before: of(100), after: of(120), again: of(140) },
      { before: of(200), after: of(300), again: of(200) },
    ]);
    assert.deepEqual(figure, {
      name: 'propose',
      beforePerSecond: 170,
      afterPerSecond: 210,
      ratios: [1, 1.5],
      spread: [1.4, 1],
    });
    assert.match(comparisonRow(figure), /^propose +170 +210 +1\.250 +\(1\.00 - 1\.50\) +1\.00 - 1\.40$/);
  });

  test('converts durations to rates, and ignores sizes', () => {
    assert.deepEqual([perSecond(500, 'ops/s'), perSecond(500, 'ms'), perSecond(250, 'ms')], [500, 2, 4]);
    assert.equal(perSecond(500, 'MiB'), null);
  });

  test('omits a figure that only one commit reports', () => {
    assert.deepEqual(compareRounds([{ before: of(1), after: of(1, 'other'), again: of(1) }]), []);
  });
});
