import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeConfig } from '../../src/base/config.ts';
import { withLossMark } from '../../src/core/hard-state.ts';
import type { NodeId } from '../../src/core/ids.ts';
import { drive, FakeCluster, watch } from '../support/fake-node.ts';

const ELECTION_TIMEOUT_MS = 600;

function form(
  priorities: Readonly<Record<NodeId, number>>,
  config: Partial<NodeConfig> = {},
  seed = 1,
): Promise<FakeCluster> {
  return new FakeCluster({ config, seed, configOf: (id) => ({ leaderPriority: priorities[id] ?? 1 }) }).form();
}

function hasLed(cluster: FakeCluster, id: NodeId): boolean {
  return cluster
    .node(id)
    .eventsOf('role-changed')
    .some(({ role }) => role === 'leader');
}

/** Node 3 has the whole log, but has not applied its end for more than an election timeout. */
async function withFarBehindNode(seed: number): Promise<FakeCluster> {
  const cluster = await form({}, {}, seed);
  cluster.node(3).stateMachine.gate.hold('apply');
  await drive(cluster.time, cluster.leader.propose('a'));
  await cluster.time.advance(2 * ELECTION_TIMEOUT_MS);
  return cluster;
}

test('moves leadership to the preferred voter, and back to it after its restart', async () => {
  const cluster = await form({ 3: 2 });
  await cluster.elected([3]);
  await cluster.node(3).shutdown();
  await drive(cluster.time, (await cluster.elected([1, 2])).propose('a'));
  await cluster.restart(3);
  const { term } = (await cluster.elected([3])).runtime.status;
  await cluster.time.advance(20 * ELECTION_TIMEOUT_MS);
  assert.deepEqual([cluster.leader.id, cluster.leader.runtime.status.term], [3, term]);
  await cluster.close();
});

test('elects a voter with priority 0 if only it has the last write, and then replaces it', async () => {
  const cluster = await form({ 3: 0 });
  const { time, hub } = cluster;
  hub.isolate('n2:1');
  await drive(time, cluster.leader.propose('only on nodes 1 and 3'));
  await cluster.node(1).shutdown();
  hub.heal();
  await time.advance(8 * ELECTION_TIMEOUT_MS);
  assert.deepEqual([hasLed(cluster, 3), cluster.leader.id], [true, 2]);
  assert.deepEqual(cluster.leader.stateMachine.state, ['only on nodes 1 and 3']);
  await cluster.close();
});

test('elects a draining voter if a loss mark stops the other candidate from winning', async () => {
  const cluster = await form({});
  const { time, leader } = cluster;
  await drive(time, leader.propose('a'));
  await time.advance(ELECTION_TIMEOUT_MS);
  const hardState = { term: leader.runtime.status.term, votedFor: 1, promiseMs: 0, lostUpTo: null };
  await cluster.node(3).shutdown();
  await drive(time, cluster.node(2).logStore.saveHardState(withLossMark(hardState, { isConfirmed: true })));
  await cluster.node(2).shutdown();
  await time.until(() => !leader.isLeader);
  leader.runtime.reporter.requestDrain();
  // Only node 1, which led the term of the mark, can win without node 3.
  await cluster.restart(2);
  await time.advance(20 * ELECTION_TIMEOUT_MS);
  await drive(time, cluster.leader.propose('b'));
  await cluster.close();
});

test('does not elect a voter with priority 0 if another one can win', async () => {
  for (let seed = 1; seed <= 8; seed += 1) {
    const cluster = await form({ 3: 0 }, {}, seed);
    await cluster.time.advance(ELECTION_TIMEOUT_MS);
    await cluster.node(1).shutdown();
    assert.equal((await cluster.elected([2, 3])).id, 2);
    await cluster.close();
  }
});

test('does not elect a voter that is far behind if another one can win', async () => {
  for (let seed = 1; seed <= 8; seed += 1) {
    const cluster = await withFarBehindNode(seed);
    await cluster.node(1).shutdown();
    assert.equal((await cluster.elected([2, 3])).id, 2);
    await cluster.close();
  }
});

