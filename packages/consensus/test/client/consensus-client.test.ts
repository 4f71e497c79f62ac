/** A client of a cluster of whole nodes, in real time. */

import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import {
  ConsensusError,
  IndeterminateError,
  InvalidRequestError,
  ProtocolError,
  UnreachableError,
} from '../../src/base/errors.ts';
import { ConsensusClient } from '../../src/client/index.ts';
import {
  addressOf,
  type Cluster,
  type ClusterOptions,
  type KvRequest,
  type KvResponse,
  startCluster,
} from '../support/cluster.ts';
import { storedSessionCount } from '../support/stored-sessions.ts';
import { startVirtualCluster } from './virtual-cluster.ts';

type Client = ConsensusClient<KvRequest, KvResponse>;

const CLIENT = 'client:1';

async function start(t: TestContext, options: ClusterOptions, endpoints: readonly number[] = options.ids) {
  const cluster = await startCluster(t, options);
  for (const id of cluster.ids) {
    // The view of a `MemStateMachine` is its state.
    cluster.node(id).onQuery((state, key: string) => (state as Map<string, unknown>).get(key));
  }
  return { cluster, client: clientOf(t, cluster, endpoints) };
}

function clientOf(t: TestContext, cluster: Cluster, endpoints: readonly number[]): Client {
  const client = new ConsensusClient<KvRequest, KvResponse>({
    endpoints: endpoints.map(addressOf),
    clusterName: 'test',
    network: cluster.hub.network(CLIENT),
    ...cluster.ports,
  });
  t.after(() => client.close());
  return client;
}

const appliedKeys = (cluster: Cluster, id: number): readonly string[] =>
  cluster.member(id).journal.map(({ request }) => request.key);

