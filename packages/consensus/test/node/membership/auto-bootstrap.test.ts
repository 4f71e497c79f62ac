/** `bootstrapIfNeeded` creates exactly one cluster when every node calls it at every start, in any order. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { MemLogStore } from '../../../src/adapters/storage/memory/index.ts';
import { gracePeriodMs } from '../../../src/base/config.ts';
import {
  AlreadyInitializedError,
  ConfigError,
  FatalError,
  IdentityError,
  TimeoutError,
  UnauthenticatedError,
} from '../../../src/base/errors.ts';
import type { NodeId } from '../../../src/core/ids.ts';
import { addressOf, type Cluster, type KvNode, type MemberParts, startCluster } from '../../support/cluster.ts';

const PEERS = [1, 2, 3].map(addressOf);

/** Makes the call that an application makes at every start. */
const begin = (cluster: Cluster, id: NodeId, peers = PEERS): Promise<boolean> =>
  cluster.node(id).bootstrapIfNeeded({ peers });

async function errorOf(call: Promise<unknown>): Promise<unknown> {
  return await call.then(
    () => assert.fail('expected the call to fail'),
    (error: unknown) => error,
  );
}

/** Resolves when the node emits a `waiting` event with a reason that matches the pattern. */
async function waitsFor(node: KvNode, pattern: RegExp): Promise<void> {
  for await (const event of node.events()) {
    if (event.type === 'waiting' && event.for.some((reason) => pattern.test(reason))) {
      return;
    }
  }
  assert.fail('the node stopped');
}

/** Resolves when a peer rejects this node's connection because it has a different store than expected. */
async function refusal(node: KvNode, peer: NodeId): Promise<void> {
  for await (const event of node.events()) {
    if (event.type === 'peer-refused' && event.peer === peer) {
      return;
    }
  }
  assert.fail('the node stopped');
}

/** Starts a cluster of three nodes that holds some data. */
async function startFormed(t: Parameters<typeof startCluster>[0]): Promise<Cluster> {
  const cluster = await startCluster(t, { ids: [], spares: [1, 2, 3] });
  await Promise.all([1, 2, 3].map((id) => begin(cluster, id)));
  await cluster.node(2).propose({ key: 'paid', value: 'yes' });
  return cluster;
}

