import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { compareAtFixedRate, runSchedule, type Schedule } from '../support/fixed-rate.ts';

describe('the load at a fixed rate', () => {
  test('times a late call from when it was due', async () => {
    const [call] = await runSchedule(async () => undefined, [Date.now() - 60_000]);
    assert.ok(call !== undefined && call.latencyMs > 59_000);
  });

  test('starts a call while an earlier one is in flight, and none before it is due', async () => {
    const { promise, resolve } = Promise.withResolvers<void>();
    let started = 0;
    const calls = await runSchedule(async () => (++started === 1 ? promise : resolve()), [Date.now(), Date.now() + 5]);
    assert.deepEqual(
      calls.map(({ startDelayMs }) => startDelayMs >= 0),
      [true, true],
    );
  });

  test('rejects if a call fails', async () => {
    await assert.rejects(
      runSchedule(() => Promise.reject(new Error('no leader')), [Date.now()]),
      /no leader/,
    );
  });

  test('spaces the calls by the given pace', async () => {
    const offsetsMs: number[] = [];
    const caller = async (schedule: Schedule) => {
      offsetsMs.push(...schedule.map((ms) => ms - Math.min(...schedule)));
      return schedule.map(() => ({ startDelayMs: 0, latencyMs: 1 }));
    };
    const systems = [{ name: 'ours', callers: [caller] }];
    await compareAtFixedRate({ repeats: 2, isQuick: false }, 'write', systems, { perSecond: 1, calls: 6 });
    assert.deepEqual(offsetsMs, [0, 1000, 2000, 0, 1000, 2000]);
  });

  test('divides 1,000 calls at 50 per second among the callers, and takes the percentiles of all', async () => {
    const schedules: Schedule[] = [];
    const callers = [1, 2, 30].map((latencyMs) => async (schedule: Schedule) => {
      schedules.push(schedule);
      return schedule.map(() => ({ startDelayMs: 0, latencyMs }));
    });
    const [figure] = await compareAtFixedRate({ repeats: 5, isQuick: false }, 'write', [{ name: 'ours', callers }]);
    const [firstMs = 0] = schedules.flat();
    const offsetsMs = schedules.slice(0, 3).flatMap((schedule) => schedule.slice(0, 2).map((ms) => ms - firstMs));
    assert.deepEqual(offsetsMs, [0, 60, 20, 80, 40, 100]);
    assert.equal(schedules.flat().length, 1000);
    assert.deepEqual([figure?.p50Ms, figure?.p99Ms], [[2], [30]]);
  });
});
