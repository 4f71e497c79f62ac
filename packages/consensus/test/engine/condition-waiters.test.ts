import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ConditionWaiters } from '../../src/engine/condition-waiters.ts';
import { fakeEnvironment } from '../support/fake-environment.ts';
import { FakeTime } from '../support/fake-time.ts';

function makeKit() {
  const time = new FakeTime();
  const kit = { failures: [] as unknown[] };
  return {
    time,
    kit,
    waiters: new ConditionWaiters(fakeEnvironment(time, { fail: (error) => kit.failures.push(error) })),
  };
}

test('computes a shared value once per pass, and every time between passes', () => {
  const { waiters } = makeKit();
  let count = 0;
  const compute = (): number => {
    count += 1;
    return count;
  };
  const seen: number[] = [];
  const stops = [1, 2].map(() => waiters.add(() => seen.push(waiters.oncePerPass(compute))));
  waiters.onChange();
  waiters.onChange();
  assert.deepEqual(seen, [1, 1, 2, 2]);
  for (const stop of stops) {
    stop();
  }
  waiters.onChange();
  assert.deepEqual([waiters.oncePerPass(compute), waiters.oncePerPass(compute)], [3, 4]);
});

test('limits the number of waits, except those whose condition already holds', async () => {
  const { waiters } = makeKit();
  Array.from({ length: 65_536 }, () => waiters.add(() => undefined));
  await assert.rejects(
    waiters.until(() => false, 1000),
    { code: 'BUSY', limit: 'waits' },
  );
  assert.equal(await waiters.until(() => true, 1000), true);
});

test('bounds the time spent on many slow predicates without missing the last change', async () => {
  const { time, waiters } = makeKit();
  const looks: number[] = [];
  let change = 0;
  const seen: number[] = [];
  waiters.add(() => {
    looks.push(time.nowMs());
    seen.push(change);
    time.spend(5);
  });
  for (change = 1; change <= 10; change += 1) {
    waiters.onChange();
  }
  assert.deepEqual(looks, [0, 5]);
  change = 11;
  await time.advance(1000);
  assert.deepEqual(
    [looks, seen],
    [
      [0, 5, 260],
      [1, 2, 11],
    ],
  );
});

test('notifies all waiters immediately when the node stops', () => {
  const { time, waiters } = makeKit();
  let looks = 0;
  waiters.add(() => {
    looks += 1;
    time.spend(5);
  });
  waiters.onChange();
  waiters.onChange();
  waiters.onChange();
  waiters.stop();
  assert.deepEqual([looks, time.timerCount], [3, 0]);
});

test('stops the node when a listener throws in a deferred pass', async () => {
  const { time, kit, waiters } = makeKit();
  waiters.add(() => time.spend(1));
  waiters.onChange();
  waiters.onChange();
  waiters.add(() => {
    throw new Error('broken');
  });
  waiters.onChange();
  await time.advance(100);
  assert.equal(kit.failures.length, 1);
});

test('does not delay the second pass after the first was hit by a stall', () => {
  const { time, waiters } = makeKit();
  const looks: number[] = [];
  waiters.add(() => {
    looks.push(time.nowMs());
    time.spend(200);
  });
  waiters.onChange();
  waiters.onChange();
  assert.deepEqual(looks, [0, 200]);
});

test('does not delay the next pass after a single pass was hit by a stall', async () => {
  const { time, waiters } = makeKit();
  const costsMs = [1, 200, 1];
  const looks: number[] = [];
  waiters.add(() => {
    looks.push(time.nowMs());
    time.spend(costsMs.shift() ?? 0);
  });
  waiters.onChange();
  await time.advance(99);
  waiters.onChange();
  waiters.onChange();
  await time.advance(20_000);
  assert.deepEqual(looks, [0, 100, 350]);
});
