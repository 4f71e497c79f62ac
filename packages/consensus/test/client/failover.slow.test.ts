/** A client fails over from a node that cannot serve it. Runs in virtual time. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { describe, test } from 'node:test';
import { NoClusterError, PeerRefusedError, TimeoutError } from '../../src/base/errors.ts';
import { sleep } from '../../src/base/retry.ts';
import { ConnectionPool } from '../../src/client/connection-pool.ts';
import { addressOf, type Cluster } from '../support/cluster.ts';
import { watch } from '../support/fake-node.ts';
import { startVirtualCluster, type VirtualCluster } from './virtual-cluster.ts';

/** Polls like a watch without events, through outages, until `signal` aborts. */
async function repeatLongPoll({ cluster, client, time }: VirtualCluster, signal: AbortSignal): Promise<void> {
  for (const id of cluster.ids) {
    cluster.node(id).onCall((_, call) => sleep(time, call.timeoutMs / 2, call.signal), { needsLeader: true });
  }
  while (!signal.aborted) {
    await client.call(null, { isLongPoll: true, timeoutMs: 20_000, signal }).catch(() => sleep(time, 100));
  }
}

describe('after a call to a silent node times out, the next call uses another node', () => {
  for (const isConnected of [true, false]) {
    test(isConnected ? 'with a connection to that node' : 'without a connection to that node', async (t) => {
      const { cluster, client, run } = await startVirtualCluster(t);
      if (isConnected) {
        assert.equal(await run(client.query('who')), 1);
      }
      cluster.hang(1);
      await run(cluster.leader([2, 3]));
      await assert.rejects(run(client.query('who', { timeoutMs: 1500 })));
      assert.notEqual(await run(client.query('who', { timeoutMs: 1500 })), 1);
    });
  }

  test('also when the call was aborted before it was sent', async (t) => {
    const { cluster, client, time, run } = await startVirtualCluster(t);
    cluster.hang(1);
    await run(cluster.leader([2, 3]));
    const abort = new AbortController();
    time.setTimer(1500, () => abort.abort());
    await assert.rejects(run(client.query('who', { signal: abort.signal })), { name: 'AbortError' });
    assert.notEqual(await run(client.query('who', { timeoutMs: 1500 })), 1);
  });

  test('and the call after that returns to a leader that was only slow', async (t) => {
    const { cluster, client, run } = await startVirtualCluster(t);
    cluster.node(1).onCall(() => new Promise(() => undefined));
    await assert.rejects(run(client.call(null, { timeoutMs: 100 })), { code: 'TIMEOUT' });
    assert.deepEqual([await run(client.query('who')), await run(client.query('who'))], [2, 1]);
  });
});

test('uses another node after a node responded with TIMEOUT', async (t) => {
  const { cluster, client, run } = await startVirtualCluster(t);
  cluster.node(1).onCall(() => Promise.reject(new TimeoutError('waiting', 100)));
  await assert.rejects(run(client.call(null)), { code: 'TIMEOUT' });
  assert.equal(await run(client.query('who')), 2);
});

test('fails with NO_CLUSTER only if every node that it knows belongs to no cluster', async (t) => {
  for (const [hungIds, code] of [
    [[], 'NO_CLUSTER'],
    [[2, 3, 4], 'TIMEOUT'],
  ] as const) {
    const { cluster, client, run } = await startVirtualCluster(t);
    for (const id of cluster.ids) {
      cluster.node(id).onCall(() => Promise.reject(new NoClusterError(id)));
    }
    for (const id of hungIds) {
      cluster.hang(id);
    }
    await assert.rejects(run(client.call(null, { timeoutMs: 500 })), { code });
  }
});

for (const reason of ['node', 'instance', 'cluster'] as const) {
  test(`fails with TIMEOUT if only a non-member has responded, with the reason ${reason}`, async (t) => {
    const { cluster, client, run } = await startVirtualCluster(t);
    cluster.node(1).onCall(() => Promise.reject(new PeerRefusedError(reason, 'node 1 is not a member')));
    for (const id of [2, 3, 4]) {
      cluster.hang(id);
    }
    await assert.rejects(run(client.call(null, { timeoutMs: 500 })), { code: 'TIMEOUT' });
  });
}

