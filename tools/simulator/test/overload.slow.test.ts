import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runSeed } from '../run/run-seed.ts';
import type { SimOptions, SimResult } from '../run/sim-options.ts';

/** Writes offered per second: five times what the CPUs can apply. */
function overloaded(msPerApply: number, settings: SimOptions['settings'] = {}): Promise<SimResult> {
  const action = { type: 'overload', msPerMessage: 0.1, msPerApply, times: 5, forMs: 1500 } as const;
  return runSeed({ seed: 4, nodes: 3, durationMs: 3000, schedule: [{ id: 1, atMs: 1000, action }], settings });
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
