import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { checkRequest } from '../../src/core/check-request.ts';
import type { Operation } from '../../src/core/requests.ts';
import { isWithin, keyText, type Span, spanOf } from '../../src/core/rows.ts';
import { bytes, put } from '../support/bytes.ts';

const ALL = '\0';
const range = (key: string): Operation => ({ type: 'range', key: bytes(key) });
const remove = (key: string, end = ''): Operation => ({ type: 'delete', key: bytes(key), end: bytes(end) });
const transaction = (success: Operation[], failure: Operation[] = []): Operation => ({
  type: 'transaction',
  compare: [],
  success,
  failure,
});
const check = (request: Operation): void => checkRequest(request, { operationsMax: Number.POSITIVE_INFINITY });

/** The algorithm of release 0.5.0, which compares all pairs. Appends the duplicate keys to `found`. */
function comparePairs(operations: readonly Operation[], found: string[]): { puts: string[]; deletes: Span[] } {
  const puts: string[] = [];
  const deletes: Span[] = [];
  for (const operation of operations) {
    const branches = operation.type === 'transaction' ? [operation.success, operation.failure] : [];
    const nested = branches.map((branch) => comparePairs(branch, found));
    const ownPuts = operation.type === 'put' ? [keyText(operation.key)] : nested.flatMap((each) => each.puts);
    const ownDeletes = operation.type === 'delete' ? [spanOf(operation)] : nested.flatMap((each) => each.deletes);
    found.push(...ownPuts.filter((key) => puts.includes(key) || deletes.some((span) => isWithin(key, span))));
    found.push(...puts.filter((key) => ownDeletes.some((span) => isWithin(key, span))));
    puts.push(...ownPuts);
    deletes.push(...ownDeletes);
  }
  return { puts, deletes };
}

function generate(random: SeededRandom, depth: number): Operation[] {
  return Array.from({ length: random.below(6) }, () => {
    if (depth > 0 && random.chance(0.3)) {
      return transaction(generate(random, depth - 1), generate(random, depth - 1));
    }
    const key = random.integer(10, 60);
    const end = random.chance(0.1) ? ALL : `${key + random.below(20)}`;
    return random.chance(0.6)
      ? put(`${key}`, '')
      : random.pick([range(`${key}`), remove(`${key}`), remove(`${key}`, end)]);
  });
}

test('rejects the same transactions as a comparison of all pairs, and names the same key', () => {
  let acceptedCount = 0;
  for (let seed = 0; seed < 2000; seed += 1) {
    const random = new SeededRandom(seed);
    const request = transaction(generate(random, 2), generate(random, 1));
    const found: string[] = [];
    comparePairs([request], found);
    if (found.length === 0) {
      check(request);
      acceptedCount += 1;
    } else {
      const expected = { code: 'DUPLICATE_KEY', message: new RegExp(`"${found[0]}" twice`) };
      assert.throws(() => check(request), expected, `seed ${seed}`);
    }
  }
  assert.ok(acceptedCount > 400 && acceptedCount < 1600, `${acceptedCount} accepted`);
});

test('does not compare each put with each delete', (t) => {
  const operations = Array.from({ length: 512 }, (_, key) => (key % 2 === 0 ? put(`${key}`, '') : remove(`${key}`)));
  // The check searches for conflicts with `some`, so the lengths of the searched arrays measure its work.
  const prototype: Pick<unknown[], 'some'> = Array.prototype;
  const { some } = prototype;
  let steps = 0;
  t.after(() => Object.assign(prototype, { some }));
  prototype.some = function (this: unknown[], predicate) {
    steps += this.length;
    return some.call(this, predicate);
  };
  check(transaction(operations));
  assert.ok(steps > 0 && steps <= operations.length * Math.log2(operations.length), `${steps} steps`);
});
