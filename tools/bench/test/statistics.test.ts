import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import { percentile } from '../../shared/percentile.ts';
import { summarize } from '../support/figure.ts';
import { Latencies } from '../support/load.ts';

const values = fc.array(fc.double({ noNaN: true, noDefaultInfinity: true, min: -1e9, max: 1e9 }), { minLength: 1 });

describe('summary statistics', () => {
  test('returns the median, minimum and maximum of unsorted values', () => {
    assert.deepEqual(summarize([9, 1, 5]), { median: 5, min: 1, max: 9 });
  });

  test('averages the two middle values for an even count', () => {
    assert.equal(summarize([4, 1, 3, 10]).median, 3.5);
  });

  test('interpolates a percentile between adjacent values', () => {
    assert.equal(percentile(Float64Array.of(0, 10, 20, 30, 40), 0.99), 39.6);
  });

  test('returns a median within the range, with half of the values on each side', async () => {
    await fc.assert(
      fc.property(values, (samples) => {
        const { median, min, max } = summarize(samples);
        assert.ok(min <= median && median <= max);
        assert.ok(samples.filter((value) => value <= median).length * 2 >= samples.length);
        assert.ok(samples.filter((value) => value >= median).length * 2 >= samples.length);
      }),
    );
  });

  test('throws for an empty list', () => {
    assert.throws(() => summarize([]), RangeError);
  });
});

describe('Latencies', () => {
  test('includes samples beyond the initial capacity in its percentiles', () => {
    const latencies = new Latencies();
    const count = 300_001;
    for (let duration = count - 1; duration >= 0; duration -= 1) {
      latencies.record(duration);
    }
    assert.equal(latencies.count, count);
    assert.deepEqual(latencies.percentiles(), { p50Ms: 150_000, p99Ms: 297_000, p999Ms: 299_700 });
  });
});
