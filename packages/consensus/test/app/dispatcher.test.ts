import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Dispatcher } from '../../src/app/dispatcher.ts';

test('polls again after a pause, even if a scheduled poll has already seen its end', (t) => {
  const immediates: (() => void)[] = [];
  const readTables = t.mock.fn(() => Number.POSITIVE_INFINITY);
  const env = { timers: { scheduleImmediate: (run: () => void) => immediates.push(run) }, fail: assert.ifError };
  const handle = { env, leaderPhase: 'leading', appliedLogId: { index: 1 }, logTimeMs: () => 0 };
  const replica = {
    handle,
    executor: {},
    store: { readTables },
    registry: { effects: new Map(), allCommands: new Map() },
    checkHandlers: () => undefined,
  };
  const dispatcher = new Dispatcher(Object(replica));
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
