/** Scenarios for linearizable reads. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Effect } from '../../../src/core/effect.ts';
import { logId, NO_LOG_ID } from '../../../src/core/ids.ts';
import type { ReadPolicy } from '../../../src/core/input.ts';
import { CoreCluster } from '../../support/core-cluster.ts';
import {
  basicNode,
  ELECTION_MIN_MS,
  effectsOf,
  HEARTBEAT_MS,
  heartbeatResponse,
  sentMessages,
} from '../../support/core-kit.ts';
import type { TestNode } from '../../support/core-node.ts';
import { SoloCore } from '../../support/solo-core.ts';

type Outcome = Extract<Effect, { type: 'read-granted' | 'read-rejected' }>;

/** Returns the result of the read with this ID. Throws unless there is exactly one. */
function outcomeOf(effects: readonly Effect[], id: number): Outcome {
  const all = [...effectsOf(effects, 'read-granted'), ...effectsOf(effects, 'read-rejected')];
  const [outcome, another] = all.filter((effect) => effect.id === id);
  if (outcome === undefined || another !== undefined) {
    throw new Error(`read ${id} does not have exactly one result`);
  }
  return outcome;
}

/** Reads on a node of a cluster, and lets enough time pass for a result. */
function readOn(cluster: CoreCluster, node: TestNode, id: number): Outcome {
  node.step({ type: 'read', id, policy: 'read-index' });
  cluster.advance(HEARTBEAT_MS);
  return outcomeOf(node.history, id);
}

function read(node: SoloCore, id: number, policy: ReadPolicy = 'read-index'): Effect[] {
  return node.step({ type: 'read', id, policy });
}

test('a read needs the leader and a quorum that confirms it', () => {
  const cluster = new CoreCluster({ voters: [1, 2, 3] });
  const leader = cluster.elect(1);
  leader.step({ type: 'switch', tick: true, heartbeat: false, elect: true });
  assert.equal(readOn(cluster, leader, 1).type, 'read-granted');
  for (const id of [2, 3]) {
    const outcome = readOn(cluster, cluster.node(id), 1);
    assert.equal(outcome.type === 'read-rejected' && outcome.rejection.code, 'not-leader');
  }
  cluster.isolate(2);
  assert.equal(readOn(cluster, leader, 2).type, 'read-granted');
  cluster.isolate(3);
  assert.deepEqual(readOn(cluster, leader, 3), {
    type: 'read-rejected',
    id: 3,
    rejection: { code: 'quorum-not-enough', voters: [1, 2, 3], confirmed: [1] },
  });
});

test('a read that lacks a quorum names the voters that have responded', () => {
  const cluster = new CoreCluster({ voters: [1, 2, 3, 4, 5] });
  const leader = cluster.elect(1);
  for (const id of [2, 4, 5]) {
    cluster.isolate(id);
  }
  assert.deepEqual(readOn(cluster, leader, 1), {
    type: 'read-rejected',
    id: 1,
    rejection: { code: 'quorum-not-enough', voters: [1, 2, 3, 4, 5], confirmed: [1, 3] },
  });
});

test('reads use the quorum that responded first, and all peers if that quorum is late', () => {
  const cluster = new CoreCluster({ voters: [1, 2, 3, 4, 5] });
  const leader = cluster.elect(1);
  const asked = (id: number): number[] => {
    const before = leader.history.length;
    leader.step({ type: 'read', id, policy: 'read-index' });
    const peers = effectsOf(leader.history.slice(before), 'send').map(({ to }) => to);
    cluster.advance(2);
    assert.equal(outcomeOf(leader.history, id).type, 'read-granted');
    return peers;
  };
  assert.deepEqual(asked(1), [2, 3, 4, 5]);
  assert.deepEqual(asked(2), [2, 3]);
  cluster.isolate(2);
  assert.deepEqual(asked(3), [2, 3]);
  assert.deepEqual(asked(4), [3, 4]);
});

test('a voter that read rounds skip still receives its regular heartbeats', () => {
  const cluster = new CoreCluster({ voters: [1, 2, 3] });
  const leader = cluster.elect(1);
  const before = leader.history.length;
  for (let id = 1; id <= 40; id += 1) {
    leader.step({ type: 'read', id, policy: 'read-index' });
    cluster.advance(HEARTBEAT_MS / 10);
  }
  const sent = effectsOf(leader.history.slice(before), 'send').filter(({ to }) => to === 3);
  assert.ok(sent.length >= 4 && sent.length <= 9, `${sent.length} heartbeats`);
});

test('a sole voter reads immediately, without any message', () => {
  const node = new SoloCore({ voters: [1] });
  node.becomeSettledLeader();
  for (let count = 0; count < 1000; count += 1) {
    node.propose(`${count}`);
  }
  const effects = read(node, 7);
  assert.deepEqual(outcomeOf(effects, 7), {
    type: 'read-granted',
    id: 7,
    readLogId: logId(1, 1001),
    leaseUntilMs: null,
  });
  assert.deepEqual(sentMessages(effects), []);
});

test("any response in the leader's term confirms its leadership, even a rejected append", () => {
  const node = new SoloCore({ voters: [1, 2, 3], logTerms: [1, 1, 1] });
  node.becomeLeader();
  node.acknowledge(2);
  assert.deepEqual(effectsOf(read(node, 1), 'read-granted'), []);
  const { epoch } = node.progressOf(3);
  const effects = node.receive(3, {
    type: 'append-response',
    term: 2,
    epoch,
    round: node.leader().rounds.current,
    prevIndex: 3,
    success: false,
    matchIndex: 0,
    conflictHint: NO_LOG_ID,
    lastIndex: 0,
    promiseMs: 1000,
  });
  assert.equal(outcomeOf(effects, 1).type, 'read-granted');
});

