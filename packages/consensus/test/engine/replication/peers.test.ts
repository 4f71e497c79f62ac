import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PeerRefusedError, UnreachableError } from '../../../src/base/errors.ts';
import { Events, type NodeEvent } from '../../../src/base/telemetry/events.ts';
import type { NodeId } from '../../../src/core/ids.ts';
import type { Input } from '../../../src/core/input.ts';
import type { BasicNode } from '../../../src/core/membership/membership.ts';
import { NO_MEMBERSHIP } from '../../../src/core/membership/membership.ts';
import type { Message } from '../../../src/core/message.ts';
import { MemberAddresses } from '../../../src/engine/member-addresses.ts';
import { LogCache } from '../../../src/engine/replication/log-cache.ts';
import { Peers } from '../../../src/engine/replication/peers.ts';
import { heartbeatResponse } from '../../support/core-kit.ts';
import { fakeEnvironment } from '../../support/fake-environment.ts';
import { FakeNetwork } from '../../support/fake-network.ts';
import { basicNode } from '../../support/fake-node.ts';
import { RecordingObserver } from '../../support/fake-ports.ts';
import { FakeLogStore } from '../../support/fake-stores.ts';
import { FakeTime } from '../../support/fake-time.ts';

const ANSWER: Message = heartbeatResponse(1, { epoch: 1, round: 1, verifiedIndex: 0 });
const GONE = new UnreachableError('n2:1', 'connection refused');

function makeKit() {
  const network = new FakeNetwork();
  const events = new Events();
  const seen: NodeEvent[] = [];
  events.listen((event) => seen.push(event));
  const lost: NodeId[] = [];
  const messages: NodeId[] = [];
  const observer = new RecordingObserver();
  const time = new FakeTime();
  const replicated = new Map<NodeId, never>();
  const group = {
    core: { isLeader: false, term: 1, leaderId: 4, peers: () => replicated },
    status: { membership: NO_MEMBERSHIP },
    calls: { respond: () => false },
    post: (input: Input) => {
      if (input.type === 'message') {
        messages.push(input.from);
      } else if (input.type === 'peer-unreachable') {
        lost.push(input.peer);
      }
    },
  };
  const stores = { logStore: new FakeLogStore(), cache: new LogCache(0, 1e9) };
  const env = fakeEnvironment(time, { observer, events });
  const peers = new Peers(env, {
    ...stores,
    group,
    network,
    onRefused: () => undefined,
    addresses: new MemberAddresses(),
    onGone: () => undefined,
  });
  /** Changes the members. The leader still replicates to `replicatedId`. */
  const sync = (nodes: Map<NodeId, BasicNode>, replicatedId?: NodeId): void => {
    group.status.membership = { ...NO_MEMBERSHIP, membership: { ...NO_MEMBERSHIP.membership, nodes } };
    replicated.clear();
    if (replicatedId !== undefined) {
      // Safe: only the keys are read.
      replicated.set(replicatedId, undefined as never);
    }
    peers.sync();
  };
  return { network, seen, lost, messages, peers, sync, observer, time };
}

function members(...ids: NodeId[]): Map<NodeId, BasicNode> {
  return new Map(ids.map((id) => [id, basicNode(id)]));
}

test('connects to every member except itself', () => {
  const { network, peers, sync } = makeKit();
  sync(members(1, 2, 3));
  sync(members(1, 2, 3));
  assert.deepEqual(
    network.connections.map(({ peer }) => peer),
    [2, 3].map((nodeId) => ({ nodeId, addr: `n${nodeId}:1`, instanceId: `store-${nodeId}` })),
  );
  assert.equal(peers.connection(2), network.to(2));
  assert.equal(peers.connection(9), null);
});

test('reports each new error of an unreachable peer, up to a limit', () => {
  const { network, seen, sync } = makeKit();
  sync(members(1, 2));
  const { events } = network.to(2);
  const expired = new UnreachableError('n2:1', 'its certificate has expired');
  for (const error of [GONE, expired, GONE, expired]) {
    events.onUnreachable(error);
  }
  assert.deepEqual(
    seen,
    [GONE, expired].map((error) => ({ type: 'peer-unreachable', peer: 2, error })),
  );
  for (let count = 1; count <= 100; count += 1) {
    events.onUnreachable(new UnreachableError('n2:1', `reason ${count}`));
  }
  assert.equal(seen.length, 8);
});

test('reports every connection failure to the core but emits only one event', () => {
  const { network, peers, seen, lost, messages, sync } = makeKit();
  sync(members(1, 2));
  const { events } = network.to(2);
  events.onUnreachable(GONE);
  events.onUnreachable(GONE);
  assert.deepEqual(lost, [2, 2]);
  assert.deepEqual(seen, [{ type: 'peer-unreachable', peer: 2, error: GONE }]);
  assert.equal(peers.isUnreachable(2), true);
  events.onMessage(ANSWER);
  events.onMessage(ANSWER);
  assert.deepEqual(seen.slice(1), [{ type: 'peer-reachable', peer: 2 }]);
  assert.deepEqual([messages, peers.isUnreachable(2)], [[2, 2], false]);
  events.onUnreachable(GONE);
  assert.equal(seen.length, 3);
});

