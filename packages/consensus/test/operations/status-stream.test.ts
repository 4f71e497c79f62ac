/** The data of the dashboard: the leader's view on every node, and the history of writes. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { describe, test } from 'node:test';
import { BUCKET_ENDS_MS } from '../../src/base/telemetry/histogram.ts';
import { LIBRARY_VERSION } from '../../src/codec/rpc/node-report.ts';
import { StatusReader } from '../../src/operations/status-stream.ts';
import { startVirtualCluster } from '../client/virtual-cluster.ts';
import { writeMany } from '../support/cluster.ts';

describe("the leader's view", () => {
  test('is the same on a follower, on a learner and on the leader', async (t) => {
    const { cluster, time, run } = await startVirtualCluster(t);
    await run(writeMany(cluster.node(1), 3));
    await run(cluster.node(3).raft.trigger().snapshot());
    await run(cluster.node(3).drain());
    await run(cluster.stop(4));
    await run(cluster.startNode(4));
    await time.advance(1000);
    const { committed, currentTerm } = cluster.node(1).metrics();
    for (const id of [1, 2, 4]) {
      const { status, leader, leaderError } = await run(new StatusReader(cluster.node(id).raft).next());
      assert.deepEqual([status.nodeId, leaderError], [id, null]);
      assert.ok(leader !== null && leader.ageMs < 100);
      const { nodeId, term, committedIndex, faultTolerance, members } = leader.status;
      assert.deepEqual([nodeId, term, committedIndex, faultTolerance], [1, currentTerm, committed.index, 0]);
      assert.deepEqual(
        members.map(({ health, isDrained, details }) => [health, isDrained, details?.reasons.map(({ code }) => code)]),
        [
          ['healthy', false, []],
          ['healthy', false, []],
          ['healthy', true, ['DRAINING']],
          ['healthy', false, []],
        ],
      );
      const { snapshotIndex, appliedIndex, libraryVersion } = members[2]?.details ?? {};
      assert.deepEqual([snapshotIndex, appliedIndex], [committed.index, committed.index]);
      assert.equal(libraryVersion, LIBRARY_VERSION);
    }
  });

  test('counts no voter whose connection has failed, and is not waited for once the leader has died', async (t) => {
    const { cluster, time, run } = await startVirtualCluster(t);
    const reader = new StatusReader(cluster.node(4).raft);
    await run(cluster.node(3).raft.shutdown());
    await time.advance(cluster.node(1).raft.runtime.env.config.heartbeatIntervalMs);
    assert.equal((await run(reader.next())).leader?.status.faultTolerance, 0);
    await run(cluster.node(1).raft.shutdown());
    await time.advance(cluster.node(4).raft.runtime.env.config.heartbeatIntervalMs);
    const askedMs = time.nowMs();
    assert.notEqual((await run(reader.next())).leaderError, null);
    assert.ok(time.nowMs() - askedMs < 100);
  });

  test('ages while the leader hangs, and is replaced by that of the next leader', async (t) => {
    const { cluster, time, run } = await startVirtualCluster(t);
    const reader = new StatusReader(cluster.node(4).raft);
    const first = await run(reader.next());
    assert.ok(first.leader?.history.some(({ message }) => message === 'node 1 leads in term 1'));
    assert.deepEqual((await run(reader.next())).leader?.history, [], 'each event is sent once');
    cluster.hang(1);
    const hungMs = time.nowMs();
    for (const id of [2, 3]) {
      cluster.node(id).raft.runtimeConfig().elect(false);
    }
    const stale = await run(reader.next());
    assert.equal(stale.leader?.status.nodeId, 1);
    assert.ok(stale.leader.ageMs >= time.nowMs() - hungMs - 1 && stale.leader.ageMs > 300);
    assert.notEqual(stale.leaderError, null);
    cluster.node(2).raft.runtimeConfig().elect(true);
    await time.advance(3000);
    const { leader, leaderError } = await run(reader.next());
    assert.equal(leaderError, null);
    assert.equal(leader?.status.nodeId, cluster.node(4).leaderId());
    assert.deepEqual([leader.history[0]?.number, leader.samples[0]?.number], [1, 1], 'the new leader sends all');
    const [former] = leader.status.members;
    assert.deepEqual([former?.health, former?.details], ['unreachable', null]);
  });

  test('comes from the new leader if it is elected during a call to a leader that hangs', async (t) => {
    const { cluster, run } = await startVirtualCluster(t);
    cluster.hang(1);
    const updates = await run(Promise.all([2, 3, 4].map((id) => new StatusReader(cluster.node(id).raft).next())));
    for (const { status, leader, leaderError } of updates) {
      assert.deepEqual([leaderError, leader?.status.nodeId], [null, status.leader?.id]);
    }
  });

  test('is missing on a node that knows no leader, or has stopped', async (t) => {
    const { cluster, time, run } = await startVirtualCluster(t);
    cluster.isolate(2);
    await time.advance(2000);
    await run(cluster.stop(3));
    for (const id of [2, 3]) {
      const { status, leader, leaderError } = await run(new StatusReader(cluster.node(id).raft).next());
      assert.deepEqual([status.nodeId, leader, typeof leaderError], [id, null, 'string']);
    }
  });

  test('names the version of the package', () => {
    const { version } = JSON.parse(readFileSync(new URL('../../package.json', import.meta.url), 'utf8'));
    assert.equal(LIBRARY_VERSION, version);
  });
});

describe('the history of writes', () => {
  test('covers writes through any member from before the reader began', async (t) => {
    const { cluster, time, run } = await startVirtualCluster(t);
    await time.advance(10_000);
    const { activity } = cluster.node(1).raft.runtime;
    const known = activity.samples.length;
    await run(writeMany(cluster.node(2), 40));
    await time.advance(10_000);
    const { leader } = await run(new StatusReader(cluster.node(3).raft).next());
    const samples = leader?.samples.slice(known) ?? [];
    const entries = samples.reduce((sum, { entriesPerSecond }) => sum + 2 * entriesPerSecond, 0);
    assert.equal(Math.round(entries), 40);
    assert.ok(samples.some(({ latencyP99Ms }) => latencyP99Ms !== null));
    assert.deepEqual([samples[0]?.entriesPerSecond, samples.at(-1)?.entriesPerSecond], [0, 0]);
  });

  test('has the 99th percentile of all members, and does not count their earlier writes', async (t) => {
    const { cluster, time } = await startVirtualCluster(t);
    const record = (id: number, count: number, ms: number): void => {
      for (let write = 0; write < count; write += 1) {
        cluster.node(id).raft.runtime.env.observer.record('propose.ms', ms);
      }
    };
    const { activity } = cluster.node(1).raft.runtime;
    activity.addLatencies(9, [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1000]);
    await time.advance(500);
    record(1, 97, 1);
    record(2, 2, 30);
    record(3, 1, 500);
    await time.advance(5000);
    assert.deepEqual(
      activity.samples.flatMap(({ latencyP99Ms }) => latencyP99Ms ?? []),
      [32],
    );
  });

  test('reports the highest bound for a latency beyond all buckets', async (t) => {
    const { cluster, time } = await startVirtualCluster(t);
    const { activity, env } = cluster.node(1).raft.runtime;
    await time.advance(500);
    env.observer.record('propose.ms', Number.MAX_SAFE_INTEGER);
    await time.advance(5000);
    assert.deepEqual(
      activity.samples.flatMap(({ latencyP99Ms }) => latencyP99Ms ?? []),
      BUCKET_ENDS_MS.slice(-1),
    );
  });

  test('does not count the entries that a restarted node catches up on', async (t) => {
    const { cluster, time, run } = await startVirtualCluster(t);
    await run(cluster.stop(3));
    await run(writeMany(cluster.node(1), 20));
    await run(cluster.startNode(3));
    await time.advance(5000);
    assert.equal(cluster.value(3, 'k'), 20);
    assert.deepEqual(
      cluster.node(3).raft.runtime.activity.samples.map(({ entriesPerSecond }) => entriesPerSecond),
      [0],
    );
  });

  test('does not grow while the cluster is idle, and is limited while it is busy', async (t) => {
    const { cluster, time } = await startVirtualCluster(t);
    const { activity, env } = cluster.node(1).raft.runtime;
    await time.advance(6000);
    const before = [...activity.samples];
    await time.advance(6000);
    assert.deepEqual(activity.samples, before);
    for (let interval = 0; interval < 400; interval += 1) {
      env.observer.record('propose.ms', 1);
      time.spend(2000);
      activity.tick();
    }
    assert.equal(activity.samples.length, 300);
    assert.equal(activity.samples.at(-1)?.atMs, Math.round(time.wallMs()));
  });
});
