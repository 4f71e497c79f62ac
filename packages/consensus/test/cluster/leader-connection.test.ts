import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { UnreachableError } from '../../src/base/errors.ts';
import type { Network, PeerConnection } from '../../src/base/ports/network.ts';
import { encodeRequest } from '../../src/codec/rpc/methods.ts';
import type { NodeId } from '../../src/core/ids.ts';
import { drive, FakeCluster, type FakeClusterOptions } from '../support/fake-node.ts';
import { override } from '../support/override.ts';

test('reports LEADER_UNREACHABLE while a follower receives heartbeats but cannot call the leader', async () => {
  let isBlocked = true;
  const wrap = (network: Network): Network => {
    const connect = network.connect.bind(network);
    network.connect = (peer, events): PeerConnection => {
      const line = connect(peer, events);
      const request = line.request.bind(line);
      line.request = (asked, options) =>
        isBlocked ? Promise.reject(new UnreachableError(peer.addr, 'a firewall')) : request(asked, options);
      return line;
    };
    return network;
  };
  const cluster = await new FakeCluster({ wrap }).form();
  const { runtime } = cluster.node(2);
  const { env } = runtime;
  const codes = (): string[] => runtime.health.read().reasons.map(({ code }) => code);
  await cluster.time.advance(2 * env.config.heartbeatIntervalMs);
  await assert.rejects(
    drive(cluster.time, runtime.forwarder.call('readIndex', {}, { timeoutMs: 1000 })),
    UnreachableError,
  );
  await cluster.time.advance(env.config.electionTimeoutMaxMs);
  assert.deepEqual(codes(), []);
  await cluster.time.advance(2 * env.config.electionTimeoutMaxMs);
  assert.deepEqual([codes(), runtime.health.read().ready], [['LEADER_UNREACHABLE'], false]);
  isBlocked = false;
  await cluster.time.advance(3 * env.config.heartbeatIntervalMs);
  assert.deepEqual(codes(), []);
  await cluster.close();
});

test('reports REPORTS_FAIL with the cause while the leader keeps rejecting reports', async (t) => {
  let isInvalid = true;
  const invalid = encodeRequest('report', Object({ added: 1 }), 1000);
  const wrap = (network: Network, id: NodeId): Network =>
    override(network, {
      connect(peer, events) {
        const line = network.connect(peer, events);
        return override(line, {
          request: (request, limit) =>
            line.request(id === 2 && isInvalid && request.method === 'report' ? invalid : request, limit),
        });
      },
    });
  const cluster = await new FakeCluster({ wrap }).form();
  t.after(() => cluster.close());
  const { env, health } = cluster.node(2).runtime;
  await cluster.time.advance(env.config.electionTimeoutMaxMs);
  assert.deepEqual(health.read().reasons, []);
  await cluster.time.advance(3 * env.config.electionTimeoutMaxMs);
  const [reason] = health.read().reasons;
  assert.equal(reason?.code, 'REPORTS_FAIL');
  assert.match(reason.message, /term must be an integer/);
  isInvalid = false;
  await cluster.time.advance(env.config.electionTimeoutMaxMs);
  assert.deepEqual(health.read().reasons, []);
});

/** A cluster in which `isBlocked` decides which connections cannot be opened. Responses still pass in both directions. */
async function formWithFirewall(t: TestContext, options: FakeClusterOptions = {}) {
  const firewall = { isBlocked: (_from: NodeId, _to: NodeId): boolean => false };
  const wrap = (network: Network, id: NodeId): Network =>
    override(network, {
      connect(peer, events) {
        const line = network.connect(peer, events);
        const isBlocked = (): boolean => firewall.isBlocked(id, peer.nodeId);
        return override(line, {
          send: (message) => isBlocked() || line.send(message),
          request: (request, limit) =>
            isBlocked() ? Promise.reject(new UnreachableError(peer.addr, 'a firewall')) : line.request(request, limit),
        });
      },
    });
  const cluster = await new FakeCluster({ ...options, wrap }).form();
  t.after(() => cluster.close());
  await cluster.time.advance(1000);
  return { cluster, firewall, term: (): number => cluster.leader.runtime.status.term };
}

test('a leader that nobody can connect to hands over once, even if it is the preferred one', async (t) => {
  const { cluster, firewall, term } = await formWithFirewall(t, {
    configOf: (id) => ({ leaderPriority: id === 1 ? 5 : 1 }),
  });
  const before = term();
  firewall.isBlocked = (_from, to) => to === 1;
  await cluster.time.advance(3000);
  assert.notEqual(cluster.leader.id, 1);
  for (const id of [2, 3]) {
    await cluster.run(cluster.node(id).node.propose('a'));
  }
  await cluster.time.advance(10_000);
  assert.equal(term(), before + 1);
});

test('a leader that nobody can connect to hands over even if the other voters have priority 0', async (t) => {
  const { cluster, firewall } = await formWithFirewall(t, { configOf: (id) => ({ leaderPriority: id === 1 ? 1 : 0 }) });
  firewall.isBlocked = (_from, to) => to === 1;
  await cluster.time.advance(3000);
  assert.notEqual(cluster.leader.id, 1);
});

test('a leader that has handed over does not win the next election', async (t) => {
  const { cluster, firewall } = await formWithFirewall(t);
  // The successor never hears of the transfer, and the leader's term ends with all logs equal.
  cluster.hub.filter((_envelope, { type }) => (type === 'timeout-now' ? 'drop' : 'deliver'));
  firewall.isBlocked = (_from, to) => to === 1;
  await cluster.time.until(() => cluster.node(1).runtime.status.isTransferring);
  for (let round = 0; round < 5; round += 1) {
    const { runtime } = cluster.leader;
    const { term } = runtime.status;
    runtime.group.stepDown();
    await cluster.time.until(() => cluster.members.some((node) => node.isLeader && node.runtime.status.term > term));
    assert.notEqual(cluster.leader.id, 1);
  }
});

const NO_BETTER_NODE: readonly (readonly [string, readonly NodeId[], (from: NodeId, to: NodeId) => boolean])[] = [
  ['no follower can connect to anybody', [1, 2, 3], (from) => from !== 1],
  ['the only follower needs its vote', [1, 2], (_from, to) => to === 1],
  ['the third voter is down', [1, 2, 3], (from, to) => to !== 2 || from === 3],
  ['only a minority cannot connect to it', [1, 2, 3], (from, to) => from === 2 && to === 1],
];

for (const [situation, ids, isBlocked] of NO_BETTER_NODE) {
  test(`the leader stays if ${situation}`, async (t) => {
    const { cluster, firewall, term } = await formWithFirewall(t, { ids });
    const before = term();
    firewall.isBlocked = isBlocked;
    await cluster.time.advance(10_000);
    assert.deepEqual([cluster.leader.id, term()], [1, before]);
  });
}

test('the leader hands over as soon as a follower can do better', async (t) => {
  const { cluster, firewall } = await formWithFirewall(t);
  firewall.isBlocked = (from) => from !== 1;
  await cluster.time.advance(5000);
  firewall.isBlocked = (from, to) => to === 1 || from === 2;
  await cluster.time.advance(3000);
  assert.equal(cluster.leader.id, 3);
});
