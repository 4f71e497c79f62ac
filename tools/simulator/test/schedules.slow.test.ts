/** Tests that the faults of every workload are in its schedule, so that its failures can be shrunk. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimProcess } from '../../../packages/testing/src/simulated/time/sim-process.ts';
import { Holders } from '../coordination/holders.ts';
import { runSeed } from '../run/run-seed.ts';
import { shrink } from '../run/shrink.ts';
import { type SimOptions, WORKLOADS } from '../run/sim-options.ts';
import { parseSchedule } from '../schedule/check-schedule.ts';

async function traceOf(options: SimOptions) {
  const lines: string[] = [];
  const { outcome, message, schedule, atMs } = await runSeed({ ...options, trace: (line) => lines.push(line) });
  assert.equal(outcome, 'ok', `seed ${options.seed}: ${message}`);
  return { schedule, trace: `${lines.join('\n')} ${atMs}` };
}

for (const workload of WORKLOADS) {
  test(`the schedule of ${workload} repeats its run, and an empty one injects nothing`, async () => {
    const options = { workload, seed: 1, durationMs: 1000 };
    let drawn = await traceOf(options);
    while (drawn.schedule.length === 0) {
      options.seed += 1;
      assert.ok(options.seed <= 20, 'no seed has a schedule');
      drawn = await traceOf(options);
    }
    const repeated = await traceOf({ ...options, schedule: parseSchedule(JSON.parse(JSON.stringify(drawn.schedule))) });
    assert.ok(repeated.trace === drawn.trace, 'the schedule gives another run');
    const calm = await traceOf({ ...options, schedule: [] });
    assert.deepEqual([calm.schedule, calm.trace === drawn.trace], [[], false]);
  });
}

test('a failure that needs a crash and then a stall shrinks to these two', async (t) => {
  const crashes = t.mock.method(Holders.prototype, 'beforeCrash').mock;
  t.mock.method(SimProcess.prototype, 'stall', () => assert.equal(crashes.callCount(), 0, 'planted'));
  const options = { workload: 'coordination', seed: 1 } as const;
  const failed = await runSeed(options);
  assert.match(failed.message ?? '', /planted/);
  assert.ok(failed.schedule.length > 2);
  const onRun = (): void => crashes.resetCalls();
  onRun();
  const { result } = await shrink({ options, failed, onRun });
  assert.match(result.message ?? '', /planted/);
  assert.deepEqual(
    result.schedule.map(({ action }) => Object(action).fault.name),
    ['crash', 'stall'],
  );
});

test('a workload rejects the schedule of another kind of workload', async () => {
  const timed = { id: 1, atMs: 0, action: { type: 'elect', target: 1 } } as const;
  const scripted = { id: 1, atMs: 0, action: { type: 'scripted', point: 'fault', visit: 1, fault: true } } as const;
  await assert.rejects(runSeed({ workload: 'app', seed: 1, schedule: [timed] }), /app cannot run .* 'elect'/);
  await assert.rejects(runSeed({ seed: 1, schedule: [scripted] }), /kv cannot run .* 'scripted'/);
});