describe('bootstrapIfNeeded', () => {
  test('forms one cluster with all peers as voters, and reuses it after a restart', async (t) => {
    const cluster = await startCluster(t, { ids: [], spares: [3, 1] });
    const waiting = waitsFor(cluster.node(1), /cannot reach n2:1/);
    const early = [begin(cluster, 3, PEERS.toReversed()), begin(cluster, 1)];
    await waiting;
    await cluster.startNode(2);
    assert.deepEqual(await Promise.all([...early, begin(cluster, 2)]), [false, true, false]);
    const { nodes, configs } = cluster.node(3).metrics().membership.membership;
    assert.deepEqual(configs, [[1, 2, 3]]);
    for (const id of [1, 2, 3]) {
      const { instanceId, clusterId } = cluster.node(id).metrics();
      assert.deepEqual(nodes.get(id), { addr: addressOf(id), instanceId, metadata: null });
      assert.equal(clusterId, cluster.node(1).metrics().clusterId);
      await cluster.node(id).propose({ key: 'k', value: id });
    }
    for (const id of [1, 2, 3]) {
      await cluster.stop(id);
    }
    // The store records the membership, so no peer has to be running.
    await cluster.startNode(1);
    assert.equal(await begin(cluster, 1), false);
  });

  test('forms a single-node cluster from a single address', async (t) => {
    const cluster = await startCluster(t, { ids: [], spares: [1] });
    assert.equal(await cluster.node(1).bootstrapIfNeeded({ peers: [addressOf(1)], metadata: 'rack' }), true);
    assert.deepEqual([cluster.node(1).isLeader(), cluster.node(1).voterIds()], [true, [1]]);
    assert.equal(cluster.node(1).metrics().membership.membership.nodes.get(1)?.metadata, 'rack');
  });

  test('reports a disk failure during the bootstrap instead of an unknown outcome', async (t) => {
    class FullDisk extends MemLogStore {
      override append(): Promise<void> {
        return Promise.reject(new Error('ENOSPC: no space left on device'));
      }
    }
    const adapt = (parts: MemberParts): MemberParts => ({ ...parts, logStore: new FullDisk() });
    const cluster = await startCluster(t, { ids: [], spares: [1], adapt });
    const error = await errorOf(cluster.node(1).bootstrapIfNeeded({ peers: [addressOf(1)] }));
    assert.ok(error instanceof FatalError, String(error));
  });

  test('waits, and reports why, while the peer lists differ', async (t) => {
    const cluster = await startCluster(t, { ids: [], spares: [1, 2, 3] });
    const waiting = waitsFor(
      cluster.node(1),
      /node 3 at n3:1 was given the peers n1:1, n2:1, n3:1, n4:1, but this node/,
    );
    const others = [begin(cluster, 1), begin(cluster, 2)];
    const wrong = errorOf(begin(cluster, 3, [...PEERS, addressOf(4)]));
    await waiting;
    assert.deepEqual(
      cluster.ids.map((id) => cluster.node(id).isInitialized()),
      [false, false, false],
    );
    await cluster.stop(3);
    await wrong;
    await cluster.startNode(3);
    assert.deepEqual(await Promise.all([...others, begin(cluster, 3)]), [true, false, false]);
  });

  test('waits until all peers can reach each other', async (t) => {
    const cluster = await startCluster(t, { ids: [], spares: [1, 2, 3] });
    cluster.cut(2, 3);
    const waiting = waitsFor(cluster.node(1), /node 2 at n2:1 has not reached n3:1 yet/);
    const calls = Promise.all([1, 2, 3].map((id) => begin(cluster, id)));
    await waiting;
    assert.equal(cluster.node(1).isInitialized(), false);
    cluster.heal();
    assert.deepEqual(await calls, [true, false, false]);
  });

  test('names the missing peers when it times out', async (t) => {
    const cluster = await startCluster(t, { ids: [], spares: [1, 2] });
    const error = await errorOf(cluster.node(1).bootstrapIfNeeded({ peers: PEERS, timeoutMs: 100 }));
    assert.ok(error instanceof TimeoutError);
    assert.match(error.message, /node 2 at n2:1 has not called bootstrapIfNeeded yet; cannot reach n3:1/);
    const abort = new AbortController();
    const aborted = errorOf(cluster.node(1).bootstrapIfNeeded({ peers: PEERS, signal: abort.signal }));
    const reason = new Error('enough');
    abort.abort(reason);
    assert.equal(await aborted, reason);
  });

  test("names a peer's refusal when it times out, although the deadline has cut the last probe short", async (t) => {
    const cluster = await startCluster(t, { ids: [], spares: [1] });
    const { network } = cluster.node(1).raft.runtime;
    const handshake = t.mock.method(
      network,
      'handshake',
      (_addr: string, { signal }: { signal?: AbortSignal }) =>
        new Promise<never>((_resolve, reject) => signal?.addEventListener('abort', () => reject(signal.reason))),
    );
    handshake.mock.mockImplementationOnce(() => Promise.reject(new UnauthenticatedError('the token is wrong')));
    const error = await errorOf(cluster.node(1).bootstrapIfNeeded({ peers: PEERS.slice(0, 2), timeoutMs: 200 }));
    assert.ok(handshake.mock.callCount() > 1);
    assert.match(String(error), /waits for: .*the token is wrong/);
  });

  test('rejects an invalid peer list', async (t) => {
    const cluster = await startCluster(t, { ids: [1] });
    const node = cluster.node(1);
    const lists = [undefined, 'n1:1', [], [addressOf(2)], [addressOf(1), ''], [addressOf(1), addressOf(1)], [1]];
    for (const peers of lists) {
      // Values that untyped callers or unset variables can produce.
      const error = await errorOf(node.bootstrapIfNeeded({ peers: peers as readonly string[] }));
      assert.ok(error instanceof ConfigError, String(error));
      assert.equal(error.problems[0]?.field, 'peers');
    }
    const others = await errorOf(node.bootstrapIfNeeded({ peers: [addressOf(3), addressOf(2)] }));
    assert.match(String(others), /the address of this node, spelled exactly n1:1; the list has n2:1, n3:1$/);
    const call = node.bootstrapIfNeeded.bind(node) as () => Promise<boolean>;
    assert.ok((await errorOf(call())) instanceof ConfigError);
  });

  test('waits on a node that starts later until that node is added', async (t) => {
    const cluster = await startFormed(t);
    const late = await cluster.startNode(4);
    const waiting = waitsFor(
      late,
      /belongs to a cluster already: .* add this node with `zlayer-consensus add --url URL --token-file FILE --id 4 --address n4:1`/,
    );
    const call = begin(cluster, 4, [...PEERS, addressOf(4)]);
    await waiting;
    await (await cluster.leader([1, 2, 3])).addVoter(4, addressOf(4));
    assert.equal(await call, false);
    assert.equal(await late.read(() => cluster.value(4, 'paid')), 'yes');
  });
});

