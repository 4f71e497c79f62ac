import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';
import { z } from 'zod';
import { Random, TEST_SEED } from '../../../../test/support/random.ts';
import { fingerprintOf } from '../../src/app/fingerprint.ts';
import { referenceFingerprintOf } from './reference-fingerprint.ts';

const NAMES = ['a', 'b', '0', '10', '9', '-1', 'map', 'cycle 1', 'ü', ''] as const;

/** Returns a value with shared objects and cycles. `earlier` holds the objects that it may refer to. */
function randomValue(random: Random, earlier: object[], depth: number): unknown {
  const member = (): unknown => randomValue(random, earlier, depth - 1);
  const filled = <Of extends object>(container: Of, add: (container: Of) => unknown): Of => {
    earlier.push(container);
    random.list(depth > 0 ? 4 : 0, () => add(container));
    return container;
  };
  const setNamed = (object: object): boolean => Reflect.set(object, random.pick(NAMES), member());
  return random.pick<() => unknown>([
    () => random.pick<unknown>([null, undefined, true, 0, -0, 1.5, Number.NaN, 7n, ...NAMES, '"\n\ud800']),
    () => 'x'.repeat(random.below(300)),
    () => earlier[random.below(earlier.length)],
    () => earlier.at(-1 - random.below(3)),
    () => filled({}, setNamed),
    () => filled(Object.create(null), setNamed),
    () => filled<unknown[]>([], (array) => array.push(member())),
    () => filled<unknown[]>([], setNamed),
    () => filled(new Map(), (map) => map.set(member(), member())),
    () => filled(new Set(), (set) => set.add(member())),
    () => filled(new URLSearchParams(), (form) => form.append(random.pick(NAMES), random.pick(NAMES))),
    () => random.pick<unknown>([new Date(5), new URL('http://a/b'), Buffer.from('a'), new ArrayBuffer(2)]),
    () => (random.once(30) ? random.pick<unknown>([() => 1, Symbol.iterator, /a/, { [Symbol.iterator]: 1 }]) : 1),
  ])();
}

function assertUnchanged(value: unknown, message?: string): void {
  assert.equal(fingerprintOf(value), referenceFingerprintOf(value), message);
}

function nested(depth: number): unknown {
  return Array.from({ length: depth }).reduce((inner) => [inner], 0);
}

test('random values have the fingerprints that release 0.9.0 has stored', () => {
  const random = new Random(TEST_SEED);
  for (let round = 0; round < 3000; round += 1) {
    const earlier: object[] = [];
    const values = random.list(5, () => randomValue(random, earlier, 3));
    assertUnchanged(random.once(4) ? values[0] : values, `round ${round}`);
  }
});

test('long arrays, long strings and deep values have the fingerprints that release 0.9.0 has stored', () => {
  const numbers = (length: number): unknown[] => Array.from({ length }, (_, index) => index);
  for (const length of [...Array(125).keys(), 999, 1000, 1001, 1100, 65_537]) {
    assertUnchanged(numbers(length), `${length} items`);
  }
  assertUnchanged(Object.assign(numbers(65_537), { name: 1 }));
  assertUnchanged(Object.defineProperty(numbers(100), 'hidden', { value: 1 }));
  assertUnchanged(Object.assign([], { 4000000000: 1 }));
  for (let length = 4090; length < 4100; length += 1) {
    for (const rest of ['😀😀', '\ud83d', '\ude00\ud83d', '"\0']) {
      const text = 'x'.repeat(length) + rest;
      assertUnchanged(text);
      assertUnchanged([text.repeat(3)]);
    }
  }
  assertUnchanged(nested(1000));
});

test('an instance of a class without methods has the fingerprint of its properties', () => {
  class Parameters {
    readonly id = 7;
  }
  assert.equal(fingerprintOf(new Parameters()), fingerprintOf({ id: 7 }));
});

test('an input that is nested without end has no fingerprint', () => {
  const endless = (): object => Object.defineProperty({}, 'next', { get: endless });
  assert.equal(fingerprintOf(endless()), null);
});

test('a keyed input that is too deep or too large fails like one without a key, and is not read to its end', async () => {
  const { command, define } = appBuilder(() => ({}));
  const commands = {
    take: command({ run: (_state, _input: unknown) => 0 }),
    count: command({ input: z.array(z.unknown()).transform(({ length }) => length), run: (_state, length) => length }),
  };
  const cluster = await startTestCluster({ app: define({ commands }), nodes: 1, config: { maxRequestBytes: 4096 } });
  const { take, count } = cluster.node(1).commands;
  const once = { idempotencyKey: 'key' };
  await assert.rejects(cluster.run(take(nested(50_000), once)), { code: 'SERIALIZATION' });
  const large = new Array(5000).fill(1);
  await assert.rejects(cluster.run(take(large, once)), { code: 'PAYLOAD_TOO_LARGE' });
  assert.equal(fingerprintOf([large, large], 5002), referenceFingerprintOf([large, large]));
  assert.equal(fingerprintOf([large, large], 5001), null);
  // A schema may shorten its input, so all of it counts.
  assert.equal((await cluster.run(count(large, once))).value, 5000);
  await assert.rejects(cluster.run(count(large.with(-1, 2), once)), /different input/);
});
