/** A diverged state is detected and replaced. These nodes compare only snapshots, whose timing a test can control. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HEALTH_WARNINGS } from '../../src/base/telemetry/health-reason.ts';
import type { NodeId } from '../../src/core/ids.ts';
import { drive, FakeCluster, type FakeNode } from '../support/fake-node.ts';

/** Omits the warnings, which deployments.test.ts covers. */
const codes = ({ runtime }: FakeNode): readonly string[] =>
  runtime.health.read().reasons.flatMap(({ code }) => (HEALTH_WARNINGS.has(code) ? [] : [code]));

async function formed(ids: readonly NodeId[]): Promise<FakeCluster> {
  return await new FakeCluster({ ids, config: { snapshotLogsSinceLast: 10, maxInSnapshotLogToKeep: 2 } }).form();
}

/** Proposes up to the next index at which all nodes build a snapshot. The first two entries are not requests. */
async function writeMany(cluster: FakeCluster, text: string): Promise<void> {
  const { time, leader } = cluster;
  do {
    await drive(time, leader.propose(text));
  } while (leader.runtime.appliedLogId.index % 10 !== 0);
}

function divergences(node: FakeNode): readonly string[] {
  return node
    .eventsOf('reason-stated')
    .flatMap(({ reason }) => (reason.code === 'STATE_DIVERGED' ? [reason.message] : []));
}

/** Returns the node's STATE_DIVERGED message, even if its state has been repaired since. */
async function divergenceMessage({ time }: FakeCluster, node: FakeNode): Promise<string> {
  await time.until(() => divergences(node).length > 0);
  return divergences(node)[0] ?? '';
}

async function converged({ time, nodes, leader }: FakeCluster): Promise<void> {
  const { state } = leader.stateMachine;
  await time.until(() => [...nodes.values()].every(({ stateMachine }) => stateMachine.state.join() === state.join()));
}

test('detects a diverged follower, and replaces its state with that of the leader', async () => {
  const cluster = await formed([1, 2, 3]);
  const { time } = cluster;
  await writeMany(cluster, 'a');
  const [wrong] = cluster.followers;
  assert.ok(wrong !== undefined);
  await time.advance(2000);
  wrong.stateMachine.state[3] = 'bit flip';
  await writeMany(cluster, 'b');
  assert.match(await divergenceMessage(cluster, wrong), /after entry \d+:20 .*last matched after \d+:10/);
  const differ = cluster.leader.eventsOf('states-differ').at(-1);
  assert.deepEqual([differ?.at.index, differ?.checksums.size], [20, 3]);
  await time.until(() => codes(wrong).length === 0);
  await converged(cluster);
  await writeMany(cluster, 'c');
  await time.advance(2000);
  await converged(cluster);
  for (const node of cluster.nodes.values()) {
    assert.deepEqual(codes(node), []);
  }
  assert.equal(divergences(wrong).length, 1);
  await cluster.close();
});

test('detects a diverged follower that always reports before a majority exists', async () => {
  const cluster = await formed([1, 2, 3]);
  const { time } = cluster;
  const [wrong, slow] = cluster.followers;
  assert.ok(wrong !== undefined && slow !== undefined);
  wrong.stateMachine.state[0] = 'bit flip';
  for (const text of ['a', 'b']) {
    slow.snapshotStore.gate.hold('create');
    await writeMany(cluster, text);
    await time.advance(100);
    slow.snapshotStore.gate.release();
    await time.advance(10);
  }
  assert.match(divergences(wrong)[0] ?? 'not found', /after entry \d+:10 /);
  await converged(cluster);
  assert.equal(wrong.stateMachine.state[0], 'a');
  await cluster.close();
});

test('delays linearizable reads until a diverged state is replaced', async () => {
  const cluster = await formed([1, 2, 3]);
  const { time } = cluster;
  const [wrong] = cluster.followers;
  assert.ok(wrong !== undefined);
  wrong.stateMachine.state[0] = 'bit flip';
  cluster.leader.snapshotStore.gate.hold('latest');
  await writeMany(cluster, 'a');
  await divergenceMessage(cluster, wrong);
  assert.deepEqual(codes(wrong), ['STATE_DIVERGED']);
  const read = wrong.runtime.group.reads.whenApplied(1, { timeoutMs: 60_000 }).then(() => wrong.stateMachine.state[0]);
  await time.advance(1000);
  cluster.leader.snapshotStore.gate.release();
  await time.until(() => codes(wrong).length === 0);
  assert.equal(await drive(time, read), 'a');
  await cluster.close();
});

interface Restart {
  readonly ids: readonly NodeId[];
  /** The voters after the comparison. */
  readonly voters?: readonly NodeId[];
}

/** Node 2 knows that it has diverged. Node 1, the only node that may lead, has restarted and lost the result. */
async function divergedWithRestartedLeader({ ids, voters }: Restart): Promise<FakeCluster> {
  const cluster = await formed(ids);
  const { time, leader } = cluster;
  for (const { runtime } of cluster.followers) {
    runtime.switches.set('elect', false);
  }
  cluster.node(2).stateMachine.state[0] = 'bit flip';
  leader.snapshotStore.gate.hold('latest');
  await writeMany(cluster, 'a');
  await divergenceMessage(cluster, cluster.node(2));
  if (voters !== undefined) {
    const change = { type: 'replace-all-voters', ids: voters } as const;
    await drive(time, leader.runtime.group.changes.changeMembership(change, {}, { timeoutMs: 5000 }));
  }
  await leader.shutdown();
  leader.snapshotStore.gate.release();
  await cluster.restart(1);
  await cluster.elected([1]);
  return cluster;
}

