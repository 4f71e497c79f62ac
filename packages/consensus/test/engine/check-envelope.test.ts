import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PeerRefusedError, type PeerRefusedReason, StoppedError } from '../../src/base/errors.ts';
import { type Envelope, type LocalIdentity, PROTOCOL_MAX, PROTOCOL_MIN } from '../../src/base/ports/network.ts';
import { encodeRequest } from '../../src/codec/rpc/methods.ts';
import { EMPTY_MEMBERSHIP, type Membership } from '../../src/core/membership/membership.ts';
import { checkEnvelope } from '../../src/engine/identity.ts';
import { basicNode, drive } from '../support/fake-node.ts';
import { ScriptedPeers } from '../support/scripted-peers.ts';

const CLUSTER = 'store-1/new after store-2/old after store-2/oldest';
const LOCAL: LocalIdentity = {
  nodeId: 1,
  instanceId: 'store-1',
  clusterId: CLUSTER,
  clusterName: 'test',
  startId: 'a',
};
const ENVELOPE: Envelope = {
  protocolMin: PROTOCOL_MIN,
  protocolMax: PROTOCOL_MAX,
  clusterId: CLUSTER,
  from: 2,
  fromInstanceId: 'store-2',
  to: 1,
  toInstanceId: 'store-1',
};
const MEMBERSHIP: Membership = {
  configs: [[1, 2]],
  nodes: new Map([
    [1, { ...basicNode(1), instanceId: 'store-1' }],
    [2, { ...basicNode(2), instanceId: 'store-2' }],
  ]),
  retainRemoved: false,
};

const REFUSED: readonly (readonly [string, PeerRefusedReason, Partial<Envelope>])[] = [
  ['a newer protocol', 'version', { protocolMin: PROTOCOL_MAX + 1, protocolMax: PROTOCOL_MAX + 3 }],
  ['an older protocol', 'version', { protocolMin: PROTOCOL_MIN - 1, protocolMax: PROTOCOL_MIN - 1 }],
  ['a message for another node', 'node', { to: 7 }],
  ['a message for another store under this node ID', 'instance', { toInstanceId: 'store-0' }],
  ['another cluster', 'cluster', { clusterId: 'other' }],
  ['another cluster that has a node with this ID', 'cluster', { clusterId: 'other', toInstanceId: 'store-0' }],
  ['a sender without a cluster', 'cluster', { clusterId: null }],
  ['the cluster that this one superseded', 'superseded', { clusterId: 'store-2/old' }],
  ['a cluster that was superseded earlier', 'superseded', { clusterId: 'store-2/oldest' }],
  [
    'a superseded cluster that addresses the member from which this node was restored',
    'superseded',
    { clusterId: 'store-2/old', toInstanceId: 'store-0' },
  ],
  [
    'a superseded cluster that addresses another node at this address',
    'superseded',
    { clusterId: 'store-2/old', to: 7 },
  ],
  ['a cluster that superseded the same predecessor', 'cluster', { clusterId: 'store-3/new after store-2/old' }],
  ['a known sender that lost its data', 'instance', { clusterId: null, fromInstanceId: 'wiped' }],
];

for (const [what, reason, parts] of REFUSED) {
  test(`rejects ${what} with reason '${reason}'`, () => {
    assert.throws(
      () => checkEnvelope({ ...ENVELOPE, ...parts }, LOCAL, MEMBERSHIP),
      (error) => {
        assert.ok(error instanceof PeerRefusedError);
        assert.deepEqual([error.reason, error.retry], [reason, 'never']);
        return true;
      },
    );
  });
}

test('suggests checking the address when another store responds under a member ID', () => {
  const envelope = { ...ENVELOPE, clusterId: 'other', toInstanceId: 'store-0' };
  for (const clusterId of [CLUSTER, null]) {
    assert.throws(() => checkEnvelope(envelope, { ...LOCAL, clusterId }, MEMBERSHIP), /address of node 1 leads/);
  }
});

