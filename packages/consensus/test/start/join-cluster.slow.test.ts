/** Nodes that add themselves to a cluster, without an operator. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { firstStart } from '../../../../test/support/first-start.ts';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../../test/support/real-time.ts';
import { NoClusterError } from '../../src/base/errors.ts';
import { startNode } from '../../src/index.ts';
import { type JoinClient, joinCluster } from '../../src/start/join-cluster.ts';
import { type KvNode, SILENT, startCluster } from '../support/cluster.ts';

/** Provides the client's methods by calling a node directly. */
function clientOf(node: KvNode): JoinClient {
  return {
    status: async () => {
      const { replication, membership } = node.metrics();
      const ageOf = (id: number): number | null => replication?.get(id)?.contactAgeMs ?? null;
      return { members: [...membership.membership.nodes.keys()].map((id) => ({ id, contactAgeMs: ageOf(id) })) };
    },
    addLearner: (id, address, options) => node.addLearner(id, address, options),
    removeMember: (id) => node.removeMember(id),
  };
}

test('adds a new node as a learner, and leaves an existing member unchanged', async (t) => {
  const cluster = await startCluster(t, { ids: [1, 2], spares: [3] });
  const client = clientOf(cluster.node(1));
  await joinCluster(cluster.node(3).raft.runtime, client);
  await cluster.node(3).wait().appliedIndexAtLeast(3);
  assert.deepEqual([cluster.node(1).voterIds(), cluster.node(1).learnerIds()], [[1, 2], [3]]);
  const { lastLogIndex } = cluster.node(1).metrics();
  await joinCluster(cluster.node(2).raft.runtime, client);
  assert.equal(cluster.node(1).metrics().lastLogIndex, lastLogIndex);
});

test('logs once that its peers belong to no cluster, without advising a bootstrap', async (t) => {
  const cluster = await startCluster(t, { ids: [1], spares: [2] });
  const { runtime } = cluster.node(2).raft;
  const info = t.mock.method(runtime.env.logger, 'info');
  const client = clientOf(cluster.node(1));
  const emptyPeers = [3, 4, 3];
  const status: JoinClient['status'] = () => {
    const peer = emptyPeers.pop();
    return peer === undefined ? client.status() : Promise.reject(new NoClusterError(peer));
  };
  await joinCluster(runtime, { ...client, status });
  assert.deepEqual(
    info.mock.calls.map(({ arguments: [, message] }) => message).filter((message) => message?.includes('to join')),
    ['node 2 is waiting to join the cluster: it has not reached a peer that belongs to a cluster'],
  );
});

test('replaces the old membership of a node that lost its data, once that member has been unreachable long enough', async (t) => {
  const cluster = await startCluster(t, { ids: [1, 2, 3] });
  const leader = cluster.node(1);
  const removed: number[] = [];
  const client = clientOf(leader);
  const watched: JoinClient = {
    ...client,
    removeMember: async (id) => {
      removed.push(leader.metrics().replication?.get(id)?.contactAgeMs ?? 0);
      await client.removeMember(id);
    },
  };
  await cluster.stop(3);
  const node = await cluster.startNode(3, { isNew: true });
  await joinCluster(node.raft.runtime, watched, { oldMemberTimeoutMs: 1000 });
  assert.ok(removed.length === 1 && (removed[0] ?? 0) >= 1000);
  await node.wait().appliedIndexAtLeast(5);
  assert.deepEqual([leader.voterIds(), leader.learnerIds()], [[1, 2], [3]]);
});

test('makes the second of two nodes with the same ID wait, and logs why', async (t) => {
  const peers = await freeAddresses(3);
  const logged = Promise.withResolvers<void>();
  const stop = new AbortController();
  const start = async (id: number, address = '', options: object = {}) => {
    const node = await startNode({
      ...options,
      id,
      address,
      peers: peers.slice(0, 1),
      directory: null,
      join: true,
      signal: stop.signal,
      logger: {
        ...SILENT,
        info: (_fields, message) => message.includes('give each node its own ID') && logged.resolve(),
      },
      config: REAL_TIME_CONFIG,
      initialState: () => ({}),
      apply: () => null,
    });
    t.after(() => node.shutdown());
    return node;
  };
  const leader = await firstStart((options) => start(1, peers[0], options));
  await start(2, peers[1]);
  const twin = start(2, peers[2]);
  await logged.promise;
  assert.equal(leader.metrics().membership.membership.nodes.get(2)?.addr, peers[1]);
  stop.abort();
  await assert.rejects(twin, { name: 'AbortError' });
});
