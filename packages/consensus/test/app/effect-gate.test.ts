import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { EffectGate } from '../../src/app/effect-gate.ts';

function newGate() {
  const timeouts: (() => void)[] = [];
  const gate = EffectGate.of({
    setTimer(_delayMs, callback) {
      timeouts.push(callback);
      return { cancel: () => undefined };
    },
    scheduleImmediate: () => undefined,
  });
  return { gate, timeouts };
}

test('an attempt that runs alone closes the gate at once, and waits for all running handlers', async (t) => {
  const { gate } = newGate();
  const run = t.mock.fn(async () => undefined);
  gate.enter();
  gate.enter();
  const alone = gate.runAlone(1000, run);
  gate.leave();
  await setImmediate();
  assert.deepEqual([gate.isClosed, run.mock.callCount()], [true, 0]);
  gate.leave();
  await alone;
  assert.deepEqual([gate.isClosed, run.mock.callCount()], [false, 1]);
});

test('an attempt that cannot be recorded opens the gate at its limit, and not again when it ends', async (t) => {
  const { gate, timeouts } = newGate();
  const [stuck, wake] = [Promise.withResolvers<void>(), t.mock.fn()];
  const first = gate.runAlone(1000, () => stuck.promise);
  gate.onOpen(wake);
  timeouts[0]?.();
  assert.deepEqual([gate.isClosed, wake.mock.callCount()], [false, 1]);
  void gate.runAlone(1000, () => new Promise(() => undefined));
  stuck.resolve();
  await first;
  assert.equal(gate.isClosed, true);
});
