/** What a message that names a term far ahead does to a node, whoever sends it and whatever it is. */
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

describe('a message from far ahead', () => {
  for (const message of MESSAGES) {
    test(`lifts the term by 2^32 and no more, and elections go on: ${message.type}`, () => {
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

  test('is refused in the term of the node, and followed once that is reached', () => {
    const term = 3 * STEP;
    const core = makeCore({ voters: [1, 2, 3] });
    const terms: number[] = [];
    while (core.state.leaderId === null) {
      core.step({ type: 'message', from: 99, message: heartbeatRequest(term), replyId: 0 }, at(0));
      terms.push(core.state.hardState.term);
    }
    assert.deepEqual(terms, [STEP, 2 * STEP, term]);
  });

  test('of a member is followed at once: a node that strangers lifted far costs the others one election', () => {
    const term = 1000 * STEP;
    const cluster = new CoreCluster({
      voters: [1, 2, 3],
      learners: [4],
      nodes: { 3: { hardState: { term, votedFor: null } } },
    });
    cluster.advance(4 * ELECTION_MAX_MS);
    assert.ok(cluster.leader !== null, 'nobody leads');
    assert.equal(cluster.leader.propose('x').accepted, 1);
    cluster.deliver();
    for (const id of [1, 2, 3, 4]) {
      assert.deepEqual([cluster.node(id).appliedTexts, cluster.node(id).term], [['x'], cluster.leader.term]);
    }
  });

  test('comes to no end of the terms, even of a member', () => {
    const core = makeCore({ voters: [1, 2, 3] });
    core.step({ type: 'message', from: 2, message: heartbeatRequest(FAR), replyId: 0 }, at(0));
    assert.equal(core.state.hardState.term, 0.75 * COUNTER_MAX);
  });

  test('comes to no end of the terms, however often it is sent', () => {
    const high = COUNTER_MAX / 2;
    const core = makeCore({ voters: [1, 2, 3], hardState: { term: high, votedFor: null } });
    core.step({ type: 'message', from: 99, message: heartbeatRequest(FAR), replyId: 0 }, at(0));
    assert.equal(core.state.hardState.term, high + 1024);
  });
});
