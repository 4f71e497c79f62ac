import assert from 'node:assert/strict';
import { test } from 'node:test';
import { queryObjects } from 'node:v8';
import type { TimerHandle, Timers } from 'zlayer-consensus/ports';
import { backgroundTimers, systemClock, systemTimers } from '../../../consensus/src/base/system/system-ports.ts';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import { TimerWheel } from '../../src/replicas/timer-wheel.ts';

class Captured {}

function setTimer(timers: Pick<Timers, 'setTimer'>): TimerHandle {
  const captured = new Captured();
  return timers.setTimer(600_000, () => captured);
}

test('no kind of timer keeps its callback once it is cancelled, although its handle is kept', () => {
  const handles = [systemTimers, backgroundTimers, new FakeTime(), new TimerWheel(systemClock, systemTimers)].map(
    setTimer,
  );
  for (const handle of handles) {
    handle.cancel();
  }
  assert.deepEqual([queryObjects(Captured), handles.length], [0, 4]);
});
