/** Decisions of the leader that depend on the members' reports or on a new heartbeat round. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeId } from '../../src/core/ids.ts';
import type { ConsensusNode } from '../../src/node/consensus-node.ts';
import { drive, FakeCluster, watch } from '../support/fake-node.ts';

function publicNode(cluster: FakeCluster, id: NodeId): ConsensusNode<unknown, unknown> {
  return cluster.node(id).node;
}

test('names the learner that blocks a request version, and activates the version once it is removed', async () => {
  const cluster = await new FakeCluster({ ids: [1] }).form();
  const { time } = cluster;
  await cluster.add(2);
  await drive(time, publicNode(cluster, 1).addLearner(2, 'n2:1'));
  await cluster.node(1).shutdown();
  Object.assign(cluster.node(1).stateMachine, { versions: { min: 1, max: 2 } });
  await cluster.restart(1);
  const node = publicNode(cluster, 1);
  const warnings = (): string =>
    node
      .health()
      .reasons.map(({ code, message }) => `${code}: ${message}`)
      .join();
  await time.advance(1000);
  assert.match(warnings(), /^VERSION_BLOCKED: .* version 1 because node 2 supports only up to version 1:/);
  await cluster.node(2).shutdown();
  await time.advance(1000);
  assert.match(warnings(), /^VERSION_BLOCKED: .* because node 2 is unreachable:/);
  assert.deepEqual([node.health().ready, node.requestVersion()], [true, 1]);
  await drive(time, node.removeMember(2));
  await time.advance(200);
  assert.deepEqual([warnings(), node.requestVersion()], ['', 2]);
  await cluster.close();
});

test('withdraws the warning about a blocked request version when the node stops leading', async () => {
  const cluster = await new FakeCluster({ ids: [1, 2] }).form();
  const { time } = cluster;
  await cluster.node(1).shutdown();
  Object.assign(cluster.node(1).stateMachine, { versions: { min: 1, max: 2 } });
  await cluster.restart(1);
  const node = publicNode(cluster, 1);
  const codes = (): readonly string[] => node.health().reasons.map(({ code }) => code);
  await time.advance(2000);
  await drive(time, cluster.leader.node.transferLeadership(1));
  await time.until(() => codes().includes('VERSION_BLOCKED'));
  await drive(time, node.transferLeadership(2));
  await time.advance(1000);
  assert.deepEqual(codes(), []);
  await cluster.close();
});

test('does not activate a version on the report of a process that was replaced by an older release', async () => {
  const cluster = await new FakeCluster({ ids: [1] }).form();
  const { time } = cluster;
  const restartWith = async (id: NodeId, max: number): Promise<void> => {
    await cluster.node(id).shutdown();
    Object.assign(cluster.node(id).stateMachine, { versions: { min: 1, max } });
    await cluster.restart(id);
  };
  for (const id of [2, 3]) {
    await cluster.add(id);
    await drive(time, publicNode(cluster, 1).addLearner(id, `n${id}:1`));
  }
  await restartWith(1, 2);
  await restartWith(2, 2);
  await time.advance(1000);
  // Node 2 stops for its rollback just before node 3, the last member on the old release, is removed.
  await cluster.node(2).shutdown();
  const node = publicNode(cluster, 1);
  await drive(time, node.removeMember(3));
  await time.advance(1000);
  await restartWith(2, 1);
  await time.advance(1000);
  assert.deepEqual([node.requestVersion(), cluster.node(2).runtime.stopped], [1, null]);
  await restartWith(2, 2);
  await time.until(() => node.requestVersion() === 2);
  await cluster.close();
});

test('logs an unexpected failure of the check for a copied store', async () => {
  const cluster = await new FakeCluster({ ids: [1] }).form();
  const { logger } = cluster.node(1).runtime.env;
  const { network } = cluster.node(1).runtime;
  const error = new TypeError('injected');
  const warnings: object[] = [];
  Object.assign(network, { handshake: () => Promise.reject(error) });
  Object.assign(logger, { warn: (fields: object) => void warnings.push(fields) });
  await cluster.time.until(() => warnings.length > 0);
  assert.deepEqual(warnings, [{ nodeId: 1, error }]);
  await cluster.close();
});

test('rejects the removal of a voter if another voter failed a moment ago', async () => {
  const cluster = await new FakeCluster().form();
  const node = publicNode(cluster, 1);
  cluster.hub.hang('n3:1');
  const removal = watch(node.removeMember(2));
  await cluster.time.until(() => removal.result !== null);
  assert.equal(removal.result?.status === 'rejected' && removal.result.reason.code, 'MEMBERSHIP');
  assert.deepEqual(node.voterIds(), [1, 2, 3]);
  await drive(cluster.time, cluster.leader.propose('a'));
  await cluster.close();
});

test('rejects a change that waits for its heartbeat round when the leader steps down', async () => {
  const cluster = await new FakeCluster().form();
  const { group } = cluster.leader.runtime;
  cluster.hub.hang('n3:1');
  const remove = (id: NodeId) =>
    group.changes.changeMembership({ type: 'remove-voters', ids: [id] }, {}, { timeoutMs: 5000 });
  const first = remove(2);
  await assert.rejects(drive(cluster.time, remove(3)), { code: 'CHANGE_IN_PROGRESS' });
  group.post({ type: 'step-down' });
  await assert.rejects(drive(cluster.time, first), { code: 'NOT_LEADER' });
  await cluster.close();
});

test('does not grant a drain if another voter failed a moment ago', async () => {
  const cluster = await new FakeCluster().form();
  await cluster.time.advance(1000);
  cluster.hub.hang('n3:1');
  const drained = watch(publicNode(cluster, 2).drain({ timeoutMs: 60_000 }));
  await cluster.time.advance(3000);
  assert.equal(drained.status(), 'pending');
  cluster.hub.heal();
  await cluster.time.until(() => drained.status() === 'fulfilled');
  await cluster.close();
});

test('keeps counting a drained member as stopped when one of its earlier reports arrives late', async () => {
  const cluster = await new FakeCluster().form();
  const early = cluster.node(2).runtime.reporter.report();
  const drained = watch(publicNode(cluster, 2).drain());
  await cluster.time.until(() => drained.status() === 'fulfilled');
  await cluster.leader.runtime.coordinator.handleReport(2, early);
  assert.equal(publicNode(cluster, 1).canStop(3), false);
  await cluster.close();
});

/** Holds back the leader's responses to the reports of one member. Returns a function that delivers them. */
function delayResponses({ leader }: FakeCluster, to: NodeId): () => void {
  const { coordinator } = leader.runtime;
  const handleReport = coordinator.handleReport.bind(coordinator);
  const { promise, resolve } = Promise.withResolvers<void>();
  coordinator.handleReport = async (from, report) => {
    const response = await handleReport(from, report);
    if (from === to) {
      await promise;
    }
    return response;
  };
  return resolve;
}