test('advises an empty store for a joining node only after the grace period', async (t) => {
  const cluster = await startCluster(t, { ids: [], spares: [1, 2, 3] });
  const { inbound } = cluster.node(2).raft.runtime;
  const response = inbound.handshakeResponse();
  t.mock.method(inbound, 'handshakeResponse', () => ({ ...response, clusterId: 'gone' }));
  const node = cluster.node(1);
  const { clock, config } = node.raft.runtime.env;
  const startMs = clock.nowMs();
  const advised = waitsFor(node, /start node 2, which holds no data, with an empty store/);
  const ended = errorOf(begin(cluster, 1));
  await advised;
  assert.ok(clock.nowMs() - startMs >= gracePeriodMs(config));
  await cluster.stop(1);
  await ended;
});

describe('a node that lost its store', () => {
  test('does not form a second cluster, and fails with instructions for rejoining', async (t) => {
    const cluster = await startFormed(t);
    await cluster.stop(1);
    const empty = await cluster.startNode(1, { isNew: true });
    const error = await errorOf(begin(cluster, 1));
    assert.ok(error instanceof IdentityError);
    assert.match(
      error.message,
      /its data was lost or replaced.*never an older copy.*`zlayer-consensus remove --url URL --id 1`.* add .* --address n1:1`/,
    );
    assert.ok((await errorOf(empty.bootstrap())) instanceof IdentityError, 'a manual bootstrap fails too');
    assert.deepEqual([empty.isInitialized(), empty.metrics().clusterId], [false, null]);

    const leader = await cluster.leader([2, 3]);
    await leader.removeMember(1);
    await leader.addVoter(1, addressOf(1));
    assert.equal(await begin(cluster, 1), false);
    assert.equal(await empty.read(() => cluster.value(1, 'paid')), 'yes');
  });

  test('rejects a manual bootstrap once a member has contacted it', async (t) => {
    const cluster = await startFormed(t);
    await cluster.stop(1);
    const refused = Promise.any([2, 3].map((id) => refusal(cluster.node(id), 1)));
    const empty = await cluster.startNode(1, { isNew: true });
    await refused;
    assert.ok((await errorOf(empty.bootstrap())) instanceof IdentityError);
    const initialized = empty.raft.initialize(new Map([[1, { addr: addressOf(1) }]]));
    assert.ok((await errorOf(initialized)) instanceof IdentityError);
    assert.ok((await errorOf(cluster.node(2).bootstrap())) instanceof AlreadyInitializedError);
    assert.equal(empty.metrics().lastLogIndex, 0);
  });
});
