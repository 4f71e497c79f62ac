import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DecodedPayloads } from '../../src/apply/decoded-payloads.ts';

const payload = (bytes = 1): Uint8Array => new Uint8Array(bytes);

test('returns each value once, and skips payloads that were never appended', () => {
  const found = new DecodedPayloads<string>();
  const [refused, applied, later] = [payload(), payload(), payload()];
  found.add(refused, 'refused');
  found.add(applied, 'applied');
  found.add(later, 'later');
  assert.equal(found.take(applied)?.value, 'applied');
  assert.equal(found.take(later)?.value, 'later');
  assert.equal(found.take(later), undefined);
});

test('empties the cache when an entry from another leader is applied', () => {
  const found = new DecodedPayloads<string>();
  const own = payload();
  found.add(own, 'own');
  assert.equal(found.take(payload()), undefined);
  assert.equal(found.take(own), undefined);
});

test('stays bounded when payloads are checked repeatedly but never applied', () => {
  const filled = (): {
    readonly found: DecodedPayloads<string>;
    readonly first: Uint8Array;
    readonly last: Uint8Array;
  } => {
    const found = new DecodedPayloads<string>();
    const [first, last] = [payload(), payload()];
    found.add(first, 'first');
    for (let count = 0; count < 20; count += 1) {
      found.add(payload(1024 * 1024), 'refused');
    }
    found.add(last, 'last');
    return { found, first, last };
  };
  const one = filled();
  assert.equal(one.found.take(one.first), undefined);
  const other = filled();
  assert.equal(other.found.take(other.last)?.value, 'last');
});

/**
 * Applies each of 100 payloads after a given number of later ones were checked. Returns those that missed the cache.
 */
function missedOf(ahead: (count: number) => number): number[] {
  const found = new DecodedPayloads<number>();
  const waiting: Uint8Array[] = [];
  const missed: number[] = [];
  for (let count = 0; count < 100; count += 1) {
    const next = payload(1024 * 1024);
    waiting.push(next);
    found.add(next, count);
    while (waiting.length > ahead(count)) {
      const number = count + 1 - waiting.length;
      missed.push(...(found.take(waiting.shift() ?? next)?.value === number ? [] : [number]));
    }
  }
  return missed;
}

test('never misses under a continuous load', () => {
  assert.deepEqual(
    missedOf(() => 3),
    [],
  );
});

test('misses only the evicted payloads after an overflow', () => {
  assert.deepEqual(
    missedOf((count) => (count < 10 ? 10 : 3)),
    [0, 1, 2, 3, 4, 5, 6, 7],
  );
});