test('emits no event for a peer that starts a little later, but one for a peer that stays away', async () => {
  const { network, peers, seen, lost, time, sync } = makeKit();
  sync(members(1, 2, 3));
  peers.beginGracePeriod(1000);
  for (const peer of [2, 3]) {
    network.to(peer).events.onUnreachable(GONE);
  }
  assert.deepEqual([lost, peers.isUnreachable(2)], [[2, 3], true]);
  network.to(2).events.onMessage(ANSWER);
  assert.deepEqual(seen, []);
  await time.advance(1000);
  network.to(3).events.onUnreachable(GONE);
  assert.deepEqual(seen, [{ type: 'peer-unreachable', peer: 3, error: GONE }]);
});

test('reports a rejection, and the loss of the leader or of a peer that has responded, even during startup', () => {
  const { network, peers, seen, sync } = makeKit();
  sync(members(1, 2, 3, 4));
  peers.beginGracePeriod(1000);
  network.to(2).events.onUnreachable(new PeerRefusedError('instance', 'another store'));
  network.to(3).events.onMessage(ANSWER);
  network.to(3).events.onUnreachable(GONE);
  network.to(4).events.onUnreachable(GONE);
  assert.deepEqual(
    seen.map(({ type }) => type),
    ['peer-refused', 'peer-unreachable', 'peer-unreachable'],
  );
});

test('emits different events for a rejection and for an unreachable peer', () => {
  const { network, seen, sync } = makeKit();
  sync(members(1, 2));
  const error = new PeerRefusedError('instance', 'another store');
  network.to(2).events.onUnreachable(error);
  assert.deepEqual(seen, [{ type: 'peer-refused', peer: 2, error }]);
});

test('emits both events when an unreachable peer later rejects the connection', () => {
  const { network, seen, sync } = makeKit();
  sync(members(1, 2));
  const { events } = network.to(2);
  const refused = new PeerRefusedError('instance', 'another store');
  events.onUnreachable(GONE);
  events.onUnreachable(refused);
  events.onUnreachable(refused);
  assert.deepEqual(
    seen.map(({ type }) => type),
    ['peer-unreachable', 'peer-refused'],
  );
});

test("reconnects and clears the error history when a member's address or instance ID changes", () => {
  const { network, peers, sync } = makeKit();
  sync(members(1, 2, 3));
  const old = network.to(2);
  old.events.onUnreachable(GONE);
  const moved = new Map(members(1, 2, 3)).set(2, { ...basicNode(2), addr: 'n2:9' });
  sync(moved);
  assert.deepEqual([old.isClosed, network.to(2).peer.addr, network.connections.length], [true, 'n2:9', 3]);
  assert.equal(peers.isUnreachable(2), false);
  sync(new Map(moved).set(3, { ...basicNode(3), instanceId: 'new' }));
  assert.deepEqual([network.to(3).peer.instanceId, network.connections.length], ['new', 4]);
});

test('keeps the connection to a removed member while the leader still replicates to it', () => {
  const { network, peers, sync } = makeKit();
  sync(members(1, 2, 3));
  sync(members(1, 2), 3);
  assert.equal(network.to(3).isClosed, false);
  peers.send({ to: 3, message: { type: 'timeout-now', term: 1 }, replyId: 0 });
  assert.equal(network.to(3).sent.length, 1);
  sync(members(1, 2));
  assert.equal(network.to(3).isClosed, true);
  assert.equal(peers.connection(3), null);
});

test('keeps the connection to a removed member until the last call to it has ended', () => {
  const { network, peers, sync } = makeKit();
  sync(members(1, 2));
  peers.retain(2);
  peers.retain(2);
  sync(members(1));
  peers.release(2);
  assert.equal(network.to(2).isClosed, false);
  peers.release(2);
  assert.equal(network.to(2).isClosed, true);
});

test('drops messages to unknown peers', () => {
  const { network, peers, sync } = makeKit();
  sync(members(1, 2));
  peers.send({ to: 7, message: { type: 'timeout-now', term: 1 }, replyId: 0 });
  assert.deepEqual(network.to(2).sent, []);
});

test('ignores errors from a connection that was replaced', () => {
  const { network, peers, sync } = makeKit();
  sync(members(1, 2));
  const old = network.to(2);
  sync(new Map(members(1, 2)).set(2, { ...basicNode(2), addr: 'n2:9' }));
  old.events.onUnreachable(GONE);
  assert.equal(peers.isUnreachable(2), false);
});

test('closes all connections', () => {
  const { network, peers, sync } = makeKit();
  sync(members(1, 2, 3));
  peers.close();
  assert.ok(network.connections.every(({ isClosed }) => isClosed));
  assert.equal(peers.connection(2), null);
});

test('measures the round trip from the first heartbeat of a round to the first response', async () => {
  const { network, peers, observer, time, sync } = makeKit();
  sync(members(1, 2));
  const ask = (round: number): void =>
    peers.send({
      to: 2,
      message: {
        type: 'heartbeat-request',
        term: 1,
        epoch: 1,
        round,
        commitIndex: 0,
        leaderCommitIndex: 0,
        acknowledged: { term: 0, index: 0 },
        recovery: null,
        clusterClockMs: 0,
      },
      replyId: 0,
    });
  const answer = (round: number): void =>
    network.to(2).events.onMessage(heartbeatResponse(1, { epoch: 1, round, verifiedIndex: 0 }));
  ask(1);
  await time.advance(3);
  ask(1);
  await time.advance(4);
  answer(1);
  answer(1);
  ask(2);
  answer(1);
  assert.deepEqual([...observer.values], [['round-trip.2.ms', [7]]]);
});
