/** Regression tests for bugs of other implementations that concern snapshots, limits and memberships. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Effect } from '../../src/core/effect.ts';
import { membershipEntry } from '../../src/core/entry.ts';
import { logId, type NodeId } from '../../src/core/ids.ts';
import type { MembershipChange } from '../../src/core/membership/membership.ts';
import { CoreCluster } from '../support/core-cluster.ts';
import {
  appendResponse,
  ELECTION_MAX_MS,
  ELECTION_MIN_MS,
  effectsOf,
  entryOf,
  HEARTBEAT_MS,
  membershipOf,
  nodesOf,
  onlyEffect,
} from '../support/core-kit.ts';
import type { TestNode } from '../support/core-node.ts';
import { appendsTo, SoloCore } from '../support/solo-core.ts';

const configsOf = (node: SoloCore | TestNode): readonly (readonly NodeId[])[] =>
  node.core.state.membership.effective.membership.configs;

function change(node: SoloCore, id: number, wanted: MembershipChange): Effect[] {
  return node.step({ type: 'change-membership', id, change: wanted, retain: false });
}

describe('a failed snapshot transfer is retried after a pause', () => {
  /** A leader that is sending a snapshot to node 3. */
  function sendingLeader(): SoloCore {
    const node = new SoloCore({ voters: [1, 2, 3], purged: logId(1, 6), snapshot: 6 });
    node.becomeLeader();
    node.acknowledge(2);
    const rejection = appendResponse(2, { epoch: node.progressOf(3).epoch, success: false, prevIndex: 6 });
    const effects = node.receive(3, { ...rejection, conflictHint: logId(0, 0) });
    assert.equal(onlyEffect(effects, 'send-snapshot').to, 3);
    return node;
  }

  const outcomes: [name: string, fail: (node: SoloCore) => Effect[]][] = [
    [
      'rejected',
      (node) => {
        const { epoch } = node.progressOf(3);
        return node.receive(3, { type: 'snapshot-response', term: 2, epoch, matchIndex: 0 });
      },
    ],
    ['aborted', (node) => node.step({ type: 'snapshot-send-failed', to: 3, epoch: node.progressOf(3).epoch })],
    [
      'aborted with its connection',
      (node) => {
        const { epoch } = node.progressOf(3);
        return node.step({ type: 'snapshot-send-failed', to: 3, epoch }, { type: 'peer-unreachable', peer: 3 });
      },
    ],
  ];
  for (const [name, fail] of outcomes) {
    test(`reads do not speed up the retries of a transfer that is ${name} each time`, () => {
      const node = sendingLeader();
      let sent = 0;
      for (let nowMs = 0; nowMs < 20 * HEARTBEAT_MS; nowMs += 1) {
        const effects = node.progressOf(3).state === 'snapshot' ? fail(node) : [];
        effects.push(...node.tickAt(nowMs), ...node.step({ type: 'read', id: nowMs, policy: 'read-index' }));
        for (const peer of [2, 3]) {
          effects.push(...node.beat(peer));
        }
        sent += effectsOf(effects, 'send-snapshot').length;
      }
      assert.ok(sent >= 5 && sent <= 20, `sent ${sent} times within 20 heartbeat intervals`);
    });

    test(`a transfer that is ${name} is not retried while the peer does not respond`, () => {
      const node = sendingLeader();
      const effects = fail(node);
      for (let nowMs = 0; nowMs < 10 * ELECTION_MAX_MS; nowMs += HEARTBEAT_MS) {
        effects.push(...node.tickAt(nowMs), ...node.beat(2));
      }
      assert.deepEqual(effectsOf(effects, 'send-snapshot'), []);
    });
  }

  test('the retry sends the latest snapshot, and replication continues after it', () => {
    const node = sendingLeader();
    node.applyAll();
    outcomes[1]?.[1](node);
    node.buildSnapshot();
    node.tickAt(2 * HEARTBEAT_MS);
    node.acknowledge(2);
    assert.equal(onlyEffect(node.beat(3), 'send-snapshot').to, 3);
    assert.equal(node.progressOf(3).snapshotIndex, 7);
    const { epoch } = node.progressOf(3);
    node.receive(3, { type: 'snapshot-response', term: 2, epoch, matchIndex: 7 });
    assert.deepEqual(appendsTo(node.propose('x'), 3), [{ prev: 7, toIndex: 9 }]);
  });
});

describe('the limit on uncommitted bytes', () => {
  test('no longer counts entries that a new leader replaced', () => {
    // A request counts as 98 bytes and the blank entry as 48. Once the blank entry is committed, exactly two requests
    // fit.
    const cluster = new CoreCluster({ voters: [1, 2, 3], options: { maxUncommittedBytes: 250 } });
    const old = cluster.elect(1);
    cluster.isolate(1);
    const limited = (node: TestNode): number => node.propose(...new Array<string>(10).fill('x'.repeat(50))).accepted;
    assert.equal(limited(old), 2);
    assert.equal(limited(old), 0);
    cluster.elect(2);
    cluster.heal();
    cluster.advance(ELECTION_MAX_MS);
    assert.equal(cluster.node(1).role, 'follower');
    const again = cluster.elect(1);
    for (const id of [2, 3]) {
      cluster.isolate(id);
    }
    assert.equal(limited(again), 2);
    assert.equal(again.propose('y'.repeat(50)).rejection?.code, 'too-many-uncommitted-bytes');
  });
});

