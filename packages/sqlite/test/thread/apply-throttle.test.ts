import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { setImmediate as nextTick } from 'node:timers/promises';
import { APPLY_INTERVAL_MS, ApplyThrottle, IDLE_AFTER_MS } from '../../src/thread/apply-throttle.ts';

/** Returns what lets time pass. */
function stopTime(t: TestContext): (milliseconds: number) => void {
  t.mock.timers.enable({ apis: ['setTimeout', 'Date'] });
  t.mock.method(performance, 'now', Date.now);
  return (milliseconds) => t.mock.timers.tick(milliseconds);
}

const isSettled = (delay: Promise<void>): Promise<boolean> => Promise.race([delay.then(() => true), nextTick(false)]);

describe('a node without callers', () => {
  test('rests after a batch for what that has left of the time, and not after a long one', async (t) => {
    const pass = stopTime(t);
    const throttle = new ApplyThrottle();
    const delay = throttle.delay(1);
    pass(APPLY_INTERVAL_MS - 2);
    assert.equal(await isSettled(delay), false);
    pass(1);
    assert.equal(await isSettled(delay), true);
    assert.equal(await isSettled(throttle.delay(APPLY_INTERVAL_MS)), true);
  });

  test('ends its rest when somebody calls, and takes none until a while after the call has ended', async (t) => {
    const pass = stopTime(t);
    const throttle = new ApplyThrottle();
    const delay = throttle.delay(0);
    const { promise, reject } = Promise.withResolvers<void>();
    const call = throttle.during(() => promise);
    assert.equal(await isSettled(delay), true);
    pass(2 * IDLE_AFTER_MS);
    assert.equal(await isSettled(throttle.delay(0)), true);
    reject(new Error('rejected'));
    await assert.rejects(call, { message: 'rejected' });
    pass(IDLE_AFTER_MS - 1);
    assert.equal(await isSettled(throttle.delay(0)), true);
    pass(1);
    assert.equal(await isSettled(throttle.delay(0)), false);
  });
});