const ADMITTED: readonly (readonly [string, Partial<Envelope>, Partial<LocalIdentity>])[] = [
  ['a matching envelope', {}, {}],
  ['a sender that this node does not know yet', { from: 9, fromInstanceId: 'store-9' }, {}],
  ['a sender that may have been added again with another store', { fromInstanceId: 'store-2b' }, {}],
  ['an overlapping version range', { protocolMin: 0, protocolMax: PROTOCOL_MAX + 5 }, {}],
  ['any cluster while the node has none', { clusterId: 'first' }, { clusterId: null }],
  ['a sender without a cluster while the node has none either', { clusterId: null }, { clusterId: null }],
];

for (const [what, parts, local] of ADMITTED) {
  test(`accepts ${what}`, () => {
    checkEnvelope({ ...ENVELOPE, ...parts }, { ...LOCAL, ...local }, MEMBERSHIP);
    assert.throws(() => checkEnvelope({ ...ENVELOPE, ...parts, to: 7 }, { ...LOCAL, ...local }, EMPTY_MEMBERSHIP));
  });
}

test('durably adopts the first cluster that addresses its store, and rejects later ones', async () => {
  const { node, network, time } = new ScriptedPeers();
  await node.start();
  const { instanceId } = network.inbound.identity();
  const envelope: Envelope = { ...ENVELOPE, clusterId: 'first', toInstanceId: instanceId };
  assert.equal(network.inbound.identity().clusterId, null);
  network.inbound.admit(envelope);
  assert.equal(network.inbound.identity().clusterId, 'first');
  network.inbound.admit(envelope);
  assert.throws(() => network.inbound.admit({ ...envelope, clusterId: 'second' }), PeerRefusedError);
  await time.runTurns();
  assert.deepEqual(
    node.logStore.writes.filter((write) => write.startsWith('identity')),
    ['identity first'],
  );
  await node.shutdown();
  await node.start();
  assert.equal(node.runtime.identity.local.clusterId, 'first');
});

test('does not adopt the cluster of a peer that names the wrong store', async () => {
  const { node, network } = new ScriptedPeers();
  await node.start();
  // Only a cluster to which this node was added knows its instance ID.
  for (const toInstanceId of ['', 'store-2']) {
    assert.throws(() => network.inbound.admit({ ...ENVELOPE, clusterId: 'other', toInstanceId }), PeerRefusedError);
    assert.equal(network.inbound.identity().clusterId, null);
  }
  assert.deepEqual(node.logStore.writes, []);
});

test('adopts no cluster ID from a rejected envelope', async () => {
  const { node, network } = new ScriptedPeers();
  await node.start();
  assert.throws(() => network.inbound.admit({ ...ENVELOPE, toInstanceId: 'another store' }), PeerRefusedError);
  assert.equal(network.inbound.identity().clusterId, null);
});

test('rejects connections and ignores messages after the node has stopped', async () => {
  const { node, network, time } = await new ScriptedPeers().form();
  await node.shutdown();
  assert.throws(() => network.inbound.admit(ENVELOPE), StoppedError);
  const request = encodeRequest('readIndex', {}, 10);
  await assert.rejects(network.inbound.request(2, request, { signal: new AbortController().signal }), StoppedError);
  const replies: unknown[] = [];
  const vote = { type: 'vote-request', term: 9, lastLogId: { term: 9, index: 9 }, transfer: false } as const;
  network.inbound.receive(2, vote, (reply) => replies.push(reply));
  await time.runTurns();
  assert.deepEqual(replies, []);
});

test('joins only one cluster, and resolves when its ID is durable', async () => {
  const { node, time } = new ScriptedPeers();
  await node.start();
  node.logStore.holdWrites();
  let isDurable = false;
  const joined = node.runtime.identity.join('c1').then(() => {
    isDurable = true;
  });
  await time.runTurns();
  assert.equal(isDurable, false);
  node.logStore.gate.release();
  await drive(time, joined);
  await node.runtime.identity.join('c2');
  assert.equal(node.runtime.identity.local.clusterId, 'c1');
});