describe('a client fails over from a node that is not ready', () => {
  const causes: Record<string, (cluster: Cluster) => unknown> = {
    'was removed': (cluster) => cluster.node(1).removeMember(2),
    drains: (cluster) => cluster.node(2).drain(),
    'was shut down': (cluster) => cluster.node(2).shutdown(),
    'has a diverged state': (cluster) => cluster.node(2).raft.runtime.health.state('STATE_DIVERGED', 'diverged'),
  };
  for (const [what, cause] of Object.entries(causes)) {
    test(`during a waiting call, if the node ${what}`, async (t) => {
      const { cluster, client, time, run } = await startVirtualCluster(t, [2]);
      for (const id of cluster.ids) {
        const answer = (_: unknown, { signal }: { signal: AbortSignal }) =>
          id === 2 ? once(signal, 'abort').then(() => signal.throwIfAborted()) : id;
        cluster.node(id).onCall(answer, { needsLeader: true });
      }
      const asked = client.call(null);
      await time.runTurns();
      await run(Promise.resolve(cause(cluster)));
      assert.notEqual(await run(asked), 2);
    });
  }

  test('even for stale queries, if the node was removed', async (t) => {
    const { cluster, client, time, run } = await startVirtualCluster(t);
    assert.equal(await run(client.query('who', { consistency: 'stale' })), 1);
    await run(cluster.node(1).removeMember(1));
    await time.until(() => cluster.node(1).leaderId() === null);
    assert.notEqual(await run(client.query('who', { consistency: 'stale' })), 1);
  });

  test('even for stale queries, if the node knows of its removal only from a peer', async (t) => {
    const { cluster, client, time, run } = await startVirtualCluster(t, [3]);
    cluster.isolate(3);
    await run(cluster.node(1).removeMember(3));
    await time.advance(30_000);
    cluster.hub.heal();
    const node = cluster.node(3);
    await time.until(() => node.health().reasons.some(({ code }) => code === 'NOT_MEMBER'));
    assert.ok(node.raft.runtime.status.membership.membership.nodes.has(3));
    assert.notEqual(await run(client.query('who', { consistency: 'stale' })), 3);
  });
});

test('freshness reports how long a watch has been retrying, and the error', async (t) => {
  const virtual = await startVirtualCluster(t);
  const { cluster, client, time, run } = virtual;
  assert.equal(client.freshness().staleMs, Number.POSITIVE_INFINITY);
  const polling = new AbortController();
  const next = repeatLongPoll(virtual, polling.signal);
  await time.advance(25_000);
  assert.ok(client.freshness().staleMs <= 10_000);
  assert.equal(client.freshness().error, null);
  for (const id of [2, 3, 4]) {
    cluster.isolate(id);
  }
  await time.advance(30_000);
  // A node without a leader still serves stale queries, so this must not count as fresh.
  await run(client.query('who', { consistency: 'stale' }));
  assert.ok(client.freshness().staleMs > 25_000);
  assert.ok(client.freshness().error instanceof Error);
  polling.abort();
  await run(next);
});

