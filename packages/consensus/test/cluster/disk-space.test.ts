import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { Deadline } from '../../src/base/deadline.ts';
import { NoSpaceError } from '../../src/base/errors.ts';
import { DiskSpace } from '../../src/cluster/disk-space.ts';
import type { NodeId } from '../../src/core/ids.ts';
import { drain } from '../../src/node/methods/handover.ts';
import { drive, FakeCluster, watch } from '../support/fake-node.ts';

const MIN_FREE = 1000;

/** Three nodes whose free disk space is read from `free`. */
async function makeCluster(): Promise<{ readonly cluster: FakeCluster; readonly free: Map<NodeId, number> }> {
  const cluster = await new FakeCluster({ config: { minFreeDiskBytes: MIN_FREE } }).form();
  const free = new Map<NodeId, number>();
  for (const [id, { logStore }] of cluster.nodes) {
    logStore.freeBytes = async () => free.get(id) ?? 1e9;
  }
  return { cluster, free };
}

function healthOf(cluster: FakeCluster, id: NodeId): readonly unknown[] {
  const { ready, reasons } = cluster.node(id).runtime.health.read();
  return [ready, ...reasons.map(({ code }) => code)];
}

test('rejects writes but serves reads while no quorum has disk space, and then recovers', async () => {
  const { cluster, free } = await makeCluster();
  const { time, leader } = cluster;
  const [low, other] = cluster.followers.map(({ id }) => id);
  assert.ok(low !== undefined && other !== undefined);
  free.set(low, MIN_FREE - 1);
  await time.advance(1000);
  // One full disk does not block writes.
  await drive(time, leader.propose('a'));
  assert.deepEqual([healthOf(cluster, low), healthOf(cluster, leader.id)], [[true, 'NO_SPACE'], [true]]);
  free.set(other, 0);
  await time.advance(1000);
  await assert.rejects(leader.propose('b'), (error) => {
    assert.ok(error instanceof NoSpaceError && error.retry === 'safe');
    assert.deepEqual([[...error.nodes].sort(), error.minFreeBytes], [[low, other].sort(), MIN_FREE]);
    return true;
  });
  assert.deepEqual(healthOf(cluster, leader.id), [true, 'NO_SPACE']);
  await drive(time, leader.runtime.group.reads.position('read-index', { timeoutMs: 1000 }));
  free.clear();
  await time.advance(1000);
  await drive(time, leader.propose('c'));
  for (const id of cluster.nodes.keys()) {
    assert.deepEqual(healthOf(cluster, id), [true]);
  }
});

test('drains the voter with a low disk, but not one whose stop would end the writes', async () => {
  const { cluster, free } = await makeCluster();
  const { time, leader } = cluster;
  const [low, other] = cluster.followers;
  assert.ok(low !== undefined && other !== undefined);
  free.set(low.id, MIN_FREE - 1);
  await time.advance(1000);
  const refused = drain(other.runtime, new Deadline(time, {}, 5000));
  await Promise.all([assert.rejects(refused, { code: 'TIMEOUT', message: /disk space/ }), time.advance(6000)]);
  await Promise.all([drain(low.runtime, new Deadline(time, {}, 5000)), time.advance(6000)]);
  await low.shutdown();
  await time.advance(1000);
  await drive(time, leader.propose('a'));
});

for (const lateMs of [100, 3000]) {
  test(`resumes writes after an outdated report that arrives ${lateMs} ms late`, async () => {
    const { cluster, free } = await makeCluster();
    const { time, leader } = cluster;
    for (const { id } of cluster.followers) {
      free.set(id, 0);
    }
    await time.advance(1000);
    free.clear();
    await time.advance(lateMs);
    for (const { id, runtime } of cluster.followers) {
      await leader.runtime.coordinator.handleReport(id, { ...runtime.reporter.report(), hasDiskSpace: false });
    }
    await assert.rejects(leader.propose('a'), { code: 'NO_SPACE' });
    await time.advance(leader.runtime.env.config.electionTimeoutMaxMs);
    await drive(time, leader.propose('b'));
  });
}

test('does not count the disk space of an unreachable voter', async () => {
  const { cluster, free } = await makeCluster();
  const { time, leader } = cluster;
  const [dead, low] = cluster.followers;
  assert.ok(dead !== undefined && low !== undefined);
  await dead.shutdown();
  await time.advance(3000);
  await drive(time, leader.propose('a'));
  free.set(low.id, 0);
  await time.advance(1000);
  await assert.rejects(leader.propose('b'), { code: 'NO_SPACE' });
  assert.deepEqual(leader.runtime.health.read().reasons.length, 1);
});

