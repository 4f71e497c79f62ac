/** Regression tests for bugs that other implementations, or earlier versions of this one, have had. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { membershipEntry } from '../../src/core/entry.ts';
import { logId, NO_LOG_ID, type NodeId } from '../../src/core/ids.ts';
import type { AppendResponse } from '../../src/core/message.ts';
import { CoreCluster } from '../support/core-cluster.ts';
import {
  appendResponse,
  ELECTION_MAX_MS,
  ELECTION_MIN_MS,
  effectsOf,
  entryOf,
  heartbeatRequest,
  heartbeatResponse,
  heldMessages,
  membershipOf,
  nodesOf,
  onlyEffect,
  sentMessages,
  voteRequest,
} from '../support/core-kit.ts';
import { SoloCore } from '../support/solo-core.ts';

const VOTERS = [1, 2, 3];

describe('a commit needs a quorum', () => {
  test('acknowledgements of one half of a joint config are not enough', () => {
    const node = new SoloCore({ voters: VOTERS, learners: [4, 5] });
    node.becomeSettledLeader();
    const { commitIndex } = node.core.state;
    node.step({
      type: 'change-membership',
      id: 1,
      change: { type: 'replace-all-voters', ids: [1, 4, 5] },
      retain: false,
    });
    node.propose('x');
    for (const peer of [2, 3]) {
      node.acknowledge(peer);
    }
    assert.equal(node.core.state.commitIndex, commitIndex);
    node.acknowledge(4);
    assert.ok(node.core.state.commitIndex > commitIndex);
  });

  test('a removed member no longer counts', () => {
    const node = new SoloCore({ voters: [1, 2, 3, 4, 5] });
    node.becomeSettledLeader();
    removeVoters(node, [4, 5], [2, 3, 4, 5]);
    node.propose('x');
    const { commitIndex } = node.core.state;
    for (const peer of [4, 5]) {
      const { epoch } = node.progressOf(peer);
      node.receive(peer, appendResponse(1, { epoch, matchIndex: node.core.state.log.lastIndex }));
    }
    assert.equal(node.core.state.commitIndex, commitIndex);
    node.acknowledge(2);
    assert.equal(node.core.state.commitIndex, node.core.state.log.lastIndex);
  });
});

/** Removes the voters. The nodes in `acknowledging` acknowledge both steps of the change. */
function removeVoters(node: SoloCore, ids: readonly NodeId[], acknowledging: readonly NodeId[]): void {
  node.step({ type: 'change-membership', id: 99, change: { type: 'remove-voters', ids }, retain: false });
  for (let step = 0; step < 2; step += 1) {
    for (const peer of acknowledging) {
      node.acknowledge(peer);
    }
  }
  assert.equal(node.core.state.membership.committed, node.core.state.membership.effective);
}

describe('a node votes at most once per term', () => {
  test('stores the term and vote as one record, and sends the grant afterwards', () => {
    const node = new SoloCore({ voters: VOTERS });
    node.isDiskSlow = true;
    const effects = node.receive(2, voteRequest(4, NO_LOG_ID));
    const write = onlyEffect(effects, 'persist');
    assert.deepEqual(write.hardState, { term: 4, votedFor: 2, promiseMs: ELECTION_MIN_MS, lostUpTo: null });
    assert.deepEqual(sentMessages(effects), []);
    assert.deepEqual(
      write.afterDurable.map(({ message }) => message.type === 'vote-response' && message.granted),
      [true],
    );
  });

  test('honors a vote that is not yet durable', () => {
    const node = new SoloCore({ voters: VOTERS });
    node.isDiskSlow = true;
    node.receive(2, voteRequest(4, NO_LOG_ID));
    const effects = node.receive(3, voteRequest(4, logId(3, 9)));
    const answers = [...sentMessages(effects), ...heldMessages(effects)].map(({ message }) => message);
    assert.deepEqual(
      answers.map((message) => message.type === 'vote-response' && message.granted),
      [false],
    );
  });

  test('honors a durable vote after a crash', () => {
    const node = new SoloCore({ voters: VOTERS, hardState: { term: 4, votedFor: 2 } });
    node.nowMs = ELECTION_MIN_MS;
    const effects = node.receive(3, voteRequest(4, logId(3, 9)));
    const answers = [...sentMessages(effects), ...heldMessages(effects)].map(({ message }) => message);
    assert.deepEqual(
      answers.map((message) => message.type === 'vote-response' && message.granted),
      [false],
    );
  });
});

