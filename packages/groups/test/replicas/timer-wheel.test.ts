import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import { SharedTurn } from '../../src/replicas/shared-turn.ts';
import { TimerWheel } from '../../src/replicas/timer-wheel.ts';

describe('TimerWheel', () => {
  test('fires each timer that is not cancelled once, never early and only slightly late, on one real timer', async () => {
    const timers = fc.array(
      fc.record({ afterMs: fc.nat(40).map((n) => n / 4), delayMs: fc.nat(400), isCancelled: fc.boolean() }),
    );
    const property = fc.property(timers, (planned) => {
      const time = new FakeTime();
      const wheel = new TimerWheel(time, time);
      let pending = 0;
      for (const { afterMs, delayMs, isCancelled } of planned) {
        time.tick(afterMs);
        const dueMs = time.nowMs() + delayMs;
        const timer = wheel.setTimer(delayMs, () => {
          pending -= 1;
          assert.ok(time.nowMs() >= dueMs && time.nowMs() <= dueMs + Math.max(1, Math.min(16, delayMs / 8)));
        });
        if (isCancelled) {
          timer.cancel();
        } else {
          pending += 1;
        }
        assert.equal(time.timerCount, Math.min(1, pending));
      }
      time.tick(1000);
      assert.deepEqual([pending, time.timerCount], [0, 0]);
    });
    await fc.assert(property);
  });

  test('waits again if the real timer fires early', () => {
    const time = new FakeTime();
    const early = { setTimer: (ms: number, run: () => void) => time.setTimer(Math.max(1, ms - 1), run) };
    const wheel = new TimerWheel(time, { ...early, scheduleImmediate: () => undefined });
    const firedMs: number[] = [];
    wheel.setTimer(160, () => firedMs.push(time.nowMs()));
    time.tick(200);
    assert.deepEqual(firedMs, [160]);
  });

  test('a callback can cancel a timer of its slot, and an error does not affect the others', () => {
    const time = new FakeTime();
    const wheel = new TimerWheel(time, time);
    const fired: string[] = [];
    wheel.setTimer(200, () => {
      cancelled.cancel();
      throw new Error('from a callback');
    });
    const cancelled = wheel.setTimer(201, () => fired.push('cancelled'));
    wheel.setTimer(202, () => fired.push('same slot'));
    wheel.setTimer(300, () => fired.push('later'));
    assert.throws(() => time.tick(250), /from a callback/);
    time.tick(200);
    assert.deepEqual(fired, ['same slot', 'later']);
  });
});

describe('SharedTurn', () => {
  test('ends after its time limit, and runs waiting steps before those that were requested again', () => {
    const time = new FakeTime();
    const immediates: (() => void)[] = [];
    const turn = new SharedTurn(time, { scheduleImmediate: (run) => immediates.push(run) });
    let steps = '';
    const step = (name: string): void => {
      steps += name;
      time.spend(4);
      if (name === 'a') {
        turn.scheduleImmediate(() => step('A'));
      }
    };
    for (const name of 'abcd') {
      turn.scheduleImmediate(() => step(name));
    }
    for (const run of immediates) {
      run();
      steps += '|';
    }
    assert.equal(steps, 'abc|dA|');
  });
});

test("TimerWheel passes on the count of the process's uncaught exceptions", () => {
  const time = Object.assign(new FakeTime(), { countUncaughtExceptions: () => 3 });
  assert.equal(new TimerWheel(time, time).countUncaughtExceptions(), 3);
});
