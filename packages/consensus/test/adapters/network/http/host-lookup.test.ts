import assert from 'node:assert/strict';
import dns from 'node:dns';
import { syncBuiltinESMExports } from 'node:module';
import type { LookupFunction } from 'node:net';
import { type TestContext, test } from 'node:test';
import { followHost, lookupWith } from '../../../../src/adapters/network/http/host-lookup.ts';
import { FakeTime } from '../../../support/fake-time.ts';

const REFRESH_INTERVAL_MS = 15_000;

/** Follows the names. Lookups stay in flight until `answer` completes the oldest one; `null` makes it fail. */
function follow(t: TestContext, ...names: readonly string[]) {
  const time = new FakeTime();
  const lookups: Parameters<LookupFunction>[] = [];
  const lookup = t.mock.method(dns, 'lookup', (...args: Parameters<LookupFunction>) => lookups.push(args));
  syncBuiltinESMExports();
  const changed: string[] = [];
  const warnings: string[] = [];
  const logger = { warn: (_fields: object, message: string) => void warnings.push(message) };
  const stops = names.map((name) => followHost(`${name}:1`, () => changed.push(name), { timers: time, logger }));
  const answer = (address: string | null): void =>
    lookups.shift()?.[2](
      address === null ? new Error('no response') : null,
      address === null ? [] : [{ address, family: 4 }],
    );
  t.after(() => {
    while (lookups.length > 0) {
      answer(null);
    }
    lookup.mock.restore();
    syncBuiltinESMExports();
  });
  return { time, changed, warnings, stops, answer, inFlight: () => lookups.map(([name]) => name) };
}

test('refreshes a followed name, so that a connection gets its new address while lookups hang', async (t) => {
  const { time, changed, answer } = follow(t, 'moved.example');
  for (const address of [null, '10.0.0.1', '10.0.0.2', null]) {
    answer(address);
    await time.advance(REFRESH_INTERVAL_MS);
  }
  const found = new Promise((resolve) => lookupWith(time)('moved.example', {}, (_, address) => resolve(address)));
  assert.equal(await time.run(found), '10.0.0.2');
  assert.deepEqual(changed, ['moved.example']);
});

test("runs one lookup at a time in the background, but a connection's lookup at once", async (t) => {
  const { time, answer, inFlight } = follow(t, 'a.example', 'b.example', 'c.example');
  await time.advance(4 * REFRESH_INTERVAL_MS);
  assert.deepEqual(inFlight(), ['a.example']);
  answer(null);
  assert.deepEqual(inFlight(), ['b.example']);
  lookupWith(time)('c.example', {}, () => undefined);
  assert.deepEqual(inFlight(), ['b.example', 'c.example']);
});

test('does not refresh a name that is no longer followed', async (t) => {
  const { time, stops, answer, inFlight } = follow(t, 'left.example');
  answer('10.0.0.1');
  stops[0]?.();
  await time.advance(2 * REFRESH_INTERVAL_MS);
  assert.deepEqual(inFlight(), []);
});

test('keeps refreshing a name that another connection still follows', async (t) => {
  const { time, stops, answer, inFlight } = follow(t, 'shared.example', 'shared.example');
  answer('10.0.0.1');
  stops[0]?.();
  await time.advance(REFRESH_INTERVAL_MS);
  assert.deepEqual(inFlight(), ['shared.example']);
});

test('the timer of a refresh keeps no process alive', (t) => {
  follow(t);
  const before = process.getActiveResourcesInfo();
  const stop = followHost('idle.example:1', () => undefined);
  assert.deepEqual(process.getActiveResourcesInfo(), before);
  stop();
});

test('reports a lookup that hangs once, and resumes the refreshes when it ends', async (t) => {
  const { time, warnings, answer, inFlight } = follow(t, 'hung.example', 'other.example');
  await time.advance(REFRESH_INTERVAL_MS);
  assert.equal(warnings.length, 0);
  await time.advance(3 * REFRESH_INTERVAL_MS);
  assert.equal(warnings.length, 1);
  assert.match(warnings.join(), /the lookup of hung.example has taken more than/);
  answer(null);
  assert.deepEqual(inFlight(), ['other.example']);
});

test('forgets the oldest of too many names, unless it is followed', async (t) => {
  const { time, stops, answer } = follow(t, 'followed.example', 'former.example');
  answer('10.0.0.1');
  answer('10.0.0.2');
  stops[1]?.();
  for (let number = 0; number < 1000; number += 1) {
    lookupWith(time)(`${number}.example`, {}, () => undefined);
    answer('10.0.1.1');
  }
  const found: unknown[] = [];
  for (const name of ['followed.example', 'former.example']) {
    lookupWith(time)(name, {}, (_, address) => found.push(address));
  }
  await time.advance(1000);
  assert.deepEqual(found, ['10.0.0.1']);
});
