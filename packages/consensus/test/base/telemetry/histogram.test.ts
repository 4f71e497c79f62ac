import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BUCKET_ENDS_MS, Histogram } from '../../../src/base/telemetry/histogram.ts';

test('counts a value in the first bucket whose upper bound it does not exceed', () => {
  for (const [bucket, endMs] of BUCKET_ENDS_MS.entries()) {
    const histogram = new Histogram();
    histogram.add(endMs);
    assert.equal(histogram.counts[bucket], 1, `${endMs}`);
    histogram.add(endMs * 1.001);
    assert.equal(histogram.counts[bucket + 1], 1, `more than ${endMs}`);
  }
  const histogram = new Histogram();
  histogram.add(0);
  histogram.add(1e12);
  assert.deepEqual([histogram.counts[0], histogram.counts.at(-1), histogram.count], [1, 1, 2]);
});

test('sums the exact values rather than the bucket bounds', () => {
  const histogram = new Histogram();
  for (const ms of [1, 1, 1, 100]) {
    histogram.add(ms);
  }
  assert.equal(histogram.sumMs, 103);
});
