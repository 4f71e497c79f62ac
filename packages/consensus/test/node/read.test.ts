/** Reads through any node, at each consistency level. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import {
  BusyError,
  NoClusterError,
  NotLeaderError,
  QuorumNotEnoughError,
  TimeoutError,
} from '../../src/base/errors.ts';
import type { Network, PeerConnection } from '../../src/base/ports/network.ts';
import { Status } from '../../src/core/status.ts';
import { type KvNode, startCluster } from '../support/cluster.ts';
import { virtualPorts } from '../support/fake-ports.ts';
import { override } from '../support/override.ts';

const failureOf = async (call: Promise<unknown>): Promise<unknown> =>
  await call.then(
    () => null,
    (e: unknown) => e,
  );

/** Returns the number of heartbeat rounds that a leader has started. */
async function roundsOf(node: KvNode): Promise<number> {
  return await node.raft.withRaftState((status) => {
    const { role } = Status.stateOf(status);
    return role.name === 'leader' ? role.leader.rounds.current : Number.NaN;
  });
}

describe('linearizable reads', () => {
  test('see every previously acknowledged write, on every node', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2], learners: [3] });
    for (let value = 1; value <= 50; value += 1) {
      await cluster.node(1).propose({ key: 'a', value });
      const values = await Promise.all(cluster.ids.map((id) => cluster.node(id).read(() => cluster.value(id, 'a'))));
      assert.deepEqual(values, [value, value, value]);
    }
    const readLogId = await cluster.node(3).ensureLinearizable();
    assert.deepEqual(readLogId, cluster.node(1).metrics().committed);
    assert.ok(cluster.node(3).metrics().lastApplied.index >= readLogId.index);
  });

  test('share one ReadIndex request when they wait together on a follower', async (t) => {
    let requestCount = 0;
    const counting = (network: Network): Network =>
      override(network, {
        connect: (peer, events) => {
          const connection = network.connect(peer, events);
          const request: PeerConnection['request'] = (call, options) => {
            requestCount += call.method === 'readIndex' ? 1 : 0;
            return connection.request(call, options);
          };
          return override(connection, { request });
        },
      });
    const cluster = await startCluster(t, {
      ids: [1, 2],
      config: { maxPendingReads: 300 },
      adapt: (parts, id) => (id === 2 ? { ...parts, network: counting(parts.network) } : parts),
    });
    const node = cluster.node(2);
    const reads = Array.from({ length: 300 }, () => node.read(() => cluster.value(2, 'a')));
    assert.ok((await failureOf(node.read(() => 1))) instanceof BusyError);
    await Promise.all(reads);
    assert.equal(requestCount, 2);
  });

  test('succeed once a leader that hangs has been replaced', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    await cluster.node(1).propose({ key: 'a', value: 1 });
    cluster.hang(1);
    assert.equal(await cluster.node(2).read(() => cluster.value(2, 'a')), 1);
  });

  test('succeed across a leader change', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    await cluster.node(1).propose({ key: 'a', value: 1 });
    cluster.isolate(1);
    // Node 1 still considers itself the leader. It must not serve the read from its own state.
    const outdated = failureOf(cluster.node(1).read(() => cluster.value(1, 'a'), { timeoutMs: 900 }));
    const value = await cluster.node(2).read(() => cluster.value(2, 'a'));
    assert.equal(value, 1);
    await cluster.node(3).propose({ key: 'a', value: 2 });
    const error = await outdated;
    assert.ok(error instanceof NotLeaderError || error instanceof QuorumNotEnoughError, String(error));
    assert.equal(error.retry, 'safe');
    const healed = cluster.node(1).read(() => cluster.value(1, 'a'));
    cluster.heal();
    assert.equal(await healed, 2);
  });

  test('are retried until the deadline on a leader without a quorum, at most once per heartbeat', async (t) => {
    const cluster = await startCluster(t, {
      ids: [1, 2, 3],
      config: { electionTimeoutMinMs: 2000, electionTimeoutMaxMs: 4000 },
    });
    cluster.hang(2);
    cluster.hang(3);
    const before = await roundsOf(cluster.node(1));
    const startedMs = cluster.ports.clock.nowMs();
    const error = await failureOf(cluster.node(1).read(() => 1, { timeoutMs: 500 }));
    assert.ok(error instanceof QuorumNotEnoughError || error instanceof TimeoutError, String(error));
    assert.ok(cluster.ports.clock.nowMs() - startedMs >= 400);
    const rounds = (await roundsOf(cluster.node(1))) - before;
    assert.ok(rounds <= 30, `${rounds} rounds in ten heartbeat intervals`);
  });

  test('fail immediately on a node that belongs to no cluster', async (t) => {
    const cluster = await startCluster(t, { ids: [1], isFormed: false });
    const error = await failureOf(cluster.node(1).read(() => 1, { timeoutMs: 60_000 }));
    assert.ok(error instanceof NoClusterError);
  });

  test('reject an asynchronous query, and pass on what a query throws', async (t) => {
    const cluster = await startCluster(t, { ids: [1] });
    const node = cluster.node(1);
    await assert.rejects(
      node.read(async () => 1),
      TypeError,
    );
    await assert.rejects(
      node.read(() => {
        throw new Error('of the query');
      }),
      /of the query/,
    );
  });
});

