import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { inParallel } from './in-parallel.ts';
import { RpcError } from './rpc.ts';
import type { TestMethods } from './rpc-process.ts';
import { WorkerPool } from './worker-pool.ts';

const program = new URL('./rpc-process.ts', import.meta.url);

const LONG_TIMEOUT_MS = 60_000;

describe('WorkerPool', () => {
  test('starts one worker per concurrent call, and reuses idle workers', async (t) => {
    const pool = new WorkerPool<TestMethods>({ program, timeoutMs: LONG_TIMEOUT_MS });
    t.after(() => pool.close());
    const getPid = (): Promise<number> => pool.call('pid', null);
    const both = await Promise.all([getPid(), getPid()]);
    assert.equal(new Set(both).size, 2);
    assert.ok(both.includes(await getPid()));
  });

  test('rejects with the error code of a handler, or the exit code of a worker', async (t) => {
    const pool = new WorkerPool<TestMethods>({ program, timeoutMs: LONG_TIMEOUT_MS });
    t.after(() => pool.close());
    await assert.rejects(pool.call('fail', { code: 'BUSY' }), (error) => {
      return (
        error instanceof RpcError && error.code === 'BUSY' && /'fail': Error: requested failure/.test(error.message)
      );
    });
    await assert.rejects(pool.call('exit', { code: 7 }), { message: `'exit': the process exited with code 7` });
  });

  test('rejects a call that times out', async (t) => {
    const pool = new WorkerPool<TestMethods>({ program, timeoutMs: 1 });
    t.after(() => pool.close());
    await assert.rejects(pool.call('hang', null), { message: `'hang': no response within 1 ms` });
  });

  test('kills busy workers on close', async () => {
    const pool = new WorkerPool<TestMethods>({ program, timeoutMs: LONG_TIMEOUT_MS });
    const call = pool.call('hang', null);
    pool.close();
    await assert.rejects(call, { message: `'hang': the process exited with SIGKILL` });
  });
});

describe('inParallel', () => {
  test('returns results in input order, and respects the concurrency limit', async () => {
    let inFlight = 0;
    let peak = 0;
    const results = await inParallel([3, 1, 2, 0], 2, async (ticks) => {
      inFlight += 1;
      peak = Math.max(peak, inFlight);
      for (let tick = 0; tick < ticks; tick += 1) {
        await null;
      }
      inFlight -= 1;
      return ticks * 10;
    });
    assert.deepEqual(results, [30, 10, 20, 0]);
    assert.equal(peak, 2);
  });

  test('starts no further items after a failure', async () => {
    const started: number[] = [];
    const { promise, resolve } = Promise.withResolvers<void>();
    const work = inParallel([1, 2, 3, 4], 2, async (item) => {
      started.push(item);
      if (item === 1) {
        throw new Error('first item failed');
      }
      await promise;
    });
    await assert.rejects(work, /first item failed/);
    resolve();
    await new Promise(setImmediate);
    assert.deepEqual(started, [1, 2]);
  });
});
