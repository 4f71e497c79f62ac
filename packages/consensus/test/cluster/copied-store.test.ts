import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PeerRefusedError, UnreachableError } from '../../src/base/errors.ts';
import { PROTOCOL_MAX, PROTOCOL_MIN } from '../../src/ports/network.ts';
import type { FakeNode } from '../support/fake-node.ts';
import { ScriptedPeers } from '../support/scripted-peers.ts';

const codes = ({ runtime }: FakeNode): readonly string[] =>
  runtime.context.health.read().reasons.map(({ code }) => code);

test('a leader that finds its own store at its address steps down, tells it, and may lead again when it is gone', async () => {
  const { node, time, network } = await new ScriptedPeers().lead();
  const { context, group } = node.runtime;
  const asked: string[] = [];
  network.onHandshake = async (addr) => {
    asked.push(addr);
    return { ...network.inbound.identity(), startId: 'another' };
  };
  await time.until(() => codes(node).includes('COPIED_STORE'));
  await time.advance(3 * context.config.electionTimeoutMaxMs);
  assert.equal(group.status.role, 'follower');
  assert.deepEqual([...new Set(asked)], ['n1:1']);
  const told = network.connections.find(({ peer }) => peer.nodeId === 1);
  assert.deepEqual([told?.requests.length, told?.isClosed], [1, true]);
  network.onHandshake = async (addr) => {
    throw new UnreachableError(addr, 'it was stopped');
  };
  await time.until(() => group.status.role === 'leader');
  assert.deepEqual(codes(node), []);
});

test('a node that its copy writes to refuses it and is not ready, until it hears no more of it', async () => {
  const { node, time, network } = await new ScriptedPeers().lead();
  const { instanceId, clusterId } = network.inbound.identity();
  const versions = { protocolMin: PROTOCOL_MIN, protocolMax: PROTOCOL_MAX };
  const envelope = { ...versions, clusterId, from: 1, fromInstanceId: instanceId, to: 1, toInstanceId: instanceId };
  assert.throws(() => network.inbound.admit(envelope), PeerRefusedError);
  assert.deepEqual(codes(node), ['COPIED_STORE']);
  await time.until(() => codes(node).length === 0);
  assert.equal(node.isLeader, true);
});

test('a node that got the address of another member meets itself there, and not a copy', async () => {
  const { node, network } = await new ScriptedPeers().lead();
  const { instanceId, clusterId } = network.inbound.identity();
  const versions = { protocolMin: PROTOCOL_MIN, protocolMax: PROTOCOL_MAX };
  const envelope = { ...versions, clusterId, from: 1, fromInstanceId: instanceId, to: 2, toInstanceId: 'store-2' };
  assert.throws(() => network.inbound.admit(envelope), { reason: 'node' });
  assert.deepEqual(codes(node), []);
});

test('a node that finds itself at its address, or another store, says nothing', async () => {
  const { node, time, network } = await new ScriptedPeers().lead();
  const { config } = node.runtime.context;
  for (const other of [{}, { instanceId: 'another store', startId: 'another' }]) {
    let answers = 0;
    network.onHandshake = async () => {
      answers += 1;
      return { ...network.inbound.identity(), ...other };
    };
    await time.until(() => answers > 1);
    await time.advance(config.heartbeatIntervalMs);
    assert.deepEqual(codes(node), []);
  }
});
