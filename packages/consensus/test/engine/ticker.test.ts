import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Ticker } from '../../src/engine/step-scheduler.ts';
import { fakeEnvironment } from '../support/fake-environment.ts';
import { FakeTime } from '../support/fake-time.ts';

function makeTicker(): { readonly time: FakeTime; readonly ticker: Ticker; readonly due: number[] } {
  const time = new FakeTime();
  const due: number[] = [];
  return { time, ticker: new Ticker(fakeEnvironment(time), time, () => due.push(time.nowMs())), due };
}

test('fires once when the deadline is due', async () => {
  const { time, ticker, due } = makeTicker();
  ticker.arm(100);
  await time.advance(99);
  assert.deepEqual(due, []);
  await time.advance(200);
  assert.deepEqual(due, [100]);
});

test('moves the timer for an earlier deadline but not for a later one', async () => {
  const { time, ticker, due } = makeTicker();
  ticker.arm(100);
  ticker.arm(200);
  ticker.arm(50);
  assert.equal(time.timerCount, 1);
  await time.advance(300);
  assert.deepEqual(due, [50]);
});

test('reads pending I/O before it fires after a stall', async () => {
  const { time, ticker } = makeTicker();
  const order: string[] = [];
  const stalled = new Ticker(fakeEnvironment(time), time, () => order.push('deadline'));
  stalled.arm(100);
  time.spend(5000);
  time.io(() => order.push('heartbeat'));
  await time.runTurns();
  assert.deepEqual(order, ['heartbeat', 'deadline']);
  ticker.stop();
});

test('sets no timer without a deadline', () => {
  const { time, ticker } = makeTicker();
  ticker.arm(Number.POSITIVE_INFINITY);
  assert.equal(time.timerCount, 0);
});

test('does not fire after stop, even if the timer had already expired', async () => {
  const { time, ticker, due } = makeTicker();
  ticker.arm(100);
  time.spend(100);
  time.io(() => ticker.stop());
  await time.runTurns();
  ticker.arm(150);
  await time.advance(1000);
  assert.deepEqual([due, time.timerCount], [[], 0]);
});