describe('a client fails over from a partitioned node', () => {
  const cutOff = (cluster: Cluster, id: number): void => {
    for (const other of cluster.ids.filter((member) => member !== id)) {
      cluster.cut(id, other);
    }
  };

  for (const options of [{}, { consistency: 'lease' }, { consistency: 'stale', maxAgeMs: 0 }] as const) {
    test(`within one query with ${JSON.stringify(options)}`, async (t) => {
      const { cluster, client, run } = await startVirtualCluster(t);
      assert.equal(await run(client.query('who')), 1);
      cutOff(cluster, 1);
      await run(cluster.leader([2, 3]));
      assert.notEqual(await run(client.query('who', { ...options, timeoutMs: 2000 })), 1);
    });
  }

  test('and completes a write within an election timeout of the next election, whenever that ends', async (t) => {
    for (let delayMs = 0; delayMs <= 600; delayMs += 40) {
      const { cluster, client, time, run } = await startVirtualCluster(t);
      await run(client.propose({ key: 'a', value: 1 }));
      cutOff(cluster, 1);
      cluster.cut(2, 3);
      const writing = client.propose({ key: 'a', value: 2 });
      await time.advance(delayMs);
      cluster.heal();
      cutOff(cluster, 1);
      await run(cluster.leader([2, 3]));
      const electedMs = time.nowMs();
      assert.equal(await run(writing), 1);
      assert.ok(time.nowMs() - electedMs <= 300, `after ${delayMs} ms, the write took ${time.nowMs() - electedMs} ms`);
    }
  });

  test('and does not return to it while the other nodes elect a leader', async (t) => {
    const { cluster, client, time, run } = await startVirtualCluster(t);
    await run(client.propose({ key: 'a', value: 1 }));
    const calls = t.mock.method(cluster.node(1).raft.runtime.forwarder, 'untilIsolated');
    cutOff(cluster, 1);
    cluster.cut(2, 3);
    const writing = client.propose({ key: 'a', value: 2 });
    await time.advance(1000);
    cluster.heal();
    assert.equal(calls.mock.callCount(), 1);
    assert.equal(await run(writing), 1);
  });

  test('only after the call itself has waited for an election timeout', async (t) => {
    const { cluster, time, run } = await startVirtualCluster(t);
    cutOff(cluster, 4);
    await time.advance(1000);
    const startedMs = time.nowMs();
    const call = cluster.node(4).raft.runtime.forwarder.untilIsolated(new Promise(() => undefined));
    await assert.rejects(run(call), { code: 'INDETERMINATE' });
    assert.ok(time.nowMs() - startedMs >= 300, `it failed after ${time.nowMs() - startedMs} ms`);
  });

  test('within a query that the node accepted while it was still the leader', async (t) => {
    const { cluster, client, run } = await startVirtualCluster(t);
    assert.equal(await run(client.query('who')), 1);
    cutOff(cluster, 1);
    assert.notEqual(await run(client.query('who')), 1);
  });

  for (const [who, id] of [['the leader', 1] as const, ['a learner, which never campaigns', 4] as const]) {
    test(`during a long poll, if that node is ${who}`, async (t) => {
      const { cluster, client, time, run } = await startVirtualCluster(t, [id]);
      for (const member of cluster.ids) {
        cluster
          .node(member)
          .onCall((_, { signal }) => (member === id ? sleep(time, 10_000, signal) : 'other'), { needsLeader: true });
      }
      const next = client.call(null, { isLongPoll: true, timeoutMs: 20_000 });
      await time.runTurns();
      cutOff(cluster, id);
      await run(cluster.leader(cluster.ids.filter((other) => other !== id)));
      const waited = watch(next);
      // Less than the ten seconds after which the handler returns.
      await time.until(() => waited.result !== null, 5000);
      assert.equal(await next, 'other');
    });
  }

  test('for the status, which comes from the new leader', async (t) => {
    const { cluster, client, time, run } = await startVirtualCluster(t);
    assert.equal((await run(client.status())).nodeId, 1);
    cutOff(cluster, 1);
    const leader = await run(cluster.leader([2, 3]));
    await time.until(() => cluster.node(1).leaderId() === null);
    assert.equal((await run(client.status())).nodeId, leader.nodeId);
  });

  test('for a call only if its handler has needsLeader', async (t) => {
    const { cluster, client, time, run } = await startVirtualCluster(t);
    const answer = async (id: number, signal: AbortSignal): Promise<number> => {
      await new Promise<void>((resolve) => time.setTimer(1000, resolve));
      signal.throwIfAborted();
      return id;
    };
    cutOff(cluster, 1);
    await run(cluster.leader([2, 3]));
    cluster.node(1).onCall((_, { signal }) => answer(1, signal));
    assert.equal(await run(client.call(null)), 1);
    for (const id of cluster.ids) {
      cluster.node(id).onCall((_, { signal }) => answer(id, signal), { needsLeader: true });
    }
    assert.notEqual(await run(client.call(null)), 1);
  });

  test('but still gets stale reads and the status from it when no node has a leader', async (t) => {
    const { cluster, client, time, run } = await startVirtualCluster(t);
    await run(client.propose({ key: 'a', value: 1 }));
    cluster.hang(2);
    cluster.isolate(3);
    await time.until(() => cluster.node(1).leaderId() === null);
    cluster.isolate(4);
    assert.equal(await run(client.query('who', { consistency: 'stale' })), 1);
    const { nodeId, leader } = await run(client.status({ timeoutMs: 500 }));
    assert.deepEqual([nodeId, leader], [1, null]);
  });
});

test('the error of a watch is cleared soon after a node serves it again', async (t) => {
  const virtual = await startVirtualCluster(t);
  const { cluster, client, time, run } = virtual;
  const polling = new AbortController();
  const next = repeatLongPoll(virtual, polling.signal);
  await time.advance(1000);
  const reasons = [{ code: 'NO_LEADER', message: 'no leader is known' }];
  const { mock } = t.mock.method(cluster.node(1).raft, 'health', () => ({ ready: false, reasons }));
  await time.until(() => client.freshness().error !== null);
  mock.restore();
  await time.advance(3000);
  assert.equal(client.freshness().error, null);
  polling.abort();
  await run(next);
});

test('rejects a query with a safe error when its connection is lost and the retry times out', async (t) => {
  const { cluster, client, run } = await startVirtualCluster(t);
  cluster.node(1).onQuery(() => {
    cluster.hub.cut(addressOf(1), 'client:1');
    for (const id of [2, 3, 4]) {
      cluster.hang(id);
    }
  });
  await assert.rejects(run(client.query('who', { timeoutMs: 1000 })), { code: 'UNREACHABLE', retry: 'safe' });
});