describe('a partitioned node does not raise the term', () => {
  test('during a long isolation', () => {
    const cluster = new CoreCluster({ voters: VOTERS });
    const leader = cluster.elect(1);
    cluster.isolate(3);
    cluster.advance(20 * ELECTION_MAX_MS);
    assert.equal(cluster.node(3).term, 1);
    cluster.heal();
    cluster.advance(ELECTION_MAX_MS);
    assert.equal(cluster.leader, leader);
    assert.equal(cluster.node(3).core.state.leaderId, 1);
  });

  test('when it is isolated after winning the pre-vote', () => {
    const cluster = new CoreCluster({ voters: VOTERS });
    cluster.elect(1);
    cluster.isolate(1);
    cluster.filter = ({ from, cargo }) =>
      !(from === 3 && cargo.type === 'message' && cargo.message.type === 'vote-request');
    cluster.skip(ELECTION_MIN_MS);
    cluster.node(3).campaign();
    cluster.deliver();
    assert.equal(cluster.node(3).role, 'candidate');
    cluster.filter = () => true;
    cluster.heal();
    cluster.isolate(3);
    cluster.advance(20 * ELECTION_MAX_MS);
    assert.equal(cluster.node(3).term, 2, 'it only sends further pre-votes');
    cluster.heal();
    cluster.advance(5 * ELECTION_MAX_MS);
    assert.ok(cluster.leader !== null);
    assert.ok(cluster.leader.term <= 3);
    assert.deepEqual(
      cluster.ids.map((id) => cluster.node(id).core.state.leaderId),
      VOTERS.map(() => cluster.leader?.id),
    );
  });
});

describe('every request gets a result', () => {
  test('a leader that steps down rejects pending reads, queued changes and transfers', () => {
    const node = new SoloCore({ voters: VOTERS });
    node.becomeLeader();
    node.step({ type: 'read', id: 1, policy: 'read-index' });
    node.step({ type: 'read', id: 2, policy: 'read-index' });
    const change = { type: 'add-nodes', nodes: nodesOf([4]) } as const;
    node.step({ type: 'change-membership', id: 3, change, retain: false });
    node.step({ type: 'transfer', id: 4, to: 2 });
    const effects = node.step({ type: 'step-down' });
    assert.deepEqual(
      effectsOf(effects, 'read-rejected').map(({ id, rejection }) => [id, rejection.code]),
      [
        [1, 'not-leader'],
        [2, 'not-leader'],
      ],
    );
    assert.equal(onlyEffect(effects, 'membership-rejected').id, 3);
    assert.equal(onlyEffect(effects, 'transfer-rejected').id, 4);
  });

  test('acknowledgements in the batch that ends the leadership still commit entries', () => {
    const node = new SoloCore({ voters: VOTERS });
    node.becomeSettledLeader();
    node.propose('x');
    const { epoch } = node.progressOf(2);
    const effects = node.step(
      { type: 'message', from: 2, message: appendResponse(1, { epoch, matchIndex: 2 }), replyId: 0 },
      { type: 'message', from: 3, message: heartbeatRequest(2), replyId: 0 },
    );
    assert.deepEqual(onlyEffect(effects, 'commit').logId, logId(1, 2));
  });

  test('each proposal gets one result, even if only some are accepted', () => {
    const node = new SoloCore({ voters: VOTERS }, { maxUncommittedBytes: 200 });
    node.becomeSettledLeader();
    const rejections = effectsOf(node.propose('a', 'b', 'c', 'd', 'e'), 'proposed').map(({ rejection }) => rejection);
    const overLimit = { code: 'too-many-uncommitted-bytes', limitBytes: 200, uncommittedBytes: 196 };
    assert.deepEqual(rejections, [null, null, null, null, overLimit], '49 bytes each');
    assert.equal(onlyEffect(node.propose('f'), 'proposed').rejection?.code, 'too-many-uncommitted-bytes');
    node.acknowledge(2);
    assert.equal(onlyEffect(node.propose('f'), 'proposed').rejection, null, 'capacity is available again');
  });

  test('a small proposal does not overtake a large one that was rejected in the same step', () => {
    const node = new SoloCore({ voters: VOTERS }, { maxUncommittedBytes: 200 });
    node.becomeSettledLeader();
    const results = effectsOf(node.propose('a', 'b'.repeat(200), 'c'), 'proposed');
    assert.deepEqual(
      results.map(({ rejection }) => rejection === null),
      [true, false, false],
    );
    assert.equal(onlyEffect(node.propose('c'), 'proposed').rejection, null);
  });

  test('one request larger than the limit is accepted when nothing else is uncommitted', () => {
    const node = new SoloCore({ voters: VOTERS }, { maxUncommittedBytes: 10 });
    node.becomeSettledLeader();
    assert.equal(onlyEffect(node.propose('larger than the limit'), 'proposed').rejection, null);
    assert.equal(onlyEffect(node.propose('x'), 'proposed').rejection?.code, 'too-many-uncommitted-bytes');
  });

  test('a new leader with an uncommitted log of unknown size accepts proposals', () => {
    const node = new SoloCore({ voters: VOTERS, logTerms: [1, 1, 1] });
    node.becomeLeader();
    assert.equal(onlyEffect(node.propose('x'), 'proposed').rejection, null);
  });
});

