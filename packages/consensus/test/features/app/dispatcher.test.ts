import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Dispatcher } from '../../../src/features/app/dispatcher.ts';

test('polls again after a pause, even if a scheduled poll has already seen its end', (t) => {
  const immediates: (() => void)[] = [];
  const readTables = t.mock.fn(() => Number.POSITIVE_INFINITY);
  const env = {
    config: { proposeTimeoutMs: 1000 },
    clock: { nowMs: () => 0, wallMs: () => 0 },
    timers: { scheduleImmediate: (run: () => void) => immediates.push(run) },
  };
  const group = { core: { clockSkewMs: () => 0 } };
  const runtime = { env, group, leaderWork: { phase: 'leading' }, appliedLogId: { index: 1 }, fail: assert.ifError };
  const dispatcher = new Dispatcher(Object({ runtime, store: { readTables }, registry: { effects: new Map() } }));
  dispatcher.update('leading');
  dispatcher.update('pausing');
  immediates.shift()?.();
  readTables.mock.resetCalls();

  // An effect is emitted before the dispatcher is told that the pause has ended.
  dispatcher.wake();
  dispatcher.update('leading');
  immediates.shift()?.();
  assert.ok(readTables.mock.callCount() > 0);
});