for (const [what, membership] of [
  ['has received no membership yet', { members: new Map(), addresses: [] }],
  ['has an outdated membership', { addresses: [addressOf(1), addressOf(4)] }],
] as const) {
  test(`keeps the members' addresses after it connects to a node that ${what}`, async (t) => {
    const { cluster, client, run } = await startVirtualCluster(t, [1, 4]);
    await run(client.query('who'));
    const { inbound } = cluster.node(4).raft.runtime;
    const response = { ...inbound.handshakeResponse(), ...membership };
    t.mock.method(inbound, 'handshakeResponse', () => response);
    cluster.node(4).onCall(() => null);
    await run(client.call(null, { address: addressOf(4) }));
    cluster.isolate(1);
    cluster.isolate(4);
    for (const id of [1, 4]) {
      cluster.hub.cut(addressOf(id), 'client:1');
    }
    assert.match(String(await run(client.query('who'))), /^[23]$/);
  });
}

test("keeps the members' addresses while it makes stale reads on a node with an outdated membership", async (t) => {
  const { cluster, client, time, run } = await startVirtualCluster(t, [1, 4]);
  await run(client.query('who'));
  const { inbound } = cluster.node(4).raft.runtime;
  const response = { ...inbound.handshakeResponse(), addresses: [addressOf(1), addressOf(4)] };
  t.mock.method(inbound, 'handshakeResponse', () => response);
  for (const id of [1, 2, 3]) {
    cluster.hub.cut(addressOf(id), 'client:1');
  }
  for (let seconds = 0; seconds < 3; seconds++) {
    assert.equal(await run(client.query('who', { consistency: 'stale' })), 4);
    await run(sleep(time, 1000));
  }
  cluster.hub.heal();
  cluster.isolate(1);
  cluster.isolate(4);
  assert.match(String(await run(client.query('who'))), /^[23]$/);
});

test("keeps the members' addresses while it calls a handler on a node that knows no leader", async (t) => {
  const { cluster, client, time, run } = await startVirtualCluster(t, [1, 4]);
  await run(client.query('who'));
  const refreshMembers = t.mock.method(ConnectionPool.prototype, 'refreshMembers');
  for (const id of [1, 2, 3]) {
    cluster.hub.cut(addressOf(id), 'client:1');
    cluster.hub.cut(addressOf(id), addressOf(4));
  }
  await run(cluster.restart(4));
  cluster.node(4).onCall(() => 4);
  await run(sleep(time, 1000));
  assert.equal(await run(client.call('who')), 4);
  const isFormer = refreshMembers.mock.calls.at(-1)?.arguments[2] ?? assert.fail();
  assert.equal(isFormer(addressOf(9)), false);
});

for (const isHidden of [false, true]) {
  const outcome = isHidden ? 'keeps to its endpoints if the addresses are hidden' : "learns the members' addresses";
  test(`${outcome}, after a first handshake with a node that had no membership`, async (t) => {
    const { cluster, client, time, run } = await startVirtualCluster(t, [4]);
    const { inbound } = cluster.node(4).raft.runtime;
    const response = { ...inbound.handshakeResponse(), ...(isHidden && { addresses: [] }) };
    const { mock } = t.mock.method(inbound, 'handshakeResponse', () => response);
    mock.mockImplementationOnce(() => ({ ...response, members: new Map(), addresses: [] }));
    for (let seconds = 0; seconds < 3; seconds++) {
      await run(client.query('who'));
      await run(sleep(time, 1000));
    }
    cluster.hub.cut(addressOf(4), 'client:1');
    const answer = await run(client.query('who').catch(({ code }) => code));
    assert.match(String(answer), isHidden ? /^UNREACHABLE$/ : /^[123]$/);
  });
}

test('a client that only watches stops probing a former member', async (t) => {
  const virtual = await startVirtualCluster(t, [2]);
  const { cluster, time, run } = virtual;
  const { mock } = t.mock.method(ConnectionPool.prototype, 'probe');
  const probeCount = (): number => mock.calls.filter((call) => call.arguments[0] === addressOf(4)).length;
  const stop = new AbortController();
  cluster.isolate(4);
  const polling = repeatLongPoll(virtual, stop.signal);
  await time.until(() => probeCount() >= 2);
  await run(cluster.node(1).removeMember(4));
  await time.advance(25_000);
  const countAfterRemoval = probeCount();
  await time.advance(60_000);
  stop.abort();
  await run(polling);
  assert.equal(probeCount(), countAfterRemoval);
});
