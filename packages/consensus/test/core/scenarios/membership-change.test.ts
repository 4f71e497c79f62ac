/** How a leader handles a membership change before, while and after it is committed. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { logId, NO_LOG_ID, type NodeId } from '../../../src/core/ids.ts';
import { learnerIds, type MembershipChange } from '../../../src/core/membership/membership.ts';
import { CoreCluster } from '../../support/core-cluster.ts';
import { ELECTION_MAX_MS, effectsOf, membershipOf, nodesOf, onlyEffect } from '../../support/core-kit.ts';
import type { TestNode } from '../../support/core-node.ts';
import { SoloCore } from '../../support/solo-core.ts';

const configsOf = (node: SoloCore | TestNode): readonly (readonly NodeId[])[] =>
  node.core.state.membership.effective.membership.configs;

describe('an invalid change', () => {
  for (const { name, change, rejection } of [
    {
      name: 'a voter that is not a member',
      change: { type: 'replace-all-voters', ids: [1, 2] },
      rejection: { code: 'learner-not-found', nodeId: 2 },
    },
    {
      name: 'removal of the last voter',
      change: { type: 'remove-voters', ids: [1] },
      rejection: { code: 'empty-membership' },
    },
    {
      name: 'no voters at all',
      change: { type: 'replace-all-voters', ids: [] },
      rejection: { code: 'empty-membership' },
    },
  ] satisfies { name: string; change: MembershipChange; rejection: object }[]) {
    test(`${name}: appends nothing, and is rejected again when repeated`, () => {
      const leader = new CoreCluster({ voters: [1] }).elect(1);
      const { lastLogId } = leader;
      for (const id of [1, 2]) {
        assert.deepEqual(leader.change(id, change), [{ type: 'membership-rejected', id, rejection }]);
      }
      assert.deepEqual(leader.lastLogId, lastLogId);
      leader.propose('x');
      assert.deepEqual(leader.appliedTexts, ['x']);
    });
  }

  test('removes a learner and stops replicating to it, but rejects the removal of a voter', () => {
    const cluster = new CoreCluster({ voters: [1, 2], learners: [3] });
    const leader = cluster.elect(1);
    leader.change(1, { type: 'remove-nodes', ids: [3] });
    cluster.advance(2 * ELECTION_MAX_MS);
    const { result } = onlyEffect(leader.history, 'membership-changed');
    assert.deepEqual([...result.membership.nodes.keys()], [1, 2]);
    leader.propose('x');
    leader.step({ type: 'heartbeat' });
    assert.deepEqual([...new Set(leader.takeOutbox().map(({ to }) => to))], [2]);

    const { lastLogId } = leader;
    const rejection = { code: 'learner-not-found', nodeId: 2 } as const;
    const effects = leader.change(2, { type: 'remove-nodes', ids: [2] });
    assert.deepEqual(effects, [{ type: 'membership-rejected', id: 2, rejection }]);
    assert.deepEqual(leader.lastLogId, lastLogId);
  });
});

describe('an uncommitted change', () => {
  test('completes only when the final config is committed, not the joint config', () => {
    const leader = new SoloCore({ voters: [1], learners: [2] });
    leader.becomeSettledLeader();
    leader.step({ type: 'change-membership', id: 1, change: { type: 'add-voter-ids', ids: [2] }, retain: false });
    assert.deepEqual(configsOf(leader), [[1], [1, 2]]);
    const joint = leader.acknowledge(2);
    assert.deepEqual(configsOf(leader), [[1, 2]]);
    assert.equal(leader.core.state.commitIndex, leader.core.state.log.lastIndex - 1);
    assert.deepEqual(effectsOf(joint, 'membership-changed'), []);
    const { result } = onlyEffect(leader.acknowledge(2), 'membership-changed');
    assert.deepEqual([result.logId, result.membership.configs], [logId(1, 3), [[1, 2]]]);
  });

  test('completes when the new voters return, even if the leader had to step down', () => {
    const cluster = new CoreCluster({ voters: [1], learners: [2, 3] });
    const leader = cluster.elect(1);
    cluster.deliver();
    for (const id of [2, 3]) {
      cluster.isolate(id);
    }
    leader.change(1, { type: 'add-voter-ids', ids: [2, 3] });
    cluster.advance(2 * ELECTION_MAX_MS);
    assert.notEqual(leader.role, 'leader');
    cluster.heal();
    cluster.advance(2 * ELECTION_MAX_MS);
    for (const id of cluster.ids) {
      const { committed, effective } = cluster.node(id).core.state.membership;
      assert.equal(committed, effective);
      assert.deepEqual(committed.membership.configs, [[1, 2, 3]]);
    }
  });

  test('is not committed without a majority of the old voters, and completes when they return', () => {
    const cluster = new CoreCluster({ voters: [1, 2, 3, 4] });
    const leader = cluster.elect(1);
    cluster.partition([1, 4], [2], [3]);
    leader.change(1, { type: 'remove-voters', ids: [4] });
    cluster.advance(10 * ELECTION_MAX_MS);
    for (const id of cluster.ids) {
      const node = cluster.node(id);
      assert.deepEqual(node.core.state.membership.committed.logId, NO_LOG_ID);
      for (const { membership } of effectsOf(node.history, 'membership-effective')) {
        assert.equal(membership.membership.configs.length, 2, 'the change does not get beyond the joint config');
      }
    }
    cluster.heal();
    cluster.advance(2 * ELECTION_MAX_MS);
    for (const id of [1, 2, 3]) {
      assert.deepEqual(configsOf(cluster.node(id)), [[1, 2, 3]]);
    }
  });
});

test('a removed follower receives no entry after its removal, even while the leader still replicates to it', () => {
  const cluster = new CoreCluster({ voters: [1, 2, 3] });
  const leader = cluster.elect(1);
  leader.change(1, { type: 'remove-voters', ids: [3] });
  cluster.deliver();
  const { result } = onlyEffect(leader.history, 'membership-changed');
  leader.propose('x');
  cluster.deliver();
  assert.deepEqual(cluster.node(2).appliedTexts, ['x']);
  assert.deepEqual(cluster.node(3).lastLogId, result.logId);
});

describe('a change while another one is not committed', () => {
  const changes: MembershipChange[] = [
    { type: 'add-voter-ids', ids: [3] },
    { type: 'add-voters', nodes: nodesOf([4]) },
    { type: 'remove-voters', ids: [2] },
    { type: 'replace-all-voters', ids: [1] },
    { type: 'add-nodes', nodes: nodesOf([4]) },
    { type: 'set-nodes', nodes: nodesOf([2]) },
    { type: 'remove-nodes', ids: [3] },
    { type: 'replace-all-nodes', nodes: nodesOf([1, 2]) },
    { type: 'batch', changes: [] },
  ];

  /** The config at 2:2 is committed. The leader of term 3 has appended another one at 3:4. */
  function ownChange(): SoloCore {
    const stored = { logId: logId(2, 2), membership: membershipOf([1, 2]) };
    const leader = new SoloCore({ logTerms: [1, 2], membership: stored, committed: 2 });
    leader.becomeSettledLeader();
    leader.step({
      type: 'change-membership',
      id: 1,
      change: { type: 'add-nodes', nodes: nodesOf([3]) },
      retain: false,
    });
    return leader;
  }

  /** The same log, but the node is the leader of term 4. */
  function inheritedChange(): SoloCore {
    const leader = new SoloCore({
      logTerms: [1, 2, 3, 3],
      membership: { logId: logId(2, 2), membership: membershipOf([1, 2]) },
      logMemberships: [{ logId: logId(3, 4), membership: membershipOf([1, 2], [3]) }],
      committed: 3,
    });
    leader.becomeLeader();
    return leader;
  }

  for (const { name, make, reaction } of [
    {
      name: 'is rejected with both LogIds if the leader appended the pending change',
      make: ownChange,
      reaction: [
        {
          type: 'membership-rejected',
          id: 9,
          rejection: { code: 'change-in-progress', committed: logId(2, 2), pending: logId(3, 4) },
        },
      ],
    },
    // A new leader learns only from its first commit whether the pending change is committed.
    { name: 'is queued if the leader inherited the pending change', make: inheritedChange, reaction: [] },
  ]) {
    test(`${name}`, () => {
      const leader = make();
      const { lastIndex } = leader.core.state.log;
      for (const change of changes) {
        const effects = leader.step({ type: 'change-membership', id: 9, change, retain: false });
        assert.deepEqual(effects, reaction, change.type);
      }
      assert.equal(leader.core.state.log.lastIndex, lastIndex);
    });
  }

  for (const { name, make } of [
    { name: "the leader's own change", make: ownChange },
    { name: 'an inherited change', make: inheritedChange },
  ]) {
    test(`is accepted as soon as ${name} is committed`, () => {
      const leader = make();
      leader.acknowledge(2);
      const change: MembershipChange = { type: 'add-nodes', nodes: nodesOf([4]) };
      const effects = leader.step({ type: 'change-membership', id: 9, change, retain: false });
      assert.deepEqual(effectsOf(effects, 'membership-rejected'), []);
      assert.deepEqual(learnerIds(onlyEffect(effects, 'membership-effective').membership.membership), [3, 4]);
    });
  }
});

