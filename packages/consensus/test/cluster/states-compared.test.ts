/** A state that went its own way is found, and replaced. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeId } from '../../src/core/ids.ts';
import { drive, FakeCluster, type FakeNode } from '../support/fake-node.ts';

const codes = ({ runtime }: FakeNode): readonly string[] =>
  runtime.context.health.read().reasons.map(({ code }) => code);

async function formed(ids: readonly NodeId[]): Promise<FakeCluster> {
  return await new FakeCluster({ ids, config: { snapshotLogsSinceLast: 10, maxInSnapshotLogToKeep: 2 } }).form();
}

/** Up to the next entry after which all build a snapshot; the first two are not requests. */
async function writeMany(cluster: FakeCluster, text: string): Promise<void> {
  const { time, leader } = cluster;
  do {
    await drive(time, leader.propose(text));
  } while (leader.runtime.appliedLogId.index % 10 !== 0);
}

/** What the node said of its state, also if it is right again by now. */
async function foundWrong({ time }: FakeCluster, node: FakeNode): Promise<string> {
  await time.until(() => node.eventsOf('reason-stated').length > 0);
  const [event] = node.eventsOf('reason-stated');
  assert.equal(event?.reason.code, 'STATE_DIVERGED');
  return event.reason.message;
}

async function converged({ time, nodes, leader }: FakeCluster): Promise<void> {
  const { state } = leader.stateMachine;
  await time.until(() => [...nodes.values()].every(({ stateMachine }) => stateMachine.state.join() === state.join()));
}

test('a follower whose state differs is found, is not ready, and gets that of the leader', async () => {
  const cluster = await formed([1, 2, 3]);
  const { time } = cluster;
  await writeMany(cluster, 'a');
  const [wrong] = cluster.followers;
  assert.ok(wrong !== undefined);
  await time.advance(2000);
  wrong.stateMachine.state[3] = 'bit flip';
  await writeMany(cluster, 'b');
  assert.match(await foundWrong(cluster, wrong), /after entry \d+:20 .*still was after \d+:10/);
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
  assert.equal(wrong.eventsOf('reason-stated').length, 1);
  await cluster.close();
});

test('a wrong follower that always asks before there is a majority is found while writes go on', async () => {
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
  assert.match(wrong.eventsOf('reason-stated')[0]?.reason.message ?? 'not found', /after entry \d+:10 /);
  await converged(cluster);
  assert.equal(wrong.stateMachine.state[0], 'a');
  await cluster.close();
});

test('reads that must be right wait until a wrong state was replaced', async () => {
  const cluster = await formed([1, 2, 3]);
  const { time } = cluster;
  const [wrong] = cluster.followers;
  assert.ok(wrong !== undefined);
  wrong.stateMachine.state[0] = 'bit flip';
  cluster.leader.snapshotStore.gate.hold('latest');
  await writeMany(cluster, 'a');
  await foundWrong(cluster, wrong);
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
  /** Those that vote in the end. */
  readonly voters?: readonly NodeId[];
  /** Is the leader's snapshot still the one that was compared? */
  readonly hasSnapshot: boolean;
  /** Does that snapshot have another checksum than the majority's? */
  readonly isWrong?: boolean;
}

/** Node 2 knows that it is wrong, and node 1, which alone may lead, has forgotten how the comparison ended. */
async function wrongBesideRestartedLeader({ ids, voters, hasSnapshot, isWrong }: Restart): Promise<FakeCluster> {
  const cluster = await formed(ids);
  const { time, leader } = cluster;
  for (const { runtime } of cluster.followers) {
    runtime.context.switches.set('elect', false);
  }
  cluster.node(2).stateMachine.state[0] = 'bit flip';
  if (isWrong === true) {
    leader.stateMachine.checksumOf = async (method) => ({ method, value: 'another flip' });
  }
  leader.snapshotStore.gate.hold('latest');
  await writeMany(cluster, 'a');
  await foundWrong(cluster, cluster.node(2));
  if (voters !== undefined) {
    const change = { type: 'replace-all-voters', ids: voters } as const;
    await drive(time, leader.runtime.group.changes.changeMembership(change, {}, { timeoutMs: 5000 }));
  }
  if (!hasSnapshot) {
    await drive(time, leader.propose('later'));
    await drive(time, leader.runtime.snapshots.builder.build());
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
  'whose snapshot shows that it was right (simulator seed 262789904)': { ids: FIVE, voters: THREE, hasSnapshot: true },
  'without which there was no majority': { ids: THREE, hasSnapshot: false },
  'for which no comparison could vouch, with two voters': { ids: THREE, voters: [1, 2], hasSnapshot: false },
})) {
  test(`a wrong state is replaced at once by that of a restarted leader ${why}`, async () => {
    const cluster = await wrongBesideRestartedLeader(restart);
    await cluster.time.until(() => codes(cluster.node(2)).length === 0);
    await cluster.time.until(
      () => cluster.node(2).stateMachine.state.join() === cluster.leader.stateMachine.state.join(),
    );
    await cluster.close();
  });
}