describe('reads are never stale', () => {
  test('a response to an earlier round does not confirm a read', () => {
    const node = new SoloCore({ voters: VOTERS });
    node.becomeSettledLeader();
    const { epoch } = node.progressOf(2);
    const round = node.leader().rounds.current;
    node.step({ type: 'read', id: 1, policy: 'read-index' });
    const late = heartbeatResponse(1, { epoch, round, verifiedIndex: 1 });
    assert.deepEqual(effectsOf(node.receive(2, late), 'read-granted'), []);
    const current = { ...late, round: round + 1 };
    assert.equal(effectsOf(node.receive(2, current), 'read-granted').length, 1);
    assert.deepEqual(effectsOf(node.receive(3, current), 'read-granted'), [], 'the read is granted only once');
  });

  test("a new leader's read index is at least its blank entry", () => {
    const node = new SoloCore({ voters: VOTERS, logTerms: [1, 1], committed: 1 });
    node.becomeLeader();
    node.step({ type: 'read', id: 1, policy: 'read-index' });
    const [granted] = effectsOf(node.beat(2, 0), 'read-granted');
    assert.deepEqual(granted?.readLogId, logId(2, 3));
  });

  test('there is no lease before the first commit of the term', () => {
    const node = new SoloCore({ voters: VOTERS, logTerms: [1], committed: 1 }, { leaseReads: true });
    node.becomeLeader();
    node.beat(2, 0);
    assert.equal(node.core.leaseUntilMs(), Number.NEGATIVE_INFINITY);
    node.acknowledge(2);
    assert.ok(node.core.leaseUntilMs() > node.nowMs);
  });

  test('the read index is the commit index at the start of the round, not at the time of the request', () => {
    const node = new SoloCore({ voters: VOTERS });
    node.becomeSettledLeader();
    node.step({ type: 'read', id: 1, policy: 'read-index' });
    node.propose('x');
    node.step({ type: 'read', id: 2, policy: 'read-index' });
    const effects = node.acknowledge(2);
    assert.deepEqual(
      effectsOf(effects, 'read-granted').map(({ id, readLogId }) => [id, readLogId.index]),
      [[1, 1]],
    );
    const [second] = effectsOf(node.beat(3, 0), 'read-granted');
    assert.deepEqual([second?.id, second?.readLogId.index], [2, 2]);
  });
});

describe('a non-voter does not disrupt the cluster', () => {
  test('learners, removed nodes and non-members never campaign, even on request', () => {
    const removed = { membership: { logId: logId(1, 1), membership: membershipOf([2, 3]) } };
    for (const init of [{ voters: [2, 3], learners: [1] }, removed, {}]) {
      const node = new SoloCore(init);
      for (let timeout = 1; timeout < 10; timeout += 1) {
        node.tickAt(timeout * ELECTION_MAX_MS);
      }
      node.step({ type: 'elect' });
      node.receive(2, { type: 'timeout-now', term: 1 });
      assert.equal(node.core.state.role.name, 'learner');
      assert.equal(node.core.state.hardState.votedFor, null);
    }
  });

  test('a removed node that is unaware of its removal gets no votes while a leader is live', () => {
    const cluster = new CoreCluster({ voters: VOTERS });
    const leader = cluster.elect(1);
    cluster.isolate(3);
    leader.change(1, { type: 'remove-voters', ids: [3] });
    cluster.advance(3 * ELECTION_MAX_MS);
    cluster.heal();
    cluster.advance(10 * ELECTION_MAX_MS);
    const asked = effectsOf(cluster.node(3).history, 'send').filter(
      ({ message }) => message.type === 'pre-vote-request',
    );
    assert.ok(asked.length > 0, 'the removed node requests votes');
    assert.equal(cluster.node(3).term, 1);
    assert.equal(cluster.leader, leader);
    assert.equal(leader.term, 1);
  });
});