test('keeps counting a member as stopped while it repeats a request that was granted', async () => {
  const cluster = await new FakeCluster().form();
  const { time, hub, leader } = cluster;
  await time.advance(1000);
  const deliver = delayResponses(cluster, 2);
  cluster.node(2).runtime.reporter.requestDrain();
  await time.until(() => leader.runtime.metrics().draining.includes(2));
  hub.hang('n3:1');
  await time.advance(1500);
  assert.deepEqual(leader.runtime.metrics().draining, [2]);
  deliver();
  await cluster.close();
});

test('ignores a permission to stop that arrives after the leader has forgotten it', async () => {
  const cluster = await new FakeCluster({ config: { rpcTimeoutMs: 5000 } }).form();
  const { time, leader } = cluster;
  const { reporter } = cluster.node(2).runtime;
  await time.advance(1000);
  const deliver = delayResponses(cluster, 2);
  reporter.requestDrain();
  await time.until(() => leader.runtime.metrics().draining.includes(2));
  reporter.cancelDrain();
  const other = watch(publicNode(cluster, 3).drain());
  await time.until(() => other.status() === 'fulfilled');
  reporter.requestDrain();
  deliver();
  await time.advance(1000);
  assert.equal(reporter.drain, 'requested');
  await cluster.close();
});

test('ignores a report from an earlier term', async () => {
  const cluster = await new FakeCluster().form();
  const report = cluster.node(2).runtime.reporter.report();
  await cluster.leader.runtime.coordinator.handleReport(2, { ...report, term: report.term - 1, drain: 'granted' });
  assert.deepEqual(cluster.leader.runtime.metrics().draining, []);
  await cluster.close();
});

test('counts a member as lagging while it responds but lacks committed entries', async () => {
  const cluster = await new FakeCluster().form();
  const { time, leader } = cluster;
  const healthOf = (): unknown => leader.runtime.coordinator.view()?.members.map(({ health }) => health);
  cluster.node(2).logStore.gate.hold('append');
  await drive(time, leader.propose('a'));
  await time.advance(200);
  assert.deepEqual(healthOf(), ['healthy', 'healthy', 'healthy']);
  await time.advance(600);
  assert.deepEqual(healthOf(), ['healthy', 'lagging', 'healthy']);
  cluster.node(2).logStore.gate.release();
  await cluster.node(3).shutdown();
  await time.advance(400);
  assert.deepEqual(healthOf(), ['healthy', 'healthy', 'unreachable']);
  await cluster.close();
});
