/** The choice between the log and a snapshot for a peer that returns far behind the leader. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { type Cluster, startCluster } from '../../support/cluster.ts';

const VALUE = 'x'.repeat(1000);

/** A state of `keys` values, with a snapshot of it. A peer that lacks more than 10 values is far behind. */
async function startWith(t: TestContext, keys: number): Promise<Cluster> {
  const config = { snapshotLogsSinceLast: 0, snapshotLogBytesSinceLast: 10_500, maxInSnapshotLogToKeep: 1000 };
  const cluster = await startCluster(t, { ids: [1, 2, 3], config });
  await Promise.all(Array.from({ length: keys }, (_, key) => cluster.node(1).propose({ key: `${key}`, value: VALUE })));
  await cluster.applied(cluster.node(1).metrics().lastApplied.index);
  await cluster.node(1).raft.trigger().snapshot();
  await cluster.stop(3);
  return cluster;
}

/** Overwrites a key, so that the log grows and the state does not. */
async function overwrite(cluster: Cluster, count: number): Promise<void> {
  for (let left = count; left > 0; left -= 1) {
    await cluster.node(1).propose({ key: '0', value: VALUE.replace('x', `${left % 10}`) });
  }
}

/** Starts the peer again, and returns how many of the overwrites it has applied itself. */
async function catchUp(cluster: Cluster): Promise<number> {
  await cluster.startNode(3);
  await cluster.applied(cluster.node(1).metrics().lastApplied.index);
  const { journal, stateMachine } = cluster.member(3);
  assert.deepEqual(stateMachine.state, cluster.member(1).stateMachine.state);
  return journal.filter(({ request }) => request.value !== VALUE).length;
}

for (const [keys, missed, applied, what] of [
  [8, 9, 9, 'the log if it is within the tail, although the state is smaller'],
  [30, 25, 25, 'the log if that is smaller than the state'],
  [15, 25, 0, 'the current state if that is smaller than the log'],
] as const) {
  test(`a peer gets ${what}`, async (t) => {
    const cluster = await startWith(t, keys);
    await overwrite(cluster, missed);
    assert.equal(await catchUp(cluster), applied);
  });
}

test('a peer whose entries are purged gets the current state instead of an old snapshot and the log', async (t) => {
  const cluster = await startWith(t, 30);
  await overwrite(cluster, 20);
  await cluster.node(1).raft.trigger().snapshot();
  await overwrite(cluster, 15);
  assert.equal(await catchUp(cluster), 0);
});

test('a peer gets the log if the cheaper snapshot cannot be built', async (t) => {
  const cluster = await startWith(t, 15);
  const snapshot = t.mock.method(cluster.member(1).stateMachine, 'snapshot', () => Promise.reject(new Error('broken')));
  await overwrite(cluster, 25);
  assert.equal(await catchUp(cluster), 25);
  assert.equal(snapshot.mock.callCount(), 1);
});