const THREE = [1, 2, 3];
const FIVE = [1, 2, 3, 4, 5];

for (const [why, restart] of Object.entries({
  'must have been part of the majority': { ids: THREE },
  'is one of two voters, so that no majority can form': { ids: THREE, voters: [1, 2] },
})) {
  test(`repairs a diverged state at once if the restarted leader ${why}`, async () => {
    const cluster = await divergedWithRestartedLeader(restart);
    await cluster.time.until(() => codes(cluster.node(2)).length === 0);
    await cluster.time.until(
      () => cluster.node(2).stateMachine.state.join() === cluster.leader.stateMachine.state.join(),
    );
    await cluster.close();
  });
}

for (const [why, restart] of Object.entries({
  'has five voters': { ids: FIVE },
  'has other voters now': { ids: FIVE, voters: THREE },
})) {
  test(`delays the repair until the next comparison if the restarted leader ${why}`, async () => {
    const cluster = await divergedWithRestartedLeader(restart);
    await cluster.time.advance(5000);
    assert.deepEqual(codes(cluster.node(2)), ['STATE_DIVERGED']);
    await writeMany(cluster, 'b');
    await cluster.time.until(() => codes(cluster.node(2)).length === 0);
    assert.equal(cluster.node(2).stateMachine.state[0], 'a');
    await cluster.close();
  });
}

test('repairs one diverged node after the report of another has verified the leader (simulator seed 314867)', async () => {
  const cluster = await divergedWithRestartedLeader({ ids: FIVE });
  const late = [4, 5].map((id) => cluster.node(id).snapshotStore.gate);
  for (const gate of late) {
    gate.hold('create');
  }
  await writeMany(cluster, 'b');
  await cluster.time.advance(2000);
  assert.deepEqual(codes(cluster.node(2)), ['STATE_DIVERGED']);
  const report = cluster.node(3).runtime.reporter.report();
  const latest = report.checksums.at(-1);
  assert.equal(latest?.at.index, 20);
  // Simulates a node that learned the majority's checksum from an earlier leader.
  await cluster.leader.runtime.coordinator.handleReport(3, {
    ...report,
    checksums: [],
    divergedFrom: latest,
  });
  await cluster.time.until(() => codes(cluster.node(2)).length === 0);
  for (const gate of late) {
    gate.release();
  }
  await converged(cluster);
  await cluster.close();
});

test('transfers leadership away from a diverged leader, and replaces its state', async () => {
  const cluster = await formed([1, 2, 3]);
  const { time, leader: wrong } = cluster;
  wrong.stateMachine.state[0] = 'bit flip';
  await writeMany(cluster, 'a');
  await divergenceMessage(cluster, wrong);
  await time.until(() => !wrong.isLeader && codes(wrong).length === 0);
  assert.notEqual(cluster.leader, wrong);
  await converged(cluster);
  assert.ok(!cluster.leader.stateMachine.state.includes('bit flip'));
  await cluster.close();
});

test('repairs all states after a diverged leader has passed its state on (simulator seed 5014045)', async () => {
  const cluster = await formed([1, 2, 3, 4, 5, 6, 7]);
  const { time, leader: wrong } = cluster;
  for (const { id, runtime } of cluster.followers) {
    runtime.switches.set('elect', id === 2);
  }
  wrong.stateMachine.state[0] = 'bit flip';
  // Nodes 2 and 3 receive the leader's snapshot before node 7 completes the majority against it.
  const { gate } = cluster.node(7).snapshotStore;
  gate.hold('create');
  cluster.isolate(2);
  cluster.isolate(3);
  await writeMany(cluster, 'a');
  await time.advance(2000);
  cluster.heal();
  await time.until(() => [2, 3].every((id) => cluster.node(id).stateMachine.state[0] === 'bit flip'));
  gate.release();
  await time.until(() => cluster.node(2).isLeader);
  // Simulates a third such snapshot. The nodes other than node 1 are now split three to three.
  cluster.node(4).stateMachine.state[0] = 'bit flip';
  await writeMany(cluster, 'b');
  await time.advance(2000);
  assert.deepEqual(codes(wrong), ['STATE_DIVERGED']);

  cluster.node(5).runtime.switches.set('elect', true);
  await time.until(() => codes(wrong).length === 0);
  await writeMany(cluster, 'c');
  await converged(cluster);
  assert.equal(cluster.leader.stateMachine.state[0], 'a');
  await cluster.close();
});

test('only emits an event if the states of two voters differ', async () => {
  const cluster = await formed([1, 2]);
  const { time } = cluster;
  cluster.leader.stateMachine.state[0] = 'bit flip';
  await writeMany(cluster, 'a');
  await time.until(() => cluster.leader.eventsOf('states-differ').length > 0);
  await time.advance(5000);
  for (const node of cluster.nodes.values()) {
    assert.deepEqual(codes(node), []);
  }
  assert.equal(cluster.leader.eventsOf('states-differ').length, 1);
  await cluster.close();
});
