import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { NO_MEMBERSHIP } from 'zlayer-consensus/ports';
import { systemTimers } from '../../src/base/system/system-ports.ts';

test('lets the event loop run while a snapshot with many timers is restored', async () => {
  const { command, define } = appBuilder(() => ({}));
  const ring = command({ run: () => undefined });
  const fill = command({
    run(_state, _input, { schedule }) {
      for (let number = 0; number < 3000; number += 1) {
        schedule(String(number), ring, undefined, { atMs: 1 });
      }
    },
  });
  // Every reading of the clock takes 10 ms, which ends a time slice.
  let [nowMs, turnStartMs, longestTurnMs] = [0, 0, 0];
  const endTurn = (): void => {
    longestTurnMs = Math.max(longestTurnMs, nowMs - turnStartMs);
    turnStartMs = nowMs;
  };
  const scheduleImmediate = (callback: () => void): void =>
    systemTimers.scheduleImmediate(() => {
      endTurn();
      callback();
    });
  const host = {
    clock: { nowMs: () => (nowMs += 10), wallMs: () => 0 },
    timers: { ...systemTimers, scheduleImmediate },
  };
  const { stateMachine } = define({ commands: { fill, ring } }).instantiate(host);
  await stateMachine.open({ nodeId: 1, clusterId: null, instanceId: 'test', clusterName: 'test' });
  const lastLogId = { term: 1, index: 1 };
  const applied = { lastApplied: lastLogId, lastTimeMs: 0, membership: NO_MEMBERSHIP };
  const queue = [{ request: { command: 'fill' }, context: { logId: lastLogId, timeMs: 0, version: 1, nonce: 0 } }];
  await stateMachine.apply({
    next: () => queue.pop() ?? null,
    respond: (response) => assert.equal(response, undefined),
    applied,
    clusterVersion: 7,
    changedRecords: () => [],
    reportDifference: assert.fail,
  });

  const snapshot = await stateMachine.snapshot(applied);
  const meta = { id: 'a', lastLogId, lastTimeMs: 0, membership: NO_MEMBERSHIP };
  await stateMachine.restore(meta, snapshot.codecId, snapshot.chunks());
  endTurn();
  assert.ok(longestTurnMs < 100, `one turn took ${longestTurnMs} ms`);
});