test('a higher term in a response rejects the read and ends the leadership', () => {
  const node = new SoloCore({ voters: [1, 2, 3] });
  node.becomeSettledLeader();
  read(node, 1);
  const effects = node.receive(2, heartbeatResponse(9, { epoch: 1, round: 1, verifiedIndex: 0 }));
  assert.deepEqual(outcomeOf(effects, 1), {
    type: 'read-rejected',
    id: 1,
    rejection: { code: 'not-leader', leaderId: null, leaderNode: null },
  });
  assert.equal(node.core.state.role.name, 'follower');
  assert.deepEqual(node.core.state.hardState, { term: 9, votedFor: null, promiseMs: ELECTION_MIN_MS, lostUpTo: null });
});

test('a read is rejected as not-leader if a new leader interrupts it', () => {
  const node = new SoloCore({ voters: [1, 2, 3] });
  node.becomeSettledLeader();
  read(node, 1);
  const request = {
    type: 'heartbeat-request',
    term: 2,
    epoch: 1,
    round: 1,
    commitIndex: 0,
    leaderCommitIndex: 0,
    acknowledged: { term: 0, index: 0 },
    recovery: null,
    clusterClockMs: 0,
  } as const;
  const outcomes = effectsOf(node.receive(3, request), 'read-rejected');
  // The old term ends before the new leader is known, so the caller gets the hint on its next attempt.
  assert.deepEqual(
    outcomes.map(({ rejection }) => rejection.code),
    ['not-leader'],
  );
  const again = outcomeOf(read(node, 2), 2);
  assert.deepEqual(again.type === 'read-rejected' && again.rejection, {
    code: 'not-leader',
    leaderId: 3,
    leaderNode: basicNode(3),
  });
});

test('a read fails after one heartbeat interval without responses', () => {
  const node = new SoloCore({ voters: [1, 2, 3] });
  node.becomeSettledLeader();
  read(node, 1);
  assert.ok(node.core.deadlineMs <= HEARTBEAT_MS);
  assert.deepEqual(effectsOf(node.tickAt(HEARTBEAT_MS - 1), 'read-rejected'), []);
  const { rejection } = effectsOf(node.tickAt(HEARTBEAT_MS), 'read-rejected')[0] ?? {};
  assert.deepEqual(rejection, { code: 'quorum-not-enough', voters: [1, 2, 3], confirmed: [1] });
});

test("the read timeout is extended by the peers' measured round-trip time", () => {
  const node = new SoloCore({ voters: [1, 2, 3] });
  node.becomeSettledLeader();
  const roundTripMs = 1.5 * HEARTBEAT_MS;
  node.tickAt(HEARTBEAT_MS);
  node.nowMs += roundTripMs;
  node.beat(2);
  read(node, 1);
  const waited = node.tickAt(node.nowMs + roundTripMs);
  assert.equal(outcomeOf([...waited, ...node.beat(2)], 1).type, 'read-granted');
  read(node, 2);
  assert.equal(outcomeOf(node.tickAt(node.nowMs + roundTripMs + HEARTBEAT_MS), 2).type, 'read-rejected');
});

test('a lease read needs no message while the lease lasts', () => {
  const node = new SoloCore({ voters: [1, 2, 3] }, { leaseReads: true });
  node.becomeSettledLeader();
  node.beat(2);
  const held = read(node, 1, 'lease');
  assert.equal(outcomeOf(held, 1).type, 'read-granted');
  assert.deepEqual(sentMessages(held), []);

  // No peer responds for long enough that another leader might exist, but not long enough for check-quorum.
  const rejectionAt = (nowMs: number, id: number): unknown => {
    node.nowMs = nowMs;
    const outcome = outcomeOf(read(node, id, 'lease'), id);
    return outcome.type === 'read-rejected' && outcome.rejection.code;
  };
  assert.equal(rejectionAt(899, 2), false);
  assert.equal(rejectionAt(900, 3), 'lease-expired', 'the lease is an election timeout less the clock drift');

  node.step({ type: 'heartbeat' });
  assert.equal(rejectionAt(901, 4), 'lease-expired', 'only a response renews the lease');
  node.beat(3);
  assert.equal(rejectionAt(902, 5), false);
  // Both peers are now unreachable, but the lease still holds.
  assert.equal(rejectionAt(1700, 6), false);

  const follower = new SoloCore({ voters: [1, 2, 3] }, { leaseReads: true });
  const outcome = outcomeOf(read(follower, 1, 'lease'), 1);
  assert.equal(outcome.type === 'read-rejected' && outcome.rejection.code, 'not-leader');
});

test('the lease starts when the round was sent, not when the response arrived', () => {
  const node = new SoloCore({ voters: [1, 2, 3] }, { leaseReads: true });
  node.becomeSettledLeader();
  node.nowMs = 100;
  node.step({ type: 'heartbeat' });
  node.nowMs = 600;
  node.beat(2);
  assert.equal(node.core.leaseUntilMs(), 100 + 900);
  const outcome = outcomeOf(read(node, 1, 'lease'), 1);
  assert.equal(outcome.type === 'read-granted' && outcome.leaseUntilMs, 1000);
});

test('lease reads are rejected unless enabled', () => {
  const node = new SoloCore({ voters: [1] });
  node.becomeSettledLeader();
  const outcome = outcomeOf(read(node, 1, 'lease'), 1);
  assert.equal(outcome.type === 'read-rejected' && outcome.rejection.code, 'lease-reads-disabled');
});
