import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PeerRefusedError, UnreachableError } from '../../src/base/errors.ts';
import {
  type HandshakeOptions,
  type HandshakeResponse,
  PROTOCOL_MAX,
  PROTOCOL_MIN,
} from '../../src/base/ports/network.ts';
import type { FakeNode } from '../support/fake-node.ts';
import { ScriptedPeers } from '../support/scripted-peers.ts';

const codes = ({ runtime }: FakeNode): readonly string[] => runtime.health.read().reasons.map(({ code }) => code);

test('steps down and notifies a copy that responds at its address, and leads again only once it responds there itself', async () => {
  const { node, time, network } = await new ScriptedPeers().lead();
  const { env, group } = node.runtime;
  const probed: string[] = [];
  network.onHandshake = async (addr) => {
    probed.push(addr);
    return { ...network.inbound.identity(), startId: 'another' };
  };
  await time.until(() => codes(node).includes('COPIED_STORE'));
  await time.advance(3 * env.config.electionTimeoutMaxMs);
  assert.equal(group.status.role, 'follower');
  assert.deepEqual([...new Set(probed)], ['n1:1']);
  const notified = network.connections.find(({ peer }) => peer.nodeId === 1);
  assert.deepEqual([notified?.requests.length, notified?.isClosed], [1, true]);
  network.onHandshake = async (addr) => {
    throw new UnreachableError(addr, 'it was stopped');
  };
  await time.advance(30 * env.config.electionTimeoutMaxMs);
  assert.deepEqual([group.status.role, codes(node).includes('COPIED_STORE')], ['follower', true]);
  network.onHandshake = async () => network.inbound.identity();
  await time.until(() => group.status.role === 'leader');
  assert.deepEqual(codes(node), []);
});

test('rejects connections from a copy, stays ready, and warns until they stop', async () => {
  const { node, time, network } = await new ScriptedPeers().lead();
  const { instanceId, clusterId } = network.inbound.identity();
  const versions = { protocolMin: PROTOCOL_MIN, protocolMax: PROTOCOL_MAX };
  const envelope = { ...versions, clusterId, from: 1, fromInstanceId: instanceId, to: 1, toInstanceId: instanceId };
  assert.throws(() => network.inbound.admit(envelope), PeerRefusedError);
  assert.deepEqual([codes(node), node.runtime.health.read().ready], [['COPY_RUNNING'], true]);
  await time.until(() => codes(node).length === 0);
  assert.equal(node.isLeader, true);
});

test('does not mistake its own connection for a copy after taking over the address of another member', async () => {
  const { node, network } = await new ScriptedPeers().lead();
  const { instanceId, clusterId } = network.inbound.identity();
  const versions = { protocolMin: PROTOCOL_MIN, protocolMax: PROTOCOL_MAX };
  const envelope = { ...versions, clusterId, from: 1, fromInstanceId: instanceId, to: 2, toInstanceId: 'store-2' };
  assert.throws(() => network.inbound.admit(envelope), { reason: 'node' });
  assert.deepEqual(codes(node), []);
});

test('reports nothing if the node itself or an unrelated store responds at its address', async () => {
  const { node, time, network } = await new ScriptedPeers().lead();
  const { config } = node.runtime.env;
  for (const other of [{}, { instanceId: 'another store', startId: 'another' }]) {
    let responses = 0;
    network.onHandshake = async () => {
      responses += 1;
      return { ...network.inbound.identity(), ...other };
    };
    await time.until(() => responses > 1);
    await time.advance(config.heartbeatIntervalMs);
    assert.deepEqual(codes(node), []);
  }
});

test('a known copy does not announce its own address to the members', async () => {
  const { node, time, network } = await new ScriptedPeers().lead();
  const own = network.inbound.identity();
  const response = network.inbound.handshakeResponse();
  const calls: string[] = [];
  Object.assign(network, {
    async handshake(addr: string, { caller }: HandshakeOptions): Promise<HandshakeResponse> {
      calls.push(caller === undefined ? addr : 'call back');
      const nodeId = Number(addr[1]);
      return {
        ...response,
        ...(nodeId === own.nodeId ? { startId: 'another' } : { nodeId, instanceId: `store-${nodeId}` }),
      };
    },
  });
  await time.until(() => codes(node).includes('COPIED_STORE'));
  await time.advance(10 * node.runtime.env.config.electionTimeoutMaxMs);
  assert.deepEqual([calls.includes('n2:1'), calls.includes('call back')], [true, false]);
});

test('a known copy refuses the other members, so that it gives no vote', async () => {
  const { node, time, network } = await new ScriptedPeers().lead();
  const { instanceId, clusterId } = network.inbound.identity();
  const versions = { protocolMin: PROTOCOL_MIN, protocolMax: PROTOCOL_MAX };
  const envelope = { ...versions, clusterId, from: 2, fromInstanceId: 'store-2', to: 1, toInstanceId: instanceId };
  network.inbound.admit(envelope);
  network.onHandshake = async () => ({ ...network.inbound.identity(), startId: 'another' });
  await time.until(() => codes(node).includes('COPIED_STORE'));
  assert.throws(() => network.inbound.admit(envelope), /COPIED_STORE/);
});
