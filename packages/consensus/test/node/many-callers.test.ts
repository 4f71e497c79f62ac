/** Many concurrent callers leak no listeners on a signal or on the node. */
import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { test } from 'node:test';
import { startCluster } from '../support/cluster.ts';

test('shares one abort listener among writes, reads and waits, on leader and follower', async (t) => {
  const cluster = await startCluster(t, { ids: [1, 2] });
  const { signal } = new AbortController();
  const calls = [cluster.node(1), cluster.node(2)].flatMap((node) =>
    Array.from({ length: 20 }, (_, value) => [
      node.propose({ key: 'a', value }, { signal }),
      node.propose({ key: 'b', value }, { signal, waitForLocalApply: false }),
      node.read(() => null, { signal }),
      node.wait(undefined, { signal }).metrics(({ lastApplied }) => lastApplied.index > 80, 'the writes'),
    ]),
  );
  assert.equal(getEventListeners(signal, 'abort').length, 1);
  await Promise.all(calls.flat());
  assert.equal(getEventListeners(signal, 'abort').length, 0);
});

test('leaves no listener for a watch that is read once and abandoned', async (t) => {
  const cluster = await startCluster(t, { ids: [1] });
  const { raft } = cluster.node(1);
  const add = t.mock.method(raft.runtime.waiters, 'add');
  await raft.watch().next();
  assert.equal(add.mock.callCount(), 0);
});