for (const [why, restart] of Object.entries({
  'has a newer snapshot, and five voters': { ids: FIVE, hasSnapshot: false },
  'has a newer snapshot, and other voters than then': { ids: FIVE, voters: THREE, hasSnapshot: false },
})) {
  test(`a wrong state waits for the next comparison if the restarted leader ${why}`, async () => {
    const cluster = await wrongBesideRestartedLeader(restart);
    await cluster.time.advance(5000);
    assert.deepEqual(codes(cluster.node(2)), ['STATE_DIVERGED']);
    await writeMany(cluster, 'b');
    await cluster.time.until(() => codes(cluster.node(2)).length === 0);
    assert.equal(cluster.node(2).stateMachine.state[0], 'a');
    await cluster.close();
  });
}

test('a leader that one wrong node has shown to be right repairs another, too (simulator seed 314867)', async (t) => {
  const cluster = await wrongBesideRestartedLeader({ ids: FIVE, hasSnapshot: false });
  const { stateCheck } = cluster.leader.runtime.snapshots;
  const asked = t.mock.method(stateCheck, 'answer');
  const late = [4, 5].map((id) => cluster.node(id).snapshotStore.gate);
  for (const gate of late) {
    gate.hold('create');
  }
  await writeMany(cluster, 'b');
  await cluster.time.advance(2000);
  assert.deepEqual(codes(cluster.node(2)), ['STATE_DIVERGED']);
  const right = asked.mock.calls.findLast(({ arguments: [from] }) => from === 3)?.arguments[1];
  assert.equal(right?.checksum.at.index, 20);
  // As from a node that an earlier leader told what the majority had.
  stateCheck.answer(3, { ...right, isDiverged: true });
  await cluster.time.until(() => codes(cluster.node(2)).length === 0);
  for (const gate of late) {
    gate.release();
  }
  await converged(cluster);
  await cluster.close();
});

test('a restarted leader whose snapshot is not that of the majority gives its state to nobody', async () => {
  const cluster = await wrongBesideRestartedLeader({ ids: FIVE, hasSnapshot: true, isWrong: true });
  await cluster.time.advance(10_000);
  assert.deepEqual(codes(cluster.node(2)), ['STATE_DIVERGED']);
  assert.equal(cluster.node(2).stateMachine.state[0], 'bit flip');
  await cluster.close();
});

test('a leader whose state differs hands over, sends no snapshot, and gets the state of the next one', async () => {
  const cluster = await formed([1, 2, 3]);
  const { time, leader: wrong } = cluster;
  wrong.stateMachine.state[0] = 'bit flip';
  await writeMany(cluster, 'a');
  await foundWrong(cluster, wrong);
  await time.until(() => !wrong.isLeader && codes(wrong).length === 0);
  assert.notEqual(cluster.leader, wrong);
  await converged(cluster);
  assert.ok(!cluster.leader.stateMachine.state.includes('bit flip'));
  await cluster.close();
});

test('two nodes that differ cause an event: nobody can say which is right', async () => {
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