describe('a removed node learns of its removal', () => {
  for (const { name, isAway } of [
    { name: 'and stays passive', isAway: false },
    { name: 'even if it was unreachable, provided that it returns within an election timeout', isAway: true },
  ]) {
    test(`${name}`, () => {
      const cluster = new CoreCluster({ voters: [1, 2, 3] });
      const leader = cluster.elect(1);
      if (isAway) {
        cluster.isolate(3);
      }
      leader.change(1, { type: 'remove-voters', ids: [3] });
      cluster.advance(ELECTION_MIN_MS / 2);
      cluster.heal();
      cluster.advance(ELECTION_MIN_MS / 2);
      const removed = cluster.node(3);
      assert.equal(removed.role, 'learner');
      const { result } = onlyEffect(leader.history, 'membership-changed');
      assert.deepEqual(removed.core.state.membership.committed.logId, result.logId);

      // It stays passive even when all other nodes are down, and after a restart.
      for (const id of [1, 2]) {
        cluster.crash(id);
      }
      removed.restart();
      cluster.advance(10 * ELECTION_MAX_MS);
      assert.deepEqual([removed.role, removed.term, removed.takeOutbox()], ['learner', 1, []]);
    });
  }
});

describe('responses from an earlier epoch do not affect a member that was added again', () => {
  /** Node 3 was a voter, then removed, then added again, all in term 1. */
  function readdedMember(): { node: SoloCore; oldEpoch: number } {
    const node = new SoloCore({ voters: [1, 2, 3] });
    node.becomeSettledLeader();
    const { epoch } = node.progressOf(3);
    change(node, 1, { type: 'remove-voters', ids: [3] });
    for (let step = 0; step < 2; step += 1) {
      node.acknowledge(2);
    }
    change(node, 2, { type: 'add-nodes', nodes: nodesOf([3]) });
    return { node, oldEpoch: epoch };
  }

  test('ignores a rejection and the end of a stream', () => {
    const { node, oldEpoch } = readdedMember();
    const before = { ...node.progressOf(3) };
    const rejection = appendResponse(1, { epoch: oldEpoch, success: false, prevIndex: before.nextIndex - 1 });
    const effects = node.receive(3, { ...rejection, conflictHint: logId(0, 0) });
    effects.push(...node.step({ type: 'snapshot-send-failed', to: 3, epoch: oldEpoch }));
    assert.deepEqual([appendsTo(effects, 3), effectsOf(effects, 'send-snapshot')], [[], []]);
    assert.deepEqual({ ...node.progressOf(3) }, before);
  });

  test('ignores the end of an earlier snapshot while a new one is being sent', () => {
    const { node, oldEpoch } = readdedMember();
    node.acknowledge(2);
    node.applyAll();
    node.buildSnapshot();
    const { epoch, nextIndex } = node.progressOf(3);
    const rejection = appendResponse(1, { epoch, success: false, prevIndex: nextIndex - 1 });
    const effects = node.receive(3, { ...rejection, conflictHint: logId(0, 0) });
    assert.equal(onlyEffect(effects, 'send-snapshot').epoch, epoch);
    node.step({ type: 'snapshot-send-failed', to: 3, epoch: oldEpoch });
    node.receive(3, { type: 'snapshot-response', term: 1, epoch: oldEpoch, matchIndex: 0 });
    assert.equal(node.progressOf(3).state, 'snapshot');
  });

  test('does not commit entries that the member does not have', () => {
    const { node, oldEpoch } = readdedMember();
    node.acknowledge(2);
    change(node, 3, { type: 'replace-all-voters', ids: [1, 3] });
    node.acknowledge(2);
    const { commitIndex, log } = node.core.state;
    node.receive(3, appendResponse(1, { epoch: oldEpoch, matchIndex: log.lastIndex }));
    assert.equal(node.core.state.commitIndex, commitIndex);
    node.acknowledge(3);
    assert.equal(node.core.state.commitIndex, commitIndex + 1);
  });
});

test('a leader that is not in the new config completes the joint config, then transfers leadership', () => {
  const joint = membershipEntry(
    logId(1, 2),
    0,
    membershipOf([
      [1, 2, 3],
      [3, 4, 5],
    ]),
  );
  const stored = {
    entries: [entryOf(1, 1), joint],
    committed: 1,
    membership: { logId: logId(0, 0), membership: membershipOf([1, 2, 3], [4, 5]) },
  };
  const cluster = new CoreCluster({
    voters: [],
    nodes: Object.fromEntries([1, 2, 3, 4, 5].map((id) => [id, stored])),
  });
  cluster.node(1).campaign();
  cluster.advance(ELECTION_MAX_MS);
  assert.ok(effectsOf(cluster.node(1).history, 'role-changed').some(({ role }) => role === 'leader'));
  assert.equal(cluster.node(1).role, 'learner');
  assert.ok([3, 4, 5].includes(cluster.leader?.id ?? 0));
  for (const id of [3, 4, 5]) {
    assert.deepEqual(configsOf(cluster.node(id)), [[3, 4, 5]]);
  }
});

