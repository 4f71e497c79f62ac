/** Scenarios for flow control: what a leader sends to a follower, and when it waits. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Effect } from '../../../src/core/effect.ts';
import type { Message } from '../../../src/core/message.ts';
import { CoreCluster } from '../../support/core-cluster.ts';
import { appendResponse, ELECTION_MAX_MS, effectsOf, HEARTBEAT_MS, sentMessages } from '../../support/core-kit.ts';
import { appendsTo, SoloCore } from '../../support/solo-core.ts';

function proposeMany(node: SoloCore, count: number): Effect[] {
  const effects: Effect[] = [];
  for (let done = 0; done < count; done += 1) {
    effects.push(...node.propose(`${done}`));
  }
  return effects;
}

function typesTo(effects: readonly Effect[], peer: number): Message['type'][] {
  return sentMessages(effects)
    .filter(({ to }) => to === peer)
    .map(({ message }) => message.type);
}

test('appends are split at the entry limit, without gaps or overlap', () => {
  const node = new SoloCore({ voters: [1, 2] }, { maxPayloadEntries: 5, maxInflightAppends: 2 });
  node.becomeSettledLeader();
  node.propose(...Array.from({ length: 20 }, (_, position) => `${position}`));
  const seen = [...appendsTo(node.acknowledge(2, 6), 2), ...appendsTo(node.acknowledge(2, 11), 2)];
  assert.deepEqual(seen, [
    { prev: 11, toIndex: 17 },
    { prev: 16, toIndex: 22 },
  ]);
});

test('a follower that lacks twenty entries gets them in order', () => {
  const cluster = new CoreCluster({ voters: [1], learners: [2], options: { maxPayloadEntries: 5 } });
  const leader = cluster.elect(1);
  cluster.isolate(2);
  leader.propose(...Array.from({ length: 20 }, (_, position) => `${position}`));
  cluster.deliver();
  cluster.heal();
  const ranges: [prev: number, count: number][] = [];
  cluster.filter = ({ cargo }) => {
    if (cargo.type === 'message' && cargo.message.type === 'append-request' && cargo.message.entries.length > 0) {
      ranges.push([cargo.message.prevLogId.index, cargo.message.entries.length]);
    }
    return true;
  };
  cluster.advance(3 * HEARTBEAT_MS);
  assert.equal(cluster.node(2).appliedTexts.length, 20);
  assert.ok(ranges.every(([, count]) => count <= 5));
  const caughtUp = ranges.slice(ranges.findIndex(([prev]) => prev === 1));
  for (const [position, [prev, count]] of caughtUp.entries()) {
    const next = caughtUp[position + 1];
    if (next !== undefined) {
      assert.equal(next[0], prev + count);
    }
  }
});

test('heartbeats are separate small messages, regardless of the appends in flight', () => {
  const node = new SoloCore({ voters: [1, 2, 3], logTerms: [1, 1] });
  const elected = node.becomeLeader();
  assert.deepEqual(
    [2, 3].map((peer) => appendsTo(elected, peer)),
    [[{ prev: 2, toIndex: 4 }], [{ prev: 2, toIndex: 4 }]],
    'the pending entries are sent as appends',
  );
  const second = node.tickAt(HEARTBEAT_MS);
  assert.deepEqual(effectsOf(second, 'replicate'), [], 'entries in flight are not sent again');
  for (const peer of [2, 3]) {
    assert.deepEqual(typesTo(second, peer), ['heartbeat-request']);
  }
  for (const peer of [2, 3]) {
    node.acknowledge(peer);
  }
  const third = node.tickAt(2 * HEARTBEAT_MS);
  assert.deepEqual(effectsOf(third, 'replicate'), []);
  for (const peer of [2, 3]) {
    assert.deepEqual(typesTo(third, peer), ['heartbeat-request']);
  }
});

test('writes continue without an unreachable follower, which is not retried on every write', () => {
  const node = new SoloCore({ voters: [1, 2, 3] });
  node.becomeSettledLeader();
  let sent = 0;
  for (let write = 0; write < 10; write += 1) {
    const effects = node.propose(`${write}`);
    effects.push(...node.step({ type: 'peer-unreachable', peer: 3 }), ...node.acknowledge(2));
    sent += effectsOf(effects, 'replicate').length;
    node.applyAll();
  }
  assert.equal(node.core.state.commitIndex, 11);
  assert.ok(sent >= 10 && sent <= 40, `${sent} appends`);
  // The follower's first response triggers replication of all entries.
  assert.deepEqual(appendsTo(node.beat(3, 1), 3), [{ prev: 1, toIndex: 12 }]);
});

test('an unreachable follower is still sent every heartbeat', () => {
  const node = new SoloCore({ voters: [1, 2, 3] });
  node.becomeSettledLeader();
  for (let nowMs = HEARTBEAT_MS; nowMs <= 10 * ELECTION_MAX_MS; nowMs += HEARTBEAT_MS) {
    const effects = [...node.propose('x'), ...node.step({ type: 'peer-unreachable', peer: 3 })];
    effects.push(...node.acknowledge(2), ...node.tickAt(nowMs), ...node.beat(2));
    assert.ok(typesTo(effects, 3).includes('heartbeat-request'));
    if (nowMs > HEARTBEAT_MS) {
      assert.deepEqual(appendsTo(effects, 3), [], 'no appends are sent while the follower is unreachable');
    }
  }
  assert.equal(node.core.state.role.name, 'leader');
});

test('the first response from an unreachable follower resumes replication', () => {
  const cluster = new CoreCluster({ voters: [1, 2] });
  const leader = cluster.elect(1);
  cluster.isolate(2);
  for (const text of ['lost', 'lost too']) {
    leader.propose(text);
    cluster.deliver();
    leader.step({ type: 'peer-unreachable', peer: 2 });
  }
  cluster.heal();
  cluster.advance(HEARTBEAT_MS);
  const { nowMs } = cluster.clock;
  for (let write = 0; write < 10; write += 1) {
    leader.propose(`${write}`);
    cluster.deliver();
    assert.equal(leader.commitIndex, leader.lastLogId.index);
  }
  assert.equal(cluster.clock.nowMs, nowMs, 'no time passed');
  assert.deepEqual(cluster.node(2).appliedTexts, leader.appliedTexts);
});

test('a lost append is repeated as soon as the follower rejects a later one', () => {
  const node = new SoloCore({ voters: [1, 2] });
  node.becomeSettledLeader();
  assert.equal(appendsTo(proposeMany(node, 3), 2).length, 3);
  const rejection = appendResponse(1, {
    success: false,
    prevIndex: 2,
    conflictHint: { term: 1, index: 1 },
    lastIndex: 1,
  });
  assert.deepEqual(appendsTo(node.receive(2, rejection), 2), [{ prev: 1, toIndex: 5 }]);
});

describe('the window', () => {
  test('limits unacknowledged appends', () => {
    const node = new SoloCore({ voters: [1, 2] }, { maxInflightAppends: 4 });
    node.becomeSettledLeader();
    assert.equal(appendsTo(proposeMany(node, 4), 2).length, 4);
    assert.equal(appendsTo(proposeMany(node, 10), 2).length, 0);
    const freed = appendsTo(node.acknowledge(2, 2), 2);
    assert.deepEqual(
      freed,
      [{ prev: 5, toIndex: 16 }],
      'one slot is free, and the waiting entries are sent as one append',
    );
    assert.equal(appendsTo(proposeMany(node, 1), 2).length, 0);
    assert.equal(appendsTo(node.acknowledge(2, 15), 2).length, 1);
  });

  test('limits unacknowledged bytes', () => {
    const node = new SoloCore({ voters: [1, 2] }, { maxInflightBytes: 100 });
    node.becomeSettledLeader();
    // 49 bytes each: the third begins below the limit and may exceed it.
    assert.equal(appendsTo(proposeMany(node, 5), 2).length, 3);
    assert.equal(appendsTo(node.acknowledge(2, 4), 2).length, 1);
  });

  test('of one follower does not block the others', () => {
    const node = new SoloCore({ voters: [1, 2, 3] }, { maxInflightAppends: 1 });
    node.becomeSettledLeader();
    node.propose('x');
    node.acknowledge(3);
    const effects = node.propose('y');
    assert.deepEqual([appendsTo(effects, 2).length, appendsTo(effects, 3).length], [0, 1]);
  });
});

describe('while a follower is being probed', () => {
  const probing = (): SoloCore => {
    const node = new SoloCore({ voters: [1, 2, 3] });
    node.becomeLeader();
    node.acknowledge(3);
    return node;
  };

  test('only one append is in flight, regardless of new proposals', () => {
    const node = probing();
    assert.equal(appendsTo(proposeMany(node, 10), 2).length, 0);
    assert.equal(node.progressOf(2).state, 'probe');
  });

  test('a response to a later heartbeat resends the probe', () => {
    const node = probing();
    proposeMany(node, 10);
    assert.deepEqual(appendsTo(node.beat(2, 0), 2), [], 'that heartbeat was sent with the append');
    node.tickAt(HEARTBEAT_MS);
    assert.equal(appendsTo(node.beat(2, 0), 2).length, 1);
    assert.equal(appendsTo(node.beat(2, 0), 2).length, 0, 'a duplicate response has no effect');
  });

  test('an accepted probe starts pipelined replication', () => {
    const node = probing();
    proposeMany(node, 10);
    assert.equal(appendsTo(node.acknowledge(2, 1), 2).length, 1);
    assert.equal(node.progressOf(2).state, 'replicate');
    assert.equal(appendsTo(proposeMany(node, 3), 2).length, 3);
  });

  test('heartbeats alone resume replication to a follower that was unreachable', () => {
    const cluster = new CoreCluster({ voters: [1, 2, 3] });
    const leader = cluster.elect(1);
    leader.step({ type: 'peer-unreachable', peer: 2 });
    cluster.advance(2 * HEARTBEAT_MS);
    const { role } = leader.core.state;
    assert.equal(role.name === 'leader' && role.leader.progress.get(2)?.state, 'replicate');
  });

  test('a rejection lowers nextIndex, and the next probe is sent immediately', () => {
    const node = new SoloCore({ voters: [1, 2], logTerms: [1, 1, 1, 1, 1] });
    node.becomeLeader();
    const rejection = appendResponse(2, {
      success: false,
      prevIndex: 5,
      conflictHint: { term: 1, index: 2 },
      lastIndex: 2,
    });
    assert.deepEqual(appendsTo(node.receive(2, rejection), 2), [{ prev: 2, toIndex: 7 }]);
    assert.deepEqual(appendsTo(node.receive(2, rejection), 2), [], 'a duplicate is stale');
  });

  test('entries of unknown size are pipelined as soon as the end of each append is known', () => {
    const node = new SoloCore({ voters: [1, 2], logTerms: [1, 1, 1, 1, 1] }, { maxPayloadEntries: 2 });
    node.becomeLeader();
    const { epoch } = node.progressOf(2);
    assert.deepEqual(appendsTo(node.acknowledge(2, 1), 2), [{ prev: 1, toIndex: 4 }]);
    // Only one of the two entries fit in the append.
    const sent = { type: 'replicated', to: 2, epoch, fromIndex: 2, toIndex: 3 } as const;
    assert.deepEqual(appendsTo(node.step(sent), 2), [{ prev: 2, toIndex: 5 }]);
    assert.deepEqual(appendsTo(node.step(sent), 2), [], 'a duplicate report has no effect');
  });
});
