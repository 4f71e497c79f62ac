import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { withStorageTimeout } from '../../src/engine/storage-timeout.ts';
import { FakeCluster } from '../support/fake-node.ts';

/** Starts a node whose log write waits while the thread pool is blocked, or until `finishWrite` is called. */
async function startBlocked(t: TestContext) {
  const cluster = await new FakeCluster({ ids: [1], configOf: () => ({ storageTimeoutMs: 2000 }) }).form();
  const { runtime, node } = cluster.leader;
  const pool = { isBlocked: true };
  runtime.env.timers.isThreadPoolBlocked = () => pool.isBlocked;
  const { promise: finished, resolve: finishWrite } = Promise.withResolvers<void>();
  t.after(() => {
    finishWrite();
    return cluster.close();
  });
  const { append } = runtime.logStore;
  t.mock.method(runtime.logStore, 'append', (...args: Parameters<typeof append>) =>
    append(...args).then(() => finished),
  );
  const outcome = node.propose('a', { timeoutMs: 60_000 }).then(
    () => 'applied',
    ({ code }) => code,
  );
  return { cluster, node, env: runtime.env, pool, finishWrite, outcome };
}

test('a node outlasts a blocked thread pool, and names it in its health', async (t) => {
  const { cluster, node, finishWrite, outcome } = await startBlocked(t);
  await cluster.time.advance(19_000);
  assert.match(
    node.health().reasons.find(({ code }) => code === 'DISK_SLOW')?.message ?? '',
    /volume.*UV_THREADPOOL_SIZE/,
  );
  finishWrite();
  assert.equal(await cluster.run(outcome), 'applied');
});

test('a blocked thread pool extends a storage timeout to ten times its length', async (t) => {
  const { cluster, node, env } = await startBlocked(t);
  const message = /timed out after 20000 ms.*volume.*UV_THREADPOOL_SIZE/;
  const failing = assert.rejects(withStorageTimeout(env, 'read the log', new Promise(() => undefined)), message);
  await cluster.time.advance(21_000);
  await failing;
  assert.match(node.metrics().stopped?.message ?? '', message);
});

test('a write that still hangs once the thread pool is free stops the node after one timeout', async (t) => {
  const { cluster, node, pool } = await startBlocked(t);
  await cluster.time.advance(5000);
  pool.isBlocked = false;
  await cluster.time.advance(1500);
  assert.equal(node.signal.aborted, false);
  await cluster.time.advance(1000);
  assert.match(node.metrics().stopped?.message ?? '', /check whether the volume hangs/);
});
