import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { ThroughputEstimator } from '../../../packages/consensus/src/engine/calls/load-estimators.ts';
import { runSeed } from '../run/run-seed.ts';
import type { SimOptions, SimResult } from '../run/sim-options.ts';

/** Writes offered per second: five times what the CPUs can apply. */
function overloaded(msPerApply: number, settings: SimOptions['settings'] = {}): Promise<SimResult> {
  const action = { type: 'overload', msPerMessage: 0.1, msPerApply, times: 5, forMs: 1500 } as const;
  return runSeed({ seed: 2, nodes: 3, durationMs: 3000, schedule: [{ id: 1, atMs: 1000, action }], settings });
}

test('rejects only the excess writes under overload, with BUSY', async () => {
  const { outcome, message, history } = await overloaded(6);
  assert.deepEqual([outcome, message], ['ok', null]);
  const crowd = history.filter(({ client }) => client === 99);
  const done = crowd.filter((call) => call.outcome === 'ok');
  assert.ok(done.length > 100, `${done.length} succeeded`);
  assert.deepEqual(new Set(crowd.map(({ error }) => error)), new Set([null, 'BUSY']));
});

test('fails a run in which load alone deposes the leader', async () => {
  const { outcome, property, message } = await overloaded(1000, {
    config: { electionTimeoutMinMs: 150, electionTimeoutMaxMs: 300, heartbeatIntervalMs: 30 },
  });
  assert.deepEqual([outcome, property], ['liveness', 'overload costs only the excess']);
  assert.match(message ?? '', /the leader of term \d+ was lost|none succeeded/);
});

test('keeps the leader of an overloaded cluster whose apply is asynchronous', async () => {
  // With slow syncs, many entries wait for each call of `apply`. The node must see their cost to keep the calls short.
  const action = { type: 'overload', msPerMessage: 0, msPerApply: 6, times: 5, forMs: 1200 } as const;
  const { outcome, message } = await runSeed({
    seed: 173,
    nodes: 3,
    durationMs: 3000,
    schedule: [{ id: 1, atMs: 1000, action }],
    settings: { isStateDurable: true, syncMaxMs: 37 },
  });
  assert.deepEqual([outcome, message], ['ok', null]);
});

test('does not count the entries of a snapshot that is being installed as a backlog', async () => {
  // Node 4 joins during an overload, and installs a snapshot of more entries than the limit of the backlog.
  const { outcome, message } = await runSeed({ seed: 2_714_621 });
  assert.deepEqual([outcome, message], ['ok', null]);
});

describe('the backlog of overlapping overloads', () => {
  /** Together they offer 292 writes in twice `maxQueueDelayMs`, and the second alone offers 84. */
  function overlapping(): Promise<SimResult> {
    const action = { type: 'overload', msPerMessage: 0, msPerApply: 24, forMs: 3000 } as const;
    const schedule = [
      { id: 1, atMs: 500, action: { ...action, times: 5 } },
      { id: 2, atMs: 1000, action: { ...action, times: 2 } },
    ];
    return runSeed({ seed: 117, nodes: 3, durationMs: 4000, schedule });
  }

  test('may exceed the limit of the lighter one', async () => {
    const { outcome, message } = await overlapping();
    assert.deepEqual([outcome, message], ['ok', null]);
  });

  test('must not exceed the limit of their combined load', async (t) => {
    t.mock.method(ThroughputEstimator.prototype, 'msFor', () => 0);
    const { outcome, message } = await overlapping();
    assert.equal(outcome, 'liveness');
    assert.match(message ?? '', /entries waited for a state machine; the limit is 292$/);
  });
});
