/** Concurrent calls may share a signal and a timer, but each ends by its own limits. */

import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { test } from 'node:test';
import { startVirtualCluster } from './virtual-cluster.ts';

/** A query with this level waits until it is ended. */
const consistency = { atLeast: 1_000_000 };

test('ends each of several concurrent calls at its own deadline, even after one of them has succeeded', async (t) => {
  const { client, time, run } = await startVirtualCluster(t);
  await run(client.query(null));
  const startMs = time.nowMs();
  const succeeding = client.query(null, { timeoutMs: 300 });
  const timeoutsMs = [300, 300, 100, 500];
  const ended = timeoutsMs.map(async (timeoutMs) => {
    await assert.rejects(client.query(null, { consistency, timeoutMs }), { code: 'TIMEOUT' });
    return time.nowMs() - startMs;
  });
  assert.deepEqual(await run(Promise.all([succeeding, ...ended])), [1, ...timeoutsMs]);
});

test('aborts only the calls that have the aborted signal', async (t) => {
  const { client, run } = await startVirtualCluster(t);
  await run(client.query(null));
  const controller = new AbortController();
  const signals = [undefined, controller.signal, controller.signal, undefined];
  const outcomes = signals.map((signal) => client.query(null, { signal }).catch((reason) => reason));
  controller.abort('aborted');
  assert.deepEqual(await run(Promise.all(outcomes)), [1, 'aborted', 'aborted', 1]);
});

test('adds few listeners to a shared signal', async (t) => {
  const { client, time, run } = await startVirtualCluster(t);
  await run(client.query(null));
  const { mock } = t.mock.method(EventTarget.prototype, 'addEventListener');
  const calls = Array.from({ length: 20 }, () => client.query(null, { consistency, timeoutMs: 100 }));
  await time.advance(50);
  const counts = mock.calls.map((call) => getEventListeners(call.this as AbortSignal, 'abort').length);
  await run(Promise.allSettled(calls));
  assert.ok(counts.length > 0 && Math.max(...counts) <= 10, `${counts}`);
});