test('rejects writes on a new leader too', async () => {
  const { cluster, free } = await makeCluster();
  const { time, leader } = cluster;
  for (const { id } of cluster.nodes.values()) {
    free.set(id, 0);
  }
  await time.advance(1000);
  await assert.rejects(leader.propose('a'), { code: 'NO_SPACE' });
  const [next] = cluster.followers;
  assert.ok(next !== undefined);
  await drive(time, leader.runtime.group.changes.transfer(next.id, { timeoutMs: 1000 }));
  await time.advance(1000);
  assert.equal(cluster.leader, next);
  await assert.rejects(next.propose('b'), { code: 'NO_SPACE' });
});

test('accepts writes while the measurement of free space hangs', async () => {
  const { cluster } = await makeCluster();
  const { time, leader } = cluster;
  for (const { logStore } of cluster.nodes.values()) {
    logStore.freeBytes = () => new Promise(() => undefined);
  }
  await time.advance(1000);
  const proposal = watch(leader.propose('a'));
  await time.runTurns();
  assert.equal(proposal.status(), 'fulfilled');
});

test('reports used disk space ten seconds after the start', async () => {
  const { cluster } = await makeCluster();
  const { time, leader } = cluster;
  assert.equal(leader.runtime.metrics().usedDiskBytes, null);
  await time.advance(11_000);
  assert.equal(leader.runtime.metrics().usedDiskBytes, 7);
});

test("counts a durable state's files as used, with their free pages", async () => {
  const { cluster } = await makeCluster();
  const { runtime, logStore, snapshotStore } = cluster.node(1);
  const inPlaceSnapshot = { flush: async () => undefined, sizeBytes: () => 500, reusableBytes: () => 30 };
  const diskSpace = new DiskSpace(runtime.env, { logStore, snapshotStore, stateMachine: { inPlaceSnapshot } });
  await cluster.time.advance(11_000);
  diskSpace.tick();
  await cluster.time.runTurns();
  assert.equal(diskSpace.usedBytes, 537);
});

test('logs once, and reports free space as unknown, while the disk cannot be measured', async () => {
  const { cluster } = await makeCluster();
  const { time, leader } = cluster;
  await time.advance(1000);
  const warn = mock.method(leader.runtime.env.logger, 'warn');
  leader.logStore.freeBytes = () => Promise.reject(new Error('EIO'));
  await time.advance(1000);
  assert.deepEqual(
    warn.mock.calls.map((call) => call.arguments[1]),
    [`node ${leader.id} cannot measure its disk space: Error: EIO`],
  );
  assert.equal(leader.runtime.metrics().freeDiskBytes, null);
});

test('a leader gives up the log that it holds for a snapshot before its disk is full, without a further snapshot', async (t) => {
  const cluster = await new FakeCluster({ config: { minFreeDiskBytes: MIN_FREE, maxInSnapshotLogToKeep: 0 } }).form();
  const { time, leader } = cluster;
  const follower = cluster.followers[0] ?? assert.fail();
  // As measured during the builds: enough for the held log, but not for yet another snapshot.
  let freeBytes = MIN_FREE + 5000;
  leader.logStore.freeBytes = async () => freeBytes;
  Object.defineProperty(leader.runtime.logStore, 'isDurable', { value: true });
  const writeAndCompact = async (): Promise<void> => {
    await Promise.all([leader.propose('x'.repeat(1000)), time.advance(200)]);
    await drive(time, leader.runtime.snapshots.builder.build());
    await time.advance(500);
  };
  const heldCount = (): number => leader.runtime.status.snapshot.index - leader.runtime.status.purged.index;
  await follower.shutdown();
  await writeAndCompact();
  t.mock.method(follower.snapshotStore, 'create', () => new Promise(() => undefined));
  await cluster.restart(follower.id);
  await time.advance(1000);
  await writeAndCompact();
  await writeAndCompact();
  assert.equal(heldCount(), 2);

  freeBytes = MIN_FREE + leader.runtime.snapshots.builder.stateBytes + 3000;
  await time.advance(500);
  assert.equal(heldCount(), 0);
  await Promise.all([leader.propose('accepted'), time.advance(200)]);
});
