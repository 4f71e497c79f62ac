/** The autopilot, in virtual time. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ConfigError } from '../../src/base/errors.ts';
import type { NodeId } from '../../src/core/ids.ts';
import type { ConsensusNode } from '../../src/node/consensus-node.ts';
import { type AutopilotOptions, startAutopilot } from '../../src/operations/autopilot.ts';
import { drive, FakeCluster } from '../support/fake-node.ts';

const OPTIONS: AutopilotOptions = { voters: 3, stableMs: 2000, replaceAfterMs: 10_000 };

class ManagedCluster extends FakeCluster {
  /** Starts the given voters and learners, each with an autopilot. */
  static async start(
    voters: readonly NodeId[],
    learners: readonly NodeId[],
    options = OPTIONS,
  ): Promise<ManagedCluster> {
    const cluster = new ManagedCluster({ ids: voters });
    await cluster.form();
    for (const id of learners) {
      await cluster.add(id);
      await cluster.learn(id);
    }
    for (const id of cluster.nodes.keys()) {
      cluster.manage(id, options);
    }
    return cluster;
  }

  manage(id: NodeId, options = OPTIONS): void {
    startAutopilot(this.outer(id), options);
  }

  /** Starts a node with an autopilot, adds it as a learner, and waits until it is ready. */
  async join(id: NodeId, options = OPTIONS): Promise<void> {
    await this.add(id);
    this.manage(id, options);
    await this.learn(id);
    await this.time.until(() => this.outer(id).health().ready);
  }

  outer(id: NodeId): ConsensusNode<unknown, unknown> {
    return this.node(id).node;
  }

  async learn(id: NodeId): Promise<void> {
    await drive(this.time, this.outer(this.leader.id).addLearner(id, `n${id}:1`, { blocking: false }));
  }

  get voters(): readonly NodeId[] {
    return this.leader.runtime.status.committedMembership.membership.configs.flat().sort();
  }

  /** The changes made by all leaders so far. */
  get changes(): readonly [promoted: NodeId, replaced: NodeId | null][] {
    return [...this.nodes.values()].flatMap((node) =>
      node.eventsOf('members-managed').map(({ promoted, replaced }): [NodeId, NodeId | null] => [promoted, replaced]),
    );
  }
}

test('retries a change that keeps failing, and logs the failure once', async (t) => {
  const cluster = await ManagedCluster.start([1], [2, 3]);
  const { logger } = cluster.leader.runtime.env;
  const { group } = cluster.leader.runtime;
  const warn = t.mock.method(logger, 'warn');
  const { mock } = t.mock.method(group.changes, 'changeMembership', () =>
    Promise.reject(new Error('injected failure')),
  );
  await cluster.time.until(() => mock.callCount() >= 3);
  assert.deepEqual(
    warn.mock.calls.map((call) => call.arguments[1]),
    ['the autopilot could not change the members, and will retry: Error: injected failure'],
  );
  mock.restore();
  await cluster.time.until(() => cluster.voters.length === 3);
});

test('promotes healthy learners until there are enough voters', async () => {
  const cluster = await ManagedCluster.start([1], [2, 3, 4]);
  await cluster.time.advance(1900);
  assert.deepEqual(cluster.voters, [1]);
  await cluster.time.until(() => cluster.voters.length === 3);
  await cluster.time.advance(20_000);
  assert.deepEqual(cluster.voters, [1, 2, 3]);
  const [event] = cluster.leader.eventsOf('members-managed');
  assert.match(event?.reason ?? '', /^learner 2 has been healthy for 2 s, and the cluster has 1 of 3 voters$/);
  await cluster.close();
});

test('replaces a failed voter by a healthy learner, and leaves it a learner when it rejoins', async () => {
  const cluster = await ManagedCluster.start([1, 2, 3], [4]);
  const { time } = cluster;
  const gone = cluster.followers.find(({ id }) => id !== 4)?.id ?? 0;
  await cluster.node(gone).shutdown();
  await time.advance(9000);
  assert.ok(cluster.voters.includes(gone));
  await time.advance(2000);
  assert.deepEqual(cluster.changes, [[4, gone]]);
  assert.deepEqual(
    cluster.voters,
    [1, 2, 3, 4].filter((id) => id !== gone),
  );
  await cluster.restart(gone);
  cluster.manage(gone);
  await cluster.learn(gone);
  await time.advance(20_000);
  assert.equal(cluster.changes.length, 1);
  await cluster.close();
});

test('promotes no unstable learner, and replaces two failed voters one at a time', async () => {
  const cluster = await ManagedCluster.start([1, 2, 3, 4, 5], [6, 7]);
  const { time, hub } = cluster;
  const gone = cluster.followers
    .map(({ id }) => id)
    .filter((id) => id < 6)
    .slice(0, 2);
  for (const id of gone) {
    await cluster.node(id).shutdown();
  }
  for (let round = 0; round < 15; round += 1) {
    hub.isolate('n6:1');
    hub.isolate('n7:1');
    await time.advance(500);
    hub.heal();
    await time.advance(1500);
  }
  assert.deepEqual(cluster.changes, []);
  await time.until(() => cluster.changes.length === 1);
  assert.equal(cluster.voters.length, 5);
  await time.until(() => cluster.changes.length === 2);
  assert.deepEqual(
    cluster.voters,
    [1, 2, 3, 4, 5, 6, 7].filter((id) => !gone.includes(id)),
  );
  await cluster.close();
});

test('a learner whose vote is missing becomes ready only when it votes', async () => {
  const cluster = await ManagedCluster.start([1, 2], []);
  await cluster.join(3);
  assert.deepEqual(cluster.voters, [1, 2, 3]);
  await cluster.close();
});

test('a standby becomes ready even if its own options ask for more voters, and stays ready when a vote is missing', async () => {
  const cluster = await ManagedCluster.start([1, 2, 3], [], { voters: 3, stableMs: 60_000 });
  const removed = cluster.followers[0]?.id ?? 0;
  await cluster.join(4, { voters: 5 });
  await drive(cluster.time, cluster.leader.node.removeMember(removed));
  await cluster.time.advance(5000);
  assert.equal(cluster.voters.length, 2);
  assert.deepEqual(cluster.outer(4).health(), { ready: true, reasons: [] });
  await cluster.close();
});

test('returns the votes to the peers before they are ready, first those of failed members, and last that of the leader', async () => {
  const options = { voters: 3, stableMs: 2000, peers: ['n4:1', 'n5:1', 'n6:1'] };
  const cluster = await ManagedCluster.start([1, 2, 3], [], options);
  const [leader, healthy, failed = 0] = [cluster.leader, ...cluster.followers].map(({ id }) => id);
  await cluster.node(failed).shutdown();
  await cluster.join(4, options);
  assert.deepEqual(cluster.voters, [leader, healthy, 4].sort());
  await cluster.join(5, options);
  assert.deepEqual(cluster.voters, [leader, 4, 5]);
  await cluster.join(6, options);
  assert.deepEqual(cluster.outer(6).voterIds(), [4, 5, 6]);
  await cluster.time.advance(20_000);
  assert.deepEqual(cluster.leader.node.learnerIds(), [1, 2, 3]);
  await cluster.close();
});

test('rejects options without a number of voters', async () => {
  const cluster = await new FakeCluster({ ids: [1] }).form();
  const node = cluster.node(1).node;
  assert.throws(() => startAutopilot(node, {} as AutopilotOptions), ConfigError);
  await cluster.close();
});