describe('progress belongs to one epoch', () => {
  test('ignores a response from before the removal of a node that was added again', () => {
    const node = new SoloCore({ voters: VOTERS });
    node.becomeSettledLeader();
    const old = node.progressOf(3);
    node.propose('x');
    const stale: AppendResponse = appendResponse(1, { epoch: old.epoch, round: 1, matchIndex: 2 });
    removeVoters(node, [3], [2, 3]);
    const add = { type: 'add-voters', nodes: nodesOf([3]) } as const;
    node.step({ type: 'change-membership', id: 2, change: add, retain: false });
    assert.notEqual(node.progressOf(3).epoch, old.epoch);
    node.receive(3, stale);
    assert.equal(node.progressOf(3).matchIndex, 0);
    const { rounds } = node.leader();
    const beat = heartbeatResponse(1, { verifiedIndex: 2, round: rounds.current });
    node.receive(3, { ...beat, epoch: old.epoch });
    assert.equal(node.progressOf(3).ackedRound, 0, 'an old heartbeat response is ignored too');
    node.receive(3, { type: 'snapshot-response', term: 1, epoch: old.epoch, matchIndex: 2 });
    assert.equal(node.progressOf(3).matchIndex, 0, 'an old snapshot response is ignored too');
  });
});

describe('a joint config is always left', () => {
  test('a new leader commits and leaves an uncommitted joint config that it inherits', () => {
    const joint = membershipEntry(logId(1, 2), 0, membershipOf([VOTERS, [1, 2, 4]]));
    const stored = { entries: [entryOf(1, 1), joint], committed: 1 };
    const old = { logId: NO_LOG_ID, membership: membershipOf(VOTERS, [4]) };
    const cluster = new CoreCluster({
      voters: [],
      nodes: Object.fromEntries([1, 2, 3, 4].map((id) => [id, { ...stored, membership: old }])),
    });
    const leader = cluster.elect(2);
    cluster.advance(500);
    assert.equal(leader.role, 'leader');
    for (const id of [1, 2, 4]) {
      const { committed, effective } = cluster.node(id).core.state.membership;
      assert.equal(committed, effective);
      assert.deepEqual(committed.membership.configs, [[1, 2, 4]]);
    }
    assert.equal(cluster.node(3).role, 'learner');
  });

  test('a new leader leaves a joint config that the previous leader committed', () => {
    const node = new SoloCore({
      membership: { logId: logId(1, 1), membership: membershipOf([VOTERS, [1, 2]]) },
      logTerms: [1],
      committed: 1,
    });
    node.becomeLeader();
    node.acknowledge(2);
    assert.deepEqual(node.core.state.membership.effective.membership.configs, [[1, 2]]);
  });

  test('a leader that stepped down with its removal uncommitted can be elected again', () => {
    // Nodes 2 and 3 still need the vote of node 1, whose log is longer, so only node 1 can win (thesis §4.2.2).
    const joint = membershipEntry(logId(1, 2), 0, membershipOf([[1], [2, 3]]));
    const uniform = membershipEntry(logId(1, 3), 0, membershipOf([2, 3]));
    const old = { logId: NO_LOG_ID, membership: membershipOf([1], [2, 3]) };
    const cluster = new CoreCluster({
      voters: [],
      nodes: {
        1: { membership: old, entries: [entryOf(1, 1), joint, uniform], committed: 2 },
        2: { membership: old, entries: [entryOf(1, 1), joint], committed: 1 },
        3: { membership: old, entries: [entryOf(1, 1), joint], committed: 1 },
      },
    });
    cluster.advanceUntil(() => [2, 3].includes(cluster.leader?.id ?? 0), 20 * ELECTION_MAX_MS);
    cluster.advance(500);
    assert.deepEqual(cluster.leader?.core.state.membership.committed.membership.configs, [[2, 3]]);
    assert.equal(cluster.node(1).role, 'learner');
  });
});
