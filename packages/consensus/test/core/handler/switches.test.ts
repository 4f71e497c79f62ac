/** Bootstrapping a cluster, and the switches and triggers for operators. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { logId } from '../../../src/core/ids.ts';
import {
  ELECTION_MAX_MS,
  ELECTION_MIN_MS,
  effectsOf,
  HEARTBEAT_MS,
  heartbeatRequest,
  nodesOf,
  onlyEffect,
  preVoteGrants,
  sentMessages,
} from '../../support/core-kit.ts';
import { SoloCore } from '../../support/solo-core.ts';

describe('initialize', () => {
  test('writes the first membership as entry 0:1 and campaigns as soon as that is durable', () => {
    const node = new SoloCore();
    const effects = node.step({ type: 'initialize', id: 5, nodes: nodesOf([1, 2, 3]) });
    const [entry] = effectsOf(effects, 'persist')[0]?.entries ?? [];
    assert.deepEqual(entry?.logId, logId(0, 1));
    assert.deepEqual(entry?.membership?.configs, [[1, 2, 3]]);
    assert.equal(onlyEffect(effects, 'membership-changed').id, 5);
    assert.deepEqual(
      sentMessages(effects).map(({ to, message }) => [to, message.type]),
      [
        [2, 'pre-vote-request'],
        [3, 'pre-vote-request'],
      ],
    );
  });

  test('writes an identical entry on every node that is initialized with the same members', () => {
    const entries = [1, 2].map((nodeId) => {
      const node = new SoloCore({}, { nodeId });
      node.nowMs = nodeId * 1000;
      return effectsOf(node.step({ type: 'initialize', id: 5, nodes: nodesOf([1, 2]) }), 'persist')[0]?.entries;
    });
    assert.deepEqual(entries[0], entries[1]);
    assert.equal(entries[0]?.length, 1);
  });

  test('completes when the entry is durable', () => {
    const node = new SoloCore();
    node.isDiskSlow = true;
    const effects = node.step({ type: 'initialize', id: 5, nodes: nodesOf([1]) });
    assert.deepEqual(effectsOf(effects, 'membership-changed'), []);
    assert.equal(onlyEffect(node.flushDisk(), 'membership-changed').id, 5);
  });

  test('does not start a term before the entry is durable, so that it can be repeated after a crash', () => {
    for (const ids of [[1], [1, 2, 3]]) {
      const node = new SoloCore();
      node.isDiskSlow = true;
      const first = node.step({ type: 'initialize', id: 5, nodes: nodesOf(ids) });
      node.nowMs = 10 * ELECTION_MAX_MS;
      const effects = [...first, ...node.step({ type: 'tick' })];
      assert.deepEqual(node.core.state.hardState, { term: 0, votedFor: null, promiseMs: 0, lostUpTo: null });
      assert.deepEqual(sentMessages(effects), []);
      node.flushDisk();
      node.step(...preVoteGrants(node.core));
      assert.deepEqual(node.core.state.hardState, { term: 1, votedFor: 1, promiseMs: ELECTION_MIN_MS, lostUpTo: null });
    }
  });

  test('follows a leader that was elected in the meantime without disrupting it', () => {
    const node = new SoloCore();
    node.isDiskSlow = true;
    node.step({ type: 'initialize', id: 5, nodes: nodesOf([1, 2, 3]) });
    node.receive(2, heartbeatRequest(1));
    node.flushDisk();
    assert.deepEqual(
      [node.core.state.hardState, node.core.state.leaderId],
      [{ term: 1, votedFor: null, promiseMs: ELECTION_MIN_MS, lostUpTo: null }, 2],
    );
  });

  test('makes a single node the leader, which commits once its write is durable', () => {
    const node = new SoloCore();
    node.step({ type: 'initialize', id: 5, nodes: nodesOf([1]) });
    assert.equal(node.core.state.role.name, 'leader');
    assert.deepEqual(node.core.state.log.logIdAt(node.core.state.commitIndex), logId(1, 2));
  });

  test('succeeds on a node that has a term and a vote but no log', () => {
    const node = new SoloCore({ hardState: { term: 2 ** 32, votedFor: 4000 } });
    node.step({ type: 'initialize', id: 5, nodes: nodesOf([1]) });
    node.tickAt(2 * ELECTION_MAX_MS);
    assert.deepEqual([node.core.state.role.name, node.core.state.hardState.term], ['leader', 2 ** 32 + 1]);
  });

  test('delays the first election until the promise to an earlier leader has expired', () => {
    const node = new SoloCore();
    node.receive(4000, heartbeatRequest(0));
    node.step({ type: 'initialize', id: 5, nodes: nodesOf([1]) });
    assert.equal(node.core.state.role.name, 'follower');
    node.tickAt(2 * ELECTION_MAX_MS);
    assert.equal(node.core.state.role.name, 'leader');
  });

  const rejected: [name: string, node: () => SoloCore, ids: number[], code: string][] = [
    ['a node with a log', () => new SoloCore({ logTerms: [0] }), [1], 'already-initialized'],
    ['members that exclude this node', () => new SoloCore(), [2, 3], 'not-in-members'],
  ];
  for (const [name, make, ids, code] of rejected) {
    test(`is rejected for ${name}`, () => {
      const node = make();
      const { lastIndex } = node.core.state.log;
      const effects = node.step({ type: 'initialize', id: 5, nodes: nodesOf(ids) });
      assert.equal(onlyEffect(effects, 'membership-rejected').rejection.code, code);
      assert.deepEqual(effectsOf(effects, 'persist'), []);
      assert.equal(node.core.state.log.lastIndex, lastIndex);
    });
  }
});

describe('switches', () => {
  test('with ticks disabled, there is no deadline and a tick has no effect', () => {
    const node = new SoloCore({ voters: [1, 2, 3] });
    node.step({ type: 'switch', tick: false, heartbeat: true, elect: true });
    assert.equal(node.core.deadlineMs, Number.POSITIVE_INFINITY);
    assert.deepEqual(node.tickAt(10 * ELECTION_MAX_MS), []);
    node.step({ type: 'switch', tick: true, heartbeat: true, elect: true });
    node.tickAt(20 * ELECTION_MAX_MS);
    assert.equal(node.core.state.role.name, 'pre-candidate');
  });

  test('enabling ticks again does not expire the timers of the leader or the followers', () => {
    const [leader, follower] = [new SoloCore({ voters: [1, 2, 3] }), new SoloCore({ voters: [1, 2, 3] })];
    leader.becomeSettledLeader();
    for (const [node, role] of [
      [leader, 'leader'],
      [follower, 'follower'],
    ] as const) {
      node.step({ type: 'switch', tick: false, heartbeat: true, elect: true });
      node.tickAt(10 * ELECTION_MAX_MS);
      node.step({ type: 'switch', tick: true, heartbeat: true, elect: true });
      node.tickAt(10 * ELECTION_MAX_MS + 1);
      assert.equal(node.core.state.role.name, role);
      node.tickAt(12 * ELECTION_MAX_MS);
      assert.notEqual(node.core.state.role.name, role);
    }
  });

  test('with elections disabled, a node campaigns only on request', () => {
    const node = new SoloCore({ voters: [1, 2, 3] });
    node.step({ type: 'switch', tick: true, heartbeat: true, elect: false });
    assert.equal(node.core.deadlineMs, Number.POSITIVE_INFINITY);
    node.tickAt(10 * ELECTION_MAX_MS);
    assert.equal(node.core.state.role.name, 'follower');
    node.step({ type: 'elect' });
    assert.equal(node.core.state.role.name, 'pre-candidate');
  });

  test('with heartbeats disabled, a leader sends no periodic heartbeats but still replicates', () => {
    const node = new SoloCore({ voters: [1, 2] });
    node.becomeSettledLeader();
    node.step({ type: 'switch', tick: true, heartbeat: false, elect: true });
    assert.deepEqual(effectsOf(node.tickAt(HEARTBEAT_MS), 'send'), []);
    assert.equal(effectsOf(node.propose('x'), 'replicate').length, 1);
    assert.equal(effectsOf(node.step({ type: 'heartbeat' }), 'send').length, 1);
  });
});

describe('leader-only operations', () => {
  test('are ignored on other nodes', () => {
    const node = new SoloCore({ voters: [1, 2, 3] });
    for (const type of ['heartbeat', 'step-down'] as const) {
      assert.deepEqual(node.step({ type }), []);
    }
    assert.deepEqual(node.step({ type: 'peer-unreachable', peer: 2 }), []);
    assert.deepEqual(node.step({ type: 'snapshot-send-failed', to: 2, epoch: 1 }), []);
    assert.equal(node.core.leaseUntilMs(), Number.NEGATIVE_INFINITY);
    assert.equal(node.core.quorumContactMs(0), null);
    assert.equal(node.core.hasNotice, false);
  });

  test('report when a quorum last responded', () => {
    const node = new SoloCore({ voters: [1, 2, 3] });
    node.becomeSettledLeader();
    node.nowMs = 70;
    node.beat(2);
    assert.equal(node.core.quorumContactMs(90), 70);
    const alone = new SoloCore({ voters: [1] });
    alone.becomeSettledLeader();
    assert.equal(alone.core.quorumContactMs(1234), 1234);
  });
});
