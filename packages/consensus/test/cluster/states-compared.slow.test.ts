/** A diverged state is detected and fenced. These nodes compare only snapshots, whose timing a test can control. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Deadline } from '../../src/base/deadline.ts';
import { HEALTH_WARNINGS } from '../../src/base/telemetry/health-reason.ts';
import { RETAINED_CHECKSUMS } from '../../src/codec/rpc/node-report.ts';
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

/** Waits for the node's STATE_DIVERGED message. */
async function divergenceMessage({ time }: FakeCluster, node: FakeNode): Promise<string> {
  await time.until(() => divergences(node).length > 0);
  return divergences(node)[0] ?? '';
}

async function converged({ time, nodes, leader }: FakeCluster): Promise<void> {
  const { state } = leader.stateMachine;
  await time.until(() => [...nodes.values()].every(({ stateMachine }) => stateMachine.state.join() === state.join()));
}

test('detects a diverged follower, which stays fenced until it is given another state', async () => {
  const cluster = await formed([1, 2, 3]);
  const { time } = cluster;
  await writeMany(cluster, 'a');
  const [wrong] = cluster.followers;
  assert.ok(wrong !== undefined);
  await time.advance(2000);
  wrong.stateMachine.state[3] = 'bit flip';
  await writeMany(cluster, 'b');
  assert.match(await divergenceMessage(cluster, wrong), /after entry \d+:20 /);
  const differ = cluster.leader.eventsOf('states-differ').at(-1);
  assert.deepEqual([differ?.at.index, differ?.checksums.size], [20, 3]);
  await time.advance(5000);
  assert.deepEqual([codes(wrong), wrong.stateMachine.state[3]], [['STATE_DIVERGED'], 'bit flip']);
  const deadline = new Deadline(time, {}, 5000);
  await drive(time, wrong.runtime.stateReplacement.run({ from: cluster.leader.id, to: [wrong.id] }, deadline));
  await converged(cluster);
  await writeMany(cluster, 'c');
  await time.advance(2000);
  await converged(cluster);
  for (const node of cluster.nodes.values()) {
    assert.deepEqual(codes(node), []);
  }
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
  await cluster.close();
});

test('stores no verdict while the states agree', async (t) => {
  const cluster = await formed([1, 2, 3]);
  const saves = [...cluster.nodes.values()].map(({ snapshotStore }) => t.mock.method(snapshotStore, 'saveVerdict'));
  await writeMany(cluster, 'a');
  await cluster.time.advance(2000);
  assert.deepEqual(
    saves.map(({ mock }) => mock.callCount()),
    [0, 0, 0],
  );
  await cluster.close();
});

test('does not fence a follower that has discarded the checksum that a late response refers to', async (t) => {
  const cluster = await formed([1, 2, 3]);
  const { time, leader, followers } = cluster;
  await writeMany(cluster, 'a');
  await time.advance(2000);
  const { coordinator } = leader.runtime;
  const handleReport = coordinator.handleReport.bind(coordinator);
  const released = Promise.withResolvers<void>();
  t.mock.method(coordinator, 'handleReport', async (...given: Parameters<typeof handleReport>) => {
    const response = await handleReport(...given);
    await released.promise;
    return response;
  });
  for (let count = 0; count < 2 * RETAINED_CHECKSUMS; count += 1) {
    await writeMany(cluster, 'b');
    await time.advance(10);
  }
  released.resolve();
  await time.advance(2000);
  assert.deepEqual(followers.map(codes), [[], []]);
  await cluster.close();
});

test('transfers leadership away from a diverged leader', async () => {
  const cluster = await formed([1, 2, 3]);
  const { time, leader: wrong } = cluster;
  wrong.stateMachine.state[0] = 'bit flip';
  await writeMany(cluster, 'a');
  await divergenceMessage(cluster, wrong);
  await cluster.elected([2, 3]);
  await time.advance(5000);
  assert.deepEqual([wrong.isLeader, codes(wrong)], [false, ['STATE_DIVERGED']]);
  await cluster.close();
});

test('only the leader goes on serving if the states of two voters differ', async () => {
  const cluster = await formed([1, 2]);
  const { time } = cluster;
  cluster.leader.stateMachine.state[0] = 'bit flip';
  await writeMany(cluster, 'a');
  await time.until(() => cluster.leader.eventsOf('states-differ').length > 0);
  await time.advance(5000);
  assert.deepEqual([cluster.leader, ...cluster.followers].map(codes), [[], ['STATE_DIVERGED']]);
  assert.equal(cluster.leader.eventsOf('states-differ').length, 1);
  await cluster.close();
});
