import assert from 'node:assert/strict';
import { pbkdf2 } from 'node:crypto';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { until } from '../../../../../test/support/until.ts';
import { systemTimers } from '../../../src/base/system/system-ports.ts';

test('the system timers report a thread pool that is full of hashing, and its end', async () => {
  const stop = new AbortController();
  const keepHashing = async (): Promise<void> => {
    while (!stop.signal.aborted) {
      await promisify(pbkdf2)('password', 'salt', 100_000, 32, 'sha256');
    }
  };
  const hashing = Array.from({ length: 40 }, keepHashing);
  await assert.doesNotReject(until(() => systemTimers.isThreadPoolBlocked?.() === true).finally(() => stop.abort()));
  await Promise.all(hashing);
  await assert.doesNotReject(until(() => systemTimers.isThreadPoolBlocked?.() === false));
});
