/** How a node handles a message with a much higher term, for any sender and message type. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { COUNTER_MAX, logId, NO_LOG_ID } from '../../../src/core/ids.ts';
import type { Message } from '../../../src/core/message.ts';
import { CoreCluster } from '../../support/core-cluster.ts';
import { appendRequest, at, ELECTION_MAX_MS, heartbeatRequest, makeCore, voteRequest } from '../../support/core-kit.ts';

const FAR = 2 ** 53 - 1;
const STEP = 2 ** 32;

const MESSAGES: readonly Message[] = [
  heartbeatRequest(FAR),
  appendRequest(FAR),
  voteRequest(FAR, logId(FAR, FAR)),
  {
    type: 'vote-response',
    term: FAR,
    granted: false,
    lastLogId: NO_LOG_ID,
    clockMs: 0,
    lostUpTo: null,
    clusterClockMs: 0,
  },
  { type: 'pre-vote-response', term: FAR, granted: false, lastLogId: NO_LOG_ID, lostUpTo: null },
  { type: 'timeout-now', term: FAR },
  { type: 'snapshot-response', term: FAR, epoch: 1, matchIndex: FAR },
];

describe('a message with a much higher term', () => {
  for (const message of MESSAGES) {
    test(`raises the term by at most 2^32, and elections continue: ${message.type}`, () => {
      const cluster = new CoreCluster({ voters: [1, 2, 3] });
      const leader = cluster.elect(1);
      leader.propose('x');
      cluster.deliver();
      cluster.skip(ELECTION_MAX_MS);
      for (const id of [1, 2, 3]) {
        cluster.node(id).receive(99, message);
      }
      assert.ok(cluster.node(2).term <= 1 + STEP, String(cluster.node(2).term));
      cluster.advance(10 * ELECTION_MAX_MS);
      assert.ok(cluster.leader !== null);
      assert.equal(cluster.leader.propose('y').accepted, 1);
      cluster.deliver();
      assert.deepEqual(cluster.node(3).appliedTexts, ['x', 'y']);
    });
  }

  test("is rejected with the node's own term, and accepted once its term is reached", () => {
    const term = 3 * STEP;
    const core = makeCore({ voters: [1, 2, 3] });
    const terms: number[] = [];
    while (core.state.leaderId === null) {
      core.step({ type: 'message', from: 99, message: heartbeatRequest(term), replyId: 0 }, at(0));
      terms.push(core.state.hardState.term);
    }
    assert.deepEqual(terms, [STEP, 2 * STEP, term]);
  });

  test('is accepted at once from a member, so a term that non-members raised costs only one election', () => {
    const term = 1000 * STEP;
    const cluster = new CoreCluster({
      voters: [1, 2, 3],
      learners: [4],
      nodes: { 3: { hardState: { term, votedFor: null } } },
    });
    cluster.advance(4 * ELECTION_MAX_MS);
    assert.ok(cluster.leader !== null, 'there is no leader');
    assert.equal(cluster.leader.propose('x').accepted, 1);
    cluster.deliver();
    for (const id of [1, 2, 3, 4]) {
      assert.deepEqual([cluster.node(id).appliedTexts, cluster.node(id).term], [['x'], cluster.leader.term]);
    }
  });

  test('cannot exhaust the term range, even from a member', () => {
    const core = makeCore({ voters: [1, 2, 3] });
    core.step({ type: 'message', from: 2, message: heartbeatRequest(FAR), replyId: 0 }, at(0));
    assert.equal(core.state.hardState.term, 0.75 * COUNTER_MAX);
  });

  test('cannot exhaust the term range, however often it is sent', () => {
    const high = COUNTER_MAX / 2;
    const core = makeCore({ voters: [1, 2, 3], hardState: { term: high, votedFor: null } });
    core.step({ type: 'message', from: 99, message: heartbeatRequest(FAR), replyId: 0 }, at(0));
    assert.equal(core.state.hardState.term, high + 1024);
  });
});
