/** The request buffer is reused only when nobody else can refer to it. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type Cluster, type KvRequest, startCluster } from '../../support/cluster.ts';

describe('the request buffer', () => {
  const requestOf = (key: string): KvRequest => ({ key, value: key.repeat(50) });

  function assertApplied(cluster: Cluster, id: number, keys: string): void {
    assert.deepEqual(
      [...keys].map((key) => cluster.value(id, key)),
      [...keys].map((key) => requestOf(key).value),
    );
  }

  test('does not overwrite requests that wait for a leader over several steps', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    await cluster.stop(1);
    const calls: Promise<unknown>[] = [];
    for (const key of 'abcd') {
      calls.push(cluster.node(2).propose(requestOf(key)));
      await new Promise<void>((resolve) => cluster.ports.timers.setTimer(1, resolve));
    }
    await Promise.all(calls);
    assertApplied(cluster, 2, 'abcd');
  });

  test('keeps the requests around one that fails, and one that a getter proposes', async (t) => {
    const cluster = await startCluster(t, { ids: [1] });
    const node = cluster.node(1);
    const calls: Promise<unknown>[] = [node.propose(requestOf('a'))];
    // Safe: the request is invalid on purpose.
    calls.push(assert.rejects(node.propose({ key: 'x', value: Symbol() as never }), { code: 'SERIALIZATION' }));
    calls.push(node.propose(requestOf('b')));
    const proposing = {
      key: 'c',
      get value() {
        calls.push(node.propose(requestOf('d')));
        return requestOf('c').value;
      },
    };
    calls.push(node.propose(proposing), node.propose(requestOf('e')));
    await Promise.all(calls);
    assertApplied(cluster, 1, 'abcde');
  });

  test('keeps a request that validate proposes during a step', async (t) => {
    const calls: Promise<unknown>[] = [];
    const validate = ({ key }: KvRequest): void => {
      if (key === 'a') {
        calls.push(cluster.node(2).propose(requestOf('b')));
        // This runs after the step, and before the next one.
        calls.push(Promise.resolve().then(() => cluster.node(2).propose(requestOf('c'))));
      }
    };
    // Only node 2 can win the election. It checks the request when it takes it from its queue.
    const cluster = await startCluster(t, { ids: [1, 2, 3], validate });
    cluster.node(3).raft.runtimeConfig().elect(false);
    await cluster.stop(1);
    await cluster.node(2).propose(requestOf('a'));
    await Promise.all(calls);
    assertApplied(cluster, 2, 'abc');
  });
});
