/** The readiness that a node reports to load balancers. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { StorageError } from '../../src/base/errors.ts';
import type { NodeEvent } from '../../src/base/telemetry/events.ts';
import { type KvNode, startCluster } from '../support/cluster.ts';
import { FakeCluster } from '../support/fake-node.ts';
import { ScriptedPeers } from '../support/scripted-peers.ts';

const codes = (node: { health(): ReturnType<KvNode['health']> }): readonly string[] => {
  const { ready, reasons } = node.health();
  assert.equal(ready, reasons.length === 0);
  return reasons.map(({ code }) => code);
};

describe('health', () => {
  test('reports members of a cluster with a leader as ready, and a node without a cluster as not ready', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2], learners: [3], spares: [4] });
    for (const id of [1, 2, 3]) {
      assert.deepEqual(codes(cluster.node(id)), []);
    }
    const [reason] = cluster.node(4).health().reasons;
    assert.equal(reason?.code, 'NO_CLUSTER');
    assert.match(reason?.message ?? '', /addVoter/);
  });

  test('reports no node as ready without a quorum', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    await Promise.all([2, 3].map((id) => cluster.stop(id)));
    const node = cluster.node(1);
    await node.wait().metrics(() => node.health().reasons.length > 0, 'this node to lose its quorum');
    assert.equal(node.health().ready, true, 'an election may still succeed');
    await node.wait().metrics(() => !node.health().ready, 'this node to become unready');
    assert.deepEqual(codes(cluster.node(1)), ['NO_LEADER']);
  });

  test('keeps a node ready while it waits for a new leader, for three election timeouts', async () => {
    const cluster = await new FakeCluster().form();
    const { time, hub, leader } = cluster;
    const { health, env } = cluster.node(2).runtime;
    const timeoutMs = env.config.electionTimeoutMaxMs;
    await time.advance(timeoutMs);
    hub.delay({ minMs: 20, maxMs: 20 });
    hub.isolate(leader.runtime.address);
    const seen = new Set<string>();
    for (let ms = 0; ms < 3 * timeoutMs; ms += 5) {
      const { ready, reasons } = health.readForProbe();
      seen.add(`${ready} ${reasons.map(({ code }) => code)}`);
      await time.advance(5);
    }
    assert.deepEqual([...seen], ['true ', 'true NO_LEADER', 'true CATCHING_UP']);
    await time.advance(timeoutMs + 1);
    assert.equal(leader.runtime.health.readForProbe().ready, false, 'the isolated node');
    health.state('CATCHING_UP', 'apply is too slow');
    assert.equal(health.readForProbe().ready, false, 'a slow node');
    await cluster.close();
  });

  test('reports NOT_MEMBER on a removed member', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    await cluster.node(1).removeMember(3);
    await cluster
      .node(3)
      .wait()
      .metrics(() => !cluster.node(3).health().ready, 'node 3 to learn it');
    assert.deepEqual(codes(cluster.node(3)), ['NOT_MEMBER']);
  });

  test('distinguishes a shutdown from a fatal error', async (t) => {
    const onApply = ({ value }: { value: unknown }, id: number): void => {
      if (value === 'bad' && id === 2) {
        throw new StorageError('no such file');
      }
    };
    const cluster = await startCluster(t, { ids: [1, 2, 3], onApply, fatalApplyErrors: true });
    await cluster.node(1).propose({ key: 'a', value: 'bad' });
    await cluster
      .node(2)
      .wait()
      .metrics(({ stopped }) => stopped !== null, 'node 2 to stop')
      .catch(() => undefined);
    assert.deepEqual(codes(cluster.node(2)), ['FATAL']);
    assert.match(cluster.node(2).health().reasons[0]?.message ?? '', /no such file/);
    await cluster.node(3).shutdown();
    assert.deepEqual(codes(cluster.node(3)), ['STOPPED']);
  });

  test('reports NO_LEADER on a follower that cannot campaign', async () => {
    const { node, time } = await new ScriptedPeers().follow();
    const { health } = node.runtime;
    assert.ok(health.read().reasons.every(({ code }) => code !== 'NO_LEADER'));
    node.runtime.group.post({ type: 'switch', tick: false, heartbeat: true, elect: false });
    await time.advance(node.runtime.env.config.electionTimeoutMaxMs + 1);
    assert.deepEqual(
      health.read().reasons.map(({ code }) => code),
      ['NO_LEADER'],
    );
  });

  test('emits one event for a repeated reason, and keeps the reason until it is withdrawn', async () => {
    const { node } = await new ScriptedPeers().lead();
    const { events } = node.runtime.env;
    const { health } = node.runtime;
    const seen: NodeEvent[] = [];
    events.listen((event) => seen.push(event));
    health.state('NOT_MEMBER', 'reported by a component');
    health.state('NOT_MEMBER', 'reported by a component');
    assert.deepEqual(health.read(), {
      ready: false,
      reasons: [{ code: 'NOT_MEMBER', message: 'reported by a component' }],
    });
    health.withdraw('NOT_MEMBER');
    health.withdraw('NOT_MEMBER');
    assert.equal(health.read().ready, true);
    assert.deepEqual(
      seen.map(({ type }) => type),
      ['reason-stated', 'reason-withdrawn'],
    );
  });
});