describe('weaker consistency levels', () => {
  test('stale reads contact no other node, and work without a leader', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2] });
    await cluster.node(1).propose({ key: 'a', value: 1 });
    await cluster.applied(3);
    await cluster.stop(1);
    assert.equal(await cluster.node(2).read(() => cluster.value(2, 'a'), { consistency: 'stale' }), 1);
  });

  test('reads with maxAgeMs respect the bound, and need only an occasional round', async (t) => {
    let offsetMs = 0;
    const time = virtualPorts(t).clock;
    const clock = override(time, { nowMs: () => time.nowMs() + offsetMs });
    const cluster = await startCluster(t, { ids: [1, 2, 3], ports: { clock } });
    for (const id of cluster.ids) {
      cluster.node(id).raft.runtimeConfig().tick(false);
    }
    const node = cluster.node(1);
    const options = { consistency: 'stale', maxAgeMs: 10_000 } as const;
    await node.read(() => 1, options);
    const before = await roundsOf(node);
    await node.read(() => 1, options);
    assert.equal(await roundsOf(node), before, 'fresh enough from the read before');
    offsetMs += 20_000;
    await node.read(() => 1, options);
    assert.equal(await roundsOf(node), before + 1);
    await assert.rejects(
      node.read(() => 1, { maxAgeMs: 10 }),
      TypeError,
    );
    await assert.rejects(
      node.read(() => 1, { consistency: 'stale', maxAgeMs: -1 }),
      RangeError,
    );
  });

  test('atLeast reads wait until the position is applied locally', async (t) => {
    const cluster = await startCluster(t, { ids: [1], learners: [2] });
    cluster.cut(1, 2);
    const { logId } = await cluster.node(1).raft.clientWrite({ key: 'a', value: 1 });
    const byLogId = cluster.node(2).read(() => cluster.value(2, 'a'), { consistency: { atLeast: logId } });
    const byIndex = cluster.node(2).read(() => cluster.value(2, 'a'), { consistency: { atLeast: logId.index } });
    const tooFar = failureOf(cluster.node(2).read(() => 1, { consistency: { atLeast: 1000 }, timeoutMs: 50 }));
    assert.equal(cluster.value(2, 'a'), undefined);
    assert.ok((await tooFar) instanceof TimeoutError);
    cluster.heal();
    assert.deepEqual(await Promise.all([byLogId, byIndex]), [1, 1]);
    await assert.rejects(
      cluster.node(2).read(() => 1, { consistency: { atLeast: -1 } }),
      RangeError,
    );
  });

  test('leader reads need no round, and are rejected on followers and on an isolated leader', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    await cluster.node(1).propose({ key: 'a', value: 1 });
    for (const id of cluster.ids) {
      cluster.node(id).raft.runtimeConfig().tick(false);
    }
    const before = await roundsOf(cluster.node(1));
    assert.equal(await cluster.node(1).read(() => cluster.value(1, 'a'), { consistency: 'leader' }), 1);
    assert.equal(await roundsOf(cluster.node(1)), before);
    const error = await failureOf(cluster.node(2).read(() => 1, { consistency: 'leader' }));
    assert.ok(error instanceof NotLeaderError);
    assert.equal(error.leaderId, 1);
    for (const id of cluster.ids) {
      cluster.node(id).raft.runtimeConfig().tick(true);
    }
    cluster.isolate(1);
    await cluster
      .node(1)
      .wait()
      .metrics(() => !cluster.node(1).isLeader(), 'the leader to know that it is alone');
    assert.ok((await failureOf(cluster.node(1).read(() => 1, { consistency: 'leader' }))) instanceof NotLeaderError);
  });

  test('lease reads need a round only on a follower or after the lease has expired', async (t) => {
    let offsetMs = 0;
    const time = virtualPorts(t).clock;
    const clock = override(time, { nowMs: () => time.nowMs() + offsetMs });
    const cluster = await startCluster(t, {
      ids: [1, 2, 3],
      config: { leaseReads: true, electionTimeoutMinMs: 5000, electionTimeoutMaxMs: 9000 },
      ports: { clock },
    });
    await cluster.node(1).ensureLinearizable();
    for (const id of cluster.ids) {
      cluster.node(id).raft.runtimeConfig().tick(false);
    }
    await cluster.node(1).propose({ key: 'a', value: 1 });
    const before = await roundsOf(cluster.node(1));
    const read = (id: number) => cluster.node(id).read(() => cluster.value(id, 'a'), { consistency: 'lease' });
    assert.equal(await read(1), 1);
    assert.equal(await roundsOf(cluster.node(1)), before);
    offsetMs += 60_000;
    assert.equal(await read(1), 1);
    assert.equal(await roundsOf(cluster.node(1)), before + 1);
    assert.equal(await read(2), 1);
  });

  test('lease reads resolve immediately, but a loop of them does not starve the event loop', async (t) => {
    const config = { leaseReads: true, electionTimeoutMinMs: 5000, electionTimeoutMaxMs: 9000 };
    let heldMs: number | null = null;
    const time = virtualPorts(t).clock;
    const clock = override(time, { nowMs: () => heldMs ?? time.nowMs() });
    const node = (await startCluster(t, { ids: [1, 2, 3], config, ports: { clock } })).node(1);
    await node.ensureLinearizable();
    const readsInOneTurn = async (costMs: number): Promise<number> => {
      let hadTurn = false;
      time.scheduleImmediate(() => {
        hadTurn = true;
      });
      let reads = 0;
      for (heldMs = time.nowMs(); !(await node.read(() => hadTurn, { consistency: 'lease' })); reads += 1) {
        heldMs += costMs;
      }
      heldMs = null;
      return reads;
    };
    assert.deepEqual([await readsInOneTurn(0), await readsInOneTurn(1.5)], [1024, 2]);
  });

  test('lease reads fall back to linearizable reads when leases are disabled', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2] });
    await cluster.node(1).propose({ key: 'a', value: 1 });
    assert.equal(await cluster.node(1).read(() => cluster.value(1, 'a'), { consistency: 'lease' }), 1);
  });
});