describe('a client', () => {
  test('writes and reads when its only endpoint is a follower', async (t) => {
    const { cluster, client } = await start(t, { ids: [1, 2] }, [2]);
    assert.equal(await client.propose({ key: 'a', value: 1 }), null);
    assert.equal(await client.propose({ key: 'a', value: 2 }), 1);
    assert.equal(await client.query('a'), 2);
    assert.equal(await client.query('a', { consistency: 'leader' }), 2);
    const logId = cluster.node(1).metrics().lastApplied;
    assert.equal(await client.query('a', { consistency: { atLeast: logId } }), 2);
    assert.equal(await client.query('nothing', { consistency: 'stale', maxAgeMs: 0 }), undefined);
  });

  test('calls only the node at the given address', async (t) => {
    const { cluster, client } = await start(t, { ids: [1, 2] });
    for (const id of cluster.ids) {
      cluster.node(id).onCall(() => id);
    }
    for (const id of [2, 2, 1]) {
      assert.equal(await client.call(null, { address: addressOf(id) }), id);
    }
    await assert.rejects(client.call(null, { address: addressOf(3), timeoutMs: 150 }));
  });

  test('applies a request once and returns its response when the leader is lost meanwhile', async (t) => {
    const lose = (): void => cluster.isolate(1);
    const { cluster, client } = await start(t, {
      ids: [1, 2, 3],
      onApply: ({ key }, id) => {
        if (key === 'lost' && id === 1) {
          lose();
        }
      },
    });
    assert.equal(await client.propose({ key: 'lost', value: 2 }), null);
    assert.equal(await client.propose({ key: 'lost', value: 3 }), 2);
    const leader = await cluster.leader([2, 3]);
    await cluster.applied(leader.metrics().lastApplied.index, [2, 3]);
    for (const id of [2, 3]) {
      assert.deepEqual(appliedKeys(cluster, id), ['lost', 'lost']);
    }
  });

  test('retries the session registration within the deadline of each request', async (t) => {
    const { cluster } = await start(t, { ids: [1] });
    const client = new ConsensusClient<KvRequest, KvResponse>({
      endpoints: [addressOf(1)],
      clusterName: 'test',
      timeoutMs: 100,
      network: cluster.hub.network('late:1'),
      ...cluster.ports,
    });
    t.after(() => client.close());
    cluster.hub.cut('late:1', addressOf(1));
    const proposed = client.propose({ key: 'a', value: 1 }, { timeoutMs: 20_000 });
    await assert.rejects(client.propose({ key: 'b', value: 1 }, { timeoutMs: 300 }), { retry: 'safe' });
    cluster.hub.heal();
    assert.equal(await proposed, null);
  });

  test('rejects immediately when the node to add has another ID', { timeout: 10_000 }, async (t) => {
    const { client } = await start(t, { ids: [1, 2] });
    await assert.rejects(client.addVoter(9, addressOf(2), { timeoutMs: 60_000 }), { code: 'PEER_REFUSED' });
  });

  test('stays with the leader after it rejected a new member', async (t) => {
    const { cluster, client } = await start(t, { ids: [1, 2] });
    for (const id of cluster.ids) {
      cluster.node(id).onQuery(() => id);
    }
    // The next node could be the rejected one itself, which has lost its data and is trying to rejoin.
    await assert.rejects(client.addVoter(9, addressOf(2)), { code: 'PEER_REFUSED' });
    assert.equal(await client.query('who', { consistency: 'stale' }), 1);
  });

  test('uses a follower as a relay when it cannot reach the leader', async (t) => {
    const { cluster, client } = await start(t, { ids: [1, 2] });
    cluster.hub.cut(CLIENT, addressOf(1));
    assert.equal(await client.propose({ key: 'a', value: 1 }), null);
    assert.equal(await client.query('a'), 1);
  });

  test('returns the status of the leader and changes the membership', async (t) => {
    const { cluster, client } = await start(t, { ids: [1, 2], spares: [3] }, [2]);
    const { nodeId, members } = await client.status();
    assert.deepEqual([nodeId, members.map(({ id, role }) => `${id} ${role}`)], [1, ['1 voter', '2 voter']]);
    await client.addLearner(3, addressOf(3), { metadata: { zone: 'a' } });
    assert.deepEqual(cluster.node(1).metrics().membership.membership.nodes.get(3)?.metadata, { zone: 'a' });
    await client.addVoter(3, addressOf(3));
    assert.deepEqual(cluster.node(1).voterIds(), [1, 2, 3]);
    await client.transferLeadership(2);
    await client.removeMember(1);
    assert.deepEqual(
      (await client.status()).members.map(({ id }) => id),
      [2, 3],
    );
    await client.changeMembership([2], { retain: true });
    assert.deepEqual(
      (await client.status()).members.map(({ role }) => role),
      ['voter', 'learner'],
    );
  });

  test('returns the status of a leader that has joined since the last call', async (t) => {
    const { cluster, client } = await start(t, { ids: [1, 2], spares: [3] }, [2]);
    await client.status();
    await cluster.node(1).addVoter(3, addressOf(3));
    await cluster.node(1).transferLeadership(3);
    await cluster.node(1).ensureLinearizable();
    assert.equal((await client.status()).nodeId, 3);
  });

  test('rejects invalid calls with specific errors and changes nothing', async (t) => {
    const validate = ({ key }: KvRequest): void => assert.notEqual(key, '', 'the key is empty');
    const { cluster, client } = await start(t, { ids: [1], validate });
    await assert.rejects(client.propose({ key: '', value: 1 }), InvalidRequestError);
    await assert.rejects(client.addVoter(-1, addressOf(2)), ProtocolError);
    await assert.rejects(client.removeMember(1), (error) => ConsensusError.is(error) && error.code === 'MEMBERSHIP');
    await assert.rejects(client.addVoter(2, addressOf(2)), { code: 'UNREACHABLE', addr: addressOf(2) });
    await assert.rejects(client.query('a', { timeoutMs: 0 }), RangeError);
    assert.deepEqual(appliedKeys(cluster, 1), []);
    assert.deepEqual(cluster.node(1).allMemberIds(), [1]);
  });

  test('ends a call on abort or timeout, with INDETERMINATE only for a write', async (t) => {
    const { cluster, client } = await start(t, { ids: [1, 2] });
    await client.propose({ key: 'a', value: 1 });
    cluster.isolate(2);
    const abort = new AbortController();
    const reading = client.query('a', { signal: abort.signal });
    const reason = new Error('no longer needed');
    cluster.ports.timers.scheduleImmediate(() => abort.abort(reason));
    await assert.rejects(reading, reason);
    await assert.rejects(client.propose({ key: 'a', value: 2 }, { timeoutMs: 100 }), IndeterminateError);
    cluster.isolate(1);
    await assert.rejects(client.query('a', { timeoutMs: 100 }), UnreachableError);
  });

  test('rejects a node of another cluster at a known address', async (t) => {
    const { cluster, client } = await start(t, { ids: [1] });
    await client.propose({ key: 'a', value: 1 });
    await cluster.stop(1);
    const other = await cluster.startNode(1, { isNew: true });
    await other.bootstrap();
    const isRefused = (error: unknown): boolean => ConsensusError.is(error) && error.code === 'PEER_REFUSED';
    await assert.rejects(client.propose({ key: 'a', value: 2 }, { timeoutMs: 300 }), isRefused);
    assert.deepEqual(appliedKeys(cluster, 1), []);
  });

  test('ends its session when it is closed', async (t) => {
    const { cluster, client } = await start(t, { ids: [1] });
    await client.propose({ key: 'a', value: 1 });
    assert.equal(await storedSessionCount(cluster.node(1).raft.runtime), 1);
    await client.close();
    assert.equal(await storedSessionCount(cluster.node(1).raft.runtime), 0);
  });

  test('rejects calls with STOPPED after close', async (t) => {
    const { client } = await start(t, { ids: [1] });
    await client.propose({ key: 'a', value: 1 });
    await client.close();
    await client.close();
    for (const call of [client.propose({ key: 'a', value: 2 }), client.query('a'), client.status()]) {
      await assert.rejects(call, { code: 'STOPPED' });
    }
  });
});

