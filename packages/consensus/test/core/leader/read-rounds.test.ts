/** ReadIndex on a leader: how many heartbeat rounds reads need, and which responses confirm them. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Effect } from '../../../src/core/effect.ts';
import { effectsOf, HEARTBEAT_MS, heartbeatResponse, onlyEffect } from '../../support/core-kit.ts';
import { appendsTo, SoloCore } from '../../support/solo-core.ts';

function settled(voters = [1, 2, 3]): SoloCore {
  const node = new SoloCore({ voters });
  node.becomeSettledLeader();
  return node;
}

function read(node: SoloCore, ...ids: number[]): Effect[] {
  return node.step(...ids.map((id) => ({ type: 'read', id, policy: 'read-index' }) as const));
}

function granted(effects: readonly Effect[]): number[] {
  return effectsOf(effects, 'read-granted').map(({ id }) => id);
}

describe('reads', () => {
  test('in one batch share a round', () => {
    const node = settled();
    const before = node.leader().rounds.current;
    const effects = read(node, 1, 2, 3);
    assert.equal(node.leader().rounds.current, before + 1);
    assert.equal(effectsOf(effects, 'send').length, 2, 'one heartbeat per peer');
    assert.deepEqual(granted(node.beat(2)), [1, 2, 3]);
  });

  test('that arrive during a round start the next one when it ends', () => {
    const node = settled();
    read(node, 1);
    const during = read(node, 2, 3);
    assert.deepEqual(effectsOf(during, 'send'), []);
    const round = node.leader().rounds.current;
    assert.deepEqual(granted(node.beat(2)), [1]);
    assert.equal(node.leader().rounds.current, round + 1);
    assert.deepEqual(granted(node.beat(3)), [2, 3]);
  });

  test('need two responses with five voters', () => {
    const node = settled([1, 2, 3, 4, 5]);
    read(node, 1);
    assert.deepEqual(granted(node.beat(2)), []);
    assert.deepEqual(granted(node.beat(2)), [], 'a duplicate response counts once');
    assert.deepEqual(granted(node.beat(4)), [1]);
  });

  test('are not confirmed by learners', () => {
    const node = new SoloCore({ voters: [1, 2, 3], learners: [4] });
    node.becomeSettledLeader();
    read(node, 1);
    assert.deepEqual(granted(node.beat(4)), []);
    assert.deepEqual(granted(node.beat(3)), [1]);
  });

  test('are not confirmed by a response to a round that was never sent', () => {
    const node = settled();
    read(node, 1);
    const { epoch } = node.progressOf(2);
    const round = node.leader().rounds.current + 5;
    const effects = node.receive(2, heartbeatResponse(1, { epoch, round, verifiedIndex: 1 }));
    assert.deepEqual(granted(effects), []);
  });

  test('need both majorities in a joint config', () => {
    const joint = [
      [1, 2, 3],
      [1, 4, 5],
    ];
    const node = new SoloCore({ voters: joint });
    node.becomeLeader();
    read(node, 1);
    assert.deepEqual(granted(node.beat(2, 0)), []);
    assert.deepEqual(granted(node.beat(3, 0)), []);
    assert.deepEqual(granted(node.beat(4, 0)), [1]);
  });

  test('beyond the limit are rejected immediately', () => {
    const node = new SoloCore({ voters: [1, 2, 3] }, { maxPendingReads: 2 });
    node.becomeSettledLeader();
    const effects = read(node, 1, 2, 3);
    const { id, rejection } = onlyEffect(effects, 'read-rejected');
    assert.deepEqual([id, rejection], [3, { code: 'too-many-reads', limit: 2 }]);
  });

  test('that time out allow the next round to start', () => {
    const node = settled();
    read(node, 1);
    read(node, 2);
    const expired = node.tickAt(HEARTBEAT_MS);
    assert.deepEqual(
      effectsOf(expired, 'read-rejected').map(({ id }) => id),
      [1],
    );
    assert.deepEqual(granted(node.beat(2)), [2]);
  });
});

describe('a read that a peer forwards', () => {
  const readFor = (node: SoloCore, requestedBy: number): Effect[] =>
    node.step({ type: 'read', id: 7, policy: 'read-index', requestedBy });

  test('needs no round if the peer and the leader are a quorum, and confirms no other read', () => {
    const node = settled();
    read(node, 1);
    const effects = readFor(node, 3);
    assert.deepEqual([granted(effects), effectsOf(effects, 'send')], [[7], []]);
  });

  test("has a read index of at least the leader's blank entry", () => {
    const node = new SoloCore({ voters: [1, 2, 3], logTerms: [1, 1] });
    node.becomeLeader();
    node.acknowledge(2, 2);
    assert.equal(onlyEffect(readFor(node, 2), 'read-granted').readLogId.index, 3);
  });

  test('starts a round if the peer was unreachable, which resumes replication to it', () => {
    const node = settled();
    node.step({ type: 'peer-unreachable', peer: 3 });
    node.propose('a');
    node.acknowledge(2);
    assert.deepEqual(granted(readFor(node, 3)), []);
    const effects = node.beat(3);
    assert.deepEqual([granted(effects), appendsTo(effects, 3)], [[7], [{ prev: 1, toIndex: 3 }]]);
  });

  test('needs a round with five voters, or if the peer is a learner', () => {
    const withLearner = new SoloCore({ voters: [1, 2, 3], learners: [4] });
    withLearner.becomeSettledLeader();
    for (const node of [settled([1, 2, 3, 4, 5]), withLearner]) {
      assert.deepEqual(granted(readFor(node, 4)), []);
      assert.deepEqual(granted([...node.beat(2), ...node.beat(3)]), [7]);
    }
  });
});