describe('a leader commits an entry before its first membership change', () => {
  test('two leaders that each began a change cannot both complete it', () => {
    // Node 1, one of four voters, begins to add node 5 and is isolated. Node 2 becomes leader without that entry.
    const cluster = new CoreCluster({ voters: [1, 2, 3, 4], nodes: { 5: { voters: [] } } });
    const first = cluster.elect(1);
    cluster.partition([1, 5], [2, 3, 4]);
    first.change(1, { type: 'add-voters', nodes: nodesOf([5]) });
    cluster.deliver();
    assert.equal(cluster.node(5).lastLogId.index, first.lastLogId.index);
    const second = cluster.elect(2);
    second.change(2, { type: 'remove-voters', ids: [1] });
    cluster.deliver();
    assert.equal(onlyEffect(second.history, 'membership-changed').id, 2);
    // Node 1 can reach node 5 and one other node again, which is not enough to commit the change or to lead.
    cluster.partition([1, 3, 5], [2, 4]);
    cluster.advance(10 * ELECTION_MAX_MS);
    assert.deepEqual(effectsOf(first.history, 'membership-changed'), []);
    assert.notEqual(first.role, 'leader');
    cluster.heal();
    cluster.advance(5 * ELECTION_MAX_MS);
    for (const id of [2, 3, 4]) {
      assert.deepEqual(configsOf(cluster.node(id)), [[2, 3, 4]]);
    }
  });

  test('a change waits while the leader does not know whether an earlier change is committed', () => {
    const inherited = { logId: logId(1, 2), membership: membershipOf([1, 2, 3], [4]) };
    const node = new SoloCore({ voters: [1, 2, 3], logTerms: [1, 1], logMemberships: [inherited] });
    node.becomeLeader();
    const change = { type: 'add-nodes', nodes: nodesOf([5]) } as const;
    assert.deepEqual(
      effectsOf(node.step({ type: 'change-membership', id: 1, change, retain: false }), 'membership-rejected'),
      [],
    );
    node.acknowledge(2);
    const [done] = effectsOf(node.acknowledge(2), 'membership-changed');
    assert.deepEqual([done?.id, [...(done?.result.membership.nodes.keys() ?? [])]], [1, [1, 2, 3, 4, 5]]);
  });

  test('a queued change is rejected when the leader steps down', () => {
    const node = new SoloCore({ voters: [1, 2, 3], logTerms: [1] });
    node.becomeLeader();
    change(node, 1, { type: 'add-nodes', nodes: nodesOf([4]) });
    const { id, rejection } = onlyEffect(node.step({ type: 'step-down' }), 'membership-rejected');
    assert.deepEqual([id, rejection.code], [1, 'not-leader']);
  });
});

describe("a change before the leader's first commit", () => {
  test('is queued, and appended when the blank entry is committed', () => {
    const node = new SoloCore({ voters: [1, 2, 3], logTerms: [1] });
    node.becomeLeader();
    const change = { type: 'add-nodes', nodes: nodesOf([4]) } as const;
    const asked = node.step({ type: 'change-membership', id: 1, change, retain: false });
    assert.deepEqual(effectsOf(asked, 'membership-rejected'), []);
    assert.equal(node.core.state.log.lastIndex, 2, 'only the blank entry is appended');
    const committed = node.acknowledge(2);
    assert.equal(onlyEffect(committed, 'membership-effective').isCommitted, false);
    assert.deepEqual(
      effectsOf(node.acknowledge(2), 'membership-changed').map(({ id }) => id),
      [1],
    );
  });

  test('is rejected if another queued change starts first', () => {
    const node = new SoloCore({ voters: [1, 2, 3], logTerms: [1] });
    node.becomeLeader();
    for (const id of [4, 5]) {
      const change = { type: 'add-nodes', nodes: nodesOf([id]) } as const;
      node.step({ type: 'change-membership', id, change, retain: false });
    }
    const effects = node.acknowledge(2);
    assert.deepEqual(
      effectsOf(effects, 'membership-rejected').map(({ id, rejection }) => [id, rejection.code]),
      [[5, 'change-in-progress']],
    );
  });

  test('is rejected immediately if the queue is full', () => {
    const node = new SoloCore({ voters: [1, 2, 3], logTerms: [1] });
    node.becomeLeader();
    const rejected = Array.from({ length: 20 }, (_, id) => {
      const change = { type: 'add-nodes', nodes: nodesOf([10 + id]) } as const;
      return effectsOf(node.step({ type: 'change-membership', id, change, retain: false }), 'membership-rejected');
    }).flat();
    assert.deepEqual(
      rejected.map(({ id }) => id),
      [16, 17, 18, 19],
    );
  });
});
