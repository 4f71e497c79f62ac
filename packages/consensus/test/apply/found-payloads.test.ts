import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FoundPayloads } from '../../src/apply/found-payloads.ts';

const payload = (bytes = 1): Uint8Array => new Uint8Array(bytes);

test('a value is found once, and those that did not get into the log are passed over', () => {
  const found = new FoundPayloads<string>();
  const [refused, applied, later] = [payload(), payload(), payload()];
  found.add(refused, 'refused');
  found.add(applied, 'applied');
  found.add(later, 'later');
  assert.equal(found.take(applied)?.value, 'applied');
  assert.equal(found.take(later)?.value, 'later');
  assert.equal(found.take(later), undefined);
});

test('an entry of another leader has no value, nor have those that were to come before it', () => {
  const found = new FoundPayloads<string>();
  const own = payload();
  found.add(own, 'own');
  assert.equal(found.take(payload()), undefined);
  assert.equal(found.take(own), undefined);
});

test('what is refused again and again while nothing is applied is not kept for ever', () => {
  const filled = (): {
    readonly found: FoundPayloads<string>;
    readonly first: Uint8Array;
    readonly last: Uint8Array;
  } => {
    const found = new FoundPayloads<string>();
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

/** Applies each of 100 payloads when so many more were checked. Returns those that had to be read again. */
function missedOf(ahead: (count: number) => number): number[] {
  const found = new FoundPayloads<number>();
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

test('a load without a pause is read once, however long it lasts', () => {
  assert.deepEqual(
    missedOf(() => 3),
    [],
  );
});

test('after too many have waited, only those that were forgotten are read again', () => {
  assert.deepEqual(
    missedOf((count) => (count < 10 ? 10 : 3)),
    [0, 1, 2, 3, 4, 5, 6, 7],
  );
});