describe('a leader in a joint config', () => {
  /** The leader of {1,2}, which has appended the joint config with {1,2,3}. */
  function jointLeader(): SoloCore {
    const leader = new SoloCore({ voters: [1, 2], learners: [3] });
    leader.becomeSettledLeader();
    leader.step({ type: 'change-membership', id: 1, change: { type: 'add-voter-ids', ids: [3] }, retain: false });
    assert.equal(configsOf(leader).length, 2);
    return leader;
  }

  for (const { name, change } of [
    { name: 'rejects another change of the voters', change: { type: 'remove-voters', ids: [2] } },
    { name: 'also rejects a change of the learners', change: { type: 'add-nodes', nodes: nodesOf([4]) } },
  ] satisfies { name: string; change: MembershipChange }[]) {
    test(`${name}`, () => {
      const leader = jointLeader();
      const { effective } = leader.core.state.membership;
      const effects = leader.step({ type: 'change-membership', id: 2, change, retain: false });
      assert.equal(onlyEffect(effects, 'membership-rejected').rejection.code, 'change-in-progress');
      assert.equal(leader.core.state.membership.effective, effective);
    });
  }

  test('leaves it automatically, exactly once', () => {
    const leader = jointLeader();
    leader.acknowledge(2);
    assert.deepEqual(configsOf(leader), [[1, 2, 3]]);
    const { lastIndex } = leader.core.state.log;
    const effects = [...leader.acknowledge(2), ...leader.acknowledge(3)];
    assert.equal(onlyEffect(effects, 'membership-changed').id, 1);
    assert.equal(leader.core.state.log.lastIndex, lastIndex);
  });

  test('transfers leadership and becomes a learner once its own demotion is committed', () => {
    const cluster = new CoreCluster({ voters: [1], learners: [2] });
    const leader = cluster.elect(1);
    const changes: MembershipChange[] = [
      { type: 'add-voter-ids', ids: [2] },
      { type: 'remove-voters', ids: [1] },
    ];
    leader.change(1, { type: 'batch', changes }, true);
    cluster.advance(ELECTION_MAX_MS);
    assert.equal(onlyEffect(leader.history, 'membership-changed').id, 1);
    assert.deepEqual(
      [cluster.leader?.id, leader.role, learnerIds(leader.core.state.membership.committed.membership)],
      [2, 'learner', [1]],
    );
    cluster.leader?.propose('x');
    cluster.deliver();
    assert.deepEqual(leader.appliedTexts, ['x']);
  });
});