test('replaces a leader that is far behind within an election timeout', async () => {
  const cluster = await withFarBehindNode(1);
  cluster.node(2).runtime.switches.set('elect', false);
  await cluster.node(1).shutdown();
  await cluster.elected([3]);
  cluster.node(2).runtime.switches.set('elect', true);
  await cluster.time.advance(ELECTION_TIMEOUT_MS);
  assert.equal(cluster.leader.id, 2);
  await drive(cluster.time, cluster.leader.propose('b'));
  await cluster.close();
});

test('keeps the leader if all nodes are equally far behind', async () => {
  const cluster = await form({});
  const { term } = cluster.leader.runtime.status;
  for (const { stateMachine } of cluster.nodes.values()) {
    stateMachine.gate.hold('apply');
  }
  cluster.leader.propose('a').catch(() => undefined);
  await cluster.time.advance(5 * ELECTION_TIMEOUT_MS);
  assert.equal(cluster.leader.runtime.status.term, term);
  await cluster.close();
});

test('does not return leadership at once to a preferred voter that fell behind as leader', async () => {
  const cluster = await form({ 1: 2 });
  const { gate } = cluster.node(1).stateMachine;
  gate.hold('apply');
  cluster.leader.propose('a').catch(() => undefined);
  await cluster.elected([2, 3]);
  gate.release();
  await cluster.time.advance(90 * ELECTION_TIMEOUT_MS);
  assert.notEqual(cluster.leader.id, 1);
  await cluster.time.advance(15 * ELECTION_TIMEOUT_MS);
  assert.equal(cluster.leader.id, 1);
  await cluster.close();
});

test('logs a transfer to the preferred voter that fails', async (t) => {
  const cluster = await form({ 3: 2 });
  const { changes } = cluster.node(1).runtime.group;
  t.mock.method(changes, 'transfer', () => Promise.reject(new Error('no response')));
  const isLogged = () => cluster.node(1).logger.lines.some(({ message }) => message.startsWith('failed to transfer'));
  await cluster.time.until(isLogged);
  assert.equal(cluster.leader.id, 1);
  await cluster.close();
});

test('doubles the wait between transfers to a preferred voter that keeps restarting, up to 200 election timeouts', async (t) => {
  const cluster = await form({ 1: 2, 3: 3 });
  t.after(() => cluster.close());
  const { time } = cluster;
  cluster.node(2).runtime.switches.set('elect', false);
  await cluster.elected([3]);
  for (const timeouts of [10, 20, 40, 80, 160, 200]) {
    const startMs = time.nowMs();
    await cluster.node(3).shutdown();
    await cluster.elected([1]);
    await cluster.restart(3);
    await time.until(() => cluster.node(3).isLeader, 300 * ELECTION_TIMEOUT_MS);
    assert.equal(Math.round((time.nowMs() - startMs) / ELECTION_TIMEOUT_MS), timeouts);
  }
});

test('does not return to a preferred voter for 100 election timeouts if it has lost its quorum soon', async (t) => {
  const cluster = await form({ 3: 2 });
  t.after(() => cluster.close());
  await cluster.elected([3]);
  cluster.isolate(3);
  await cluster.time.advance(4 * ELECTION_TIMEOUT_MS);
  cluster.heal();
  const { term } = cluster.leader.runtime.status;
  await cluster.time.advance(90 * ELECTION_TIMEOUT_MS);
  assert.equal(cluster.leader.runtime.status.term, term);
  await cluster.elected([3]);
});

for (const [what, impair] of Object.entries({
  draining: ({ leader }: FakeCluster) => leader.runtime.reporter.requestDrain(),
  'far behind': ({ leader }: FakeCluster) => {
    leader.stateMachine.gate.hold('apply');
    watch(leader.propose('a'));
  },
})) {
  test(`a leader that is ${what} transfers to its only successor despite a backoff`, async (t) => {
    const cluster = await form({ 3: 2 });
    t.after(() => cluster.close());
    cluster.node(2).runtime.switches.set('elect', false);
    const preferred = await cluster.elected([3]);
    await drive(cluster.time, preferred.runtime.group.changes.transfer(1, { timeoutMs: 1000 }));
    await cluster.time.advance(3 * ELECTION_TIMEOUT_MS);
    assert.equal(cluster.leader.id, 1);
    impair(cluster);
    await cluster.time.until(() => preferred.isLeader, 3 * ELECTION_TIMEOUT_MS);
  });
}
