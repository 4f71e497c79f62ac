import assert from 'node:assert/strict';
import { test } from 'node:test';
import { UnreachableError } from '../../src/base/errors.ts';
import type { Network, PeerConnection } from '../../src/base/ports/network.ts';
import { drive, FakeCluster } from '../support/fake-node.ts';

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
