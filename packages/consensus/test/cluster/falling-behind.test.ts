/** The health that a node reports while it is behind. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { drive, FakeCluster, type FakeNode } from '../support/fake-node.ts';

const codesOf = ({ runtime }: FakeNode): readonly string[] => runtime.health.read().reasons.map(({ code }) => code);

test('reports CATCHING_UP on a follower until it has applied the committed entries', async () => {
  const cluster = await new FakeCluster().form();
  const follower = cluster.node(2);
  follower.stateMachine.gate.hold('apply');
  await drive(cluster.time, cluster.leader.propose('a'));
  await cluster.time.advance(300);
  assert.deepEqual(codesOf(follower), [], 'a short delay is tolerated');
  await cluster.time.advance(1000);
  assert.deepEqual([follower.runtime.health.read().ready, codesOf(follower)], [false, ['CATCHING_UP']]);
  follower.stateMachine.gate.release();
  await cluster.time.advance(200);
  assert.deepEqual(codesOf(follower), []);
  await cluster.close();
});

test('reports CATCHING_UP after a restart as soon as the commit index is known, before the entries arrive', async () => {
  const cluster = await new FakeCluster().form();
  const { time, leader } = cluster;
  await cluster.node(2).shutdown();
  await drive(time, Promise.all(Array.from({ length: 1500 }, () => leader.propose('a'))));
  cluster.hub.delay({ minMs: 100, maxMs: 100 });
  const follower = await cluster.restart(2);
  await time.until(() => codesOf(follower).includes('CATCHING_UP'));
  assert.ok(follower.runtime.status.last.index < 1000);
  await time.until(() => codesOf(follower).length === 0);
  assert.ok(follower.runtime.appliedLogId.index > 1500);
  await cluster.close();
});

for (const outage of ['a restart', 'a partition'] as const) {
  test(`reports a follower as not ready after ${outage} until it has installed the snapshot`, async () => {
    const cluster = await new FakeCluster({ config: { snapshotLogsSinceLast: 5, maxInSnapshotLogToKeep: 0 } }).form();
    const { time, leader, hub } = cluster;
    hub.isolate(cluster.node(2).runtime.address);
    await time.advance(10_000);
    for (let count = 0; count < 20; count += 1) {
      await drive(time, leader.propose('a'));
    }
    await time.until(() => leader.runtime.status.purged.index > cluster.node(2).runtime.status.last.index);
    if (outage === 'a restart') {
      await cluster.node(2).shutdown();
      await cluster.restart(2);
    }
    const follower = cluster.node(2);
    const { index } = leader.runtime.status.committed;
    hub.heal();
    hub.delay({ minMs: 20, maxMs: 20 });
    const seen = new Set<string>();
    for (let ms = 0; ms < 5000 && follower.runtime.appliedLogId.index < index; ms += 5) {
      seen.add(codesOf(follower).join());
      await time.advance(5);
    }
    assert.deepEqual([...seen], ['NO_LEADER', 'CATCHING_UP']);
    await time.until(() => follower.runtime.health.read().ready);
    await cluster.close();
  });
}

test('reports a new leader and its follower as not ready until they have applied an entry of the new term', async () => {
  const cluster = await new FakeCluster().form();
  const nodes = [cluster.node(2), cluster.node(3)];
  for (const { stateMachine } of nodes) {
    stateMachine.gate.hold('apply');
  }
  const { term } = cluster.leader.runtime.status;
  await cluster.leader.shutdown();
  await cluster.time.until(() => nodes.every(({ runtime }) => runtime.status.committed.term > term));
  assert.deepEqual(nodes.map(codesOf), [['CATCHING_UP'], ['CATCHING_UP']]);
  for (const { stateMachine } of nodes) {
    stateMachine.gate.release();
  }
  await cluster.time.runTurns();
  assert.deepEqual(nodes.map(codesOf), [[], []]);
  await cluster.close();
});

test('reports the warning DISK_SLOW while log writes stay slow', async () => {
  const cluster = await new FakeCluster().form();
  const follower = cluster.node(2);
  follower.logStore.gate.hold('append');
  await drive(cluster.time, cluster.leader.propose('a'));
  await cluster.time.advance(1000);
  assert.deepEqual(codesOf(follower), [], 'a short delay is tolerated');
  await cluster.time.advance(5000);
  assert.deepEqual([follower.runtime.health.read().ready, codesOf(follower)], [true, ['DISK_SLOW']]);
  const { history } = follower.runtime.registry;
  assert.equal(history.filter(({ message }) => message.startsWith('a write to the log is slow')).length, 1);
  follower.logStore.gate.release();
  await cluster.time.advance(6000);
  assert.deepEqual(codesOf(follower), []);
  await cluster.close();
});
