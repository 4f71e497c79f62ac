import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { APART_MS, CALLER_MS, Onlooker } from '../../src/thread/onlooker.ts';

/** Returns what lets time pass. */
function stopTime(t: TestContext): (milliseconds: number) => void {
  t.mock.timers.enable({ apis: ['setTimeout', 'Date'] });
  t.mock.method(performance, 'now', Date.now);
  return (milliseconds) => t.mock.timers.tick(milliseconds);
}

const isOver = (rest: Promise<void>): Promise<boolean> => Promise.race([rest.then(() => true), nextTurn(false)]);

describe('a node without callers', () => {
  test('rests after a batch for what that has left of the time, and not after a long one', async (t) => {
    const pass = stopTime(t);
    const onlooker = new Onlooker();
    const rest = onlooker.rest(1);
    pass(APART_MS - 2);
    assert.equal(await isOver(rest), false);
    pass(1);
    assert.equal(await isOver(rest), true);
    assert.equal(await isOver(onlooker.rest(APART_MS)), true);
  });

  test('ends its rest when somebody calls, and takes none until a while after the call has ended', async (t) => {
    const pass = stopTime(t);
    const onlooker = new Onlooker();
    const rest = onlooker.rest(0);
    const { promise, reject } = Promise.withResolvers<void>();
    const call = onlooker.during(() => promise);
    assert.equal(await isOver(rest), true);
    pass(2 * CALLER_MS);
    assert.equal(await isOver(onlooker.rest(0)), true);
    reject(new Error('refused'));
    await assert.rejects(call, { message: 'refused' });
    pass(CALLER_MS - 1);
    assert.equal(await isOver(onlooker.rest(0)), true);
    pass(1);
    assert.equal(await isOver(onlooker.rest(0)), false);
  });
});