test('node.call reaches the handler of the leader, also after a leader change', async (t) => {
  const cluster = await startCluster(t, { ids: [1, 2, 3] });
  for (const id of cluster.ids) {
    cluster.node(id).onCall((word: string) => `${word.trim()} ${id}`);
  }
  assert.deepEqual([await cluster.node(1).call('by'), await cluster.node(2).call('by')], ['by 1', 'by 1']);
  await assert.rejects(cluster.node(2).call(null), InvalidRequestError);
  cluster.isolate(1);
  assert.match(await cluster.node(2).call<string>('by', { timeoutMs: 60_000 }), /by [23]/);
});

test('a client fails over from a node that has not finished bootstrapping', async (t) => {
  const cluster = await startCluster(t, { ids: [1, 2] });
  cluster.node(1).onQuery(() => 'answered');
  // The last moment of `bootstrapIfNeeded`: the node is a member, but the application has not registered handlers.
  cluster.node(2).raft.runtime.identity.bootstrapInfo = { peers: [], unreached: [], metadata: null };
  assert.equal(await clientOf(t, cluster, [2]).query('a'), 'answered');
});

test('a client warns once if its requests for the members keep failing', async (t) => {
  const { cluster, client, time, run } = await startVirtualCluster(t, [1]);
  const warn = t.mock.method(process, 'emitWarning', () => undefined);
  const queryFor = async (seconds: number): Promise<void> => {
    for (let second = 0; second < seconds; second += 1) {
      await run(client.query(null));
      await time.advance(1000);
    }
  };
  await queryFor(1);
  t.mock.method(cluster.node(1).raft.runtime.inbound, 'handshakeResponse', () => {
    throw new ProtocolError('no addresses');
  });
  await queryFor(5);
  assert.equal(warn.mock.callCount(), 0);
  await queryFor(20);
  assert.equal(warn.mock.callCount(), 1);
  assert.match(String(warn.mock.calls[0]?.arguments[0]), /no addresses/);
});
