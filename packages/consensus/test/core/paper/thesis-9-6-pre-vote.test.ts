/** Thesis, "Preventing disruptions when a server rejoins the cluster". */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { logId, NO_LOG_ID } from '../../../src/core/ids.ts';
import type { PreVoteRequest } from '../../../src/core/message.ts';
import {
  at,
  ELECTION_MIN_MS,
  effectsOf,
  heartbeatRequest,
  heldMessages,
  makeCore,
  roleOf,
  sentMessages,
} from '../../support/core-kit.ts';
import type { OpenCore } from '../../support/open-core.ts';

function preVoteRequest(term: number, lastLogId = NO_LOG_ID): PreVoteRequest {
  return { type: 'pre-vote-request', term, lastLogId };
}

function answer(core: OpenCore, from: number, { granted, term }: { granted: boolean; term: number }): void {
  const message = { type: 'pre-vote-response', term, granted, lastLogId: NO_LOG_ID, lostUpTo: null } as const;
  core.step({ type: 'message', from, message, replyId: 0 }, at(core.deadlineMs - 1));
}

test('thesis §9.6 a timeout starts a pre-vote without changing the term', () => {
  const core = makeCore({ voters: [1, 2, 3] });
  const effects = core.step({ type: 'tick' }, at(core.deadlineMs));
  assert.equal(roleOf(core), 'pre-candidate');
  assert.equal(core.state.hardState.term, 0);
  assert.deepEqual(effectsOf(effects, 'persist'), []);
  assert.deepEqual(sentMessages(effects), [
    { to: 2, message: preVoteRequest(1) },
    { to: 3, message: preVoteRequest(1) },
  ]);
});

test('thesis §9.6 a pre-candidate increments its term and campaigns only with a majority of pre-votes', () => {
  const core = makeCore({ voters: [1, 2, 3, 4, 5] });
  core.step({ type: 'elect' }, at(0));
  answer(core, 2, { granted: true, term: 1 });
  assert.equal(roleOf(core), 'pre-candidate');
  answer(core, 3, { granted: true, term: 1 });
  assert.equal(roleOf(core), 'candidate');
  assert.deepEqual(core.state.hardState, { term: 1, votedFor: 1, promiseMs: ELECTION_MIN_MS, lostUpTo: null });
});

test('thesis §9.6 a majority of rejections ends the pre-vote', () => {
  const core = makeCore({ voters: [1, 2, 3] });
  core.step({ type: 'elect' }, at(0));
  answer(core, 2, { granted: false, term: 0 });
  answer(core, 3, { granted: false, term: 0 });
  assert.equal(roleOf(core), 'follower');
  assert.equal(core.state.hardState.term, 0);
});

test('thesis §9.6 a pre-candidate adopts the newer term of a rejection', () => {
  const core = makeCore({ voters: [1, 2, 3] });
  core.step({ type: 'elect' }, at(0));
  answer(core, 2, { granted: false, term: 7 });
  assert.equal(roleOf(core), 'follower');
  assert.equal(core.state.hardState.term, 7);
});

test('thesis §9.6 pre-votes of an earlier round are not counted', () => {
  const core = makeCore({ voters: [1, 2, 3], hardState: { term: 4, votedFor: null, promiseMs: 0, lostUpTo: null } });
  core.step({ type: 'elect' }, at(0));
  answer(core, 2, { granted: true, term: 4 });
  assert.equal(roleOf(core), 'pre-candidate');
});

describe('thesis §9.6 a voter', () => {
  const voter = (): OpenCore =>
    makeCore({ voters: [1, 2, 3], logTerms: [1, 2], hardState: { term: 2, votedFor: null } });
  const ask = (core: OpenCore, request: PreVoteRequest, nowMs = ELECTION_MIN_MS): boolean[] => {
    const { hardState } = core.state;
    const effects = core.step({ type: 'message', from: 2, message: request, replyId: 0 }, at(nowMs));
    assert.equal(core.state.hardState, hardState);
    assert.deepEqual(heldMessages(effects), []);
    return sentMessages(effects).map(({ message }) => message.type === 'pre-vote-response' && message.granted);
  };

  test('thesis §9.6 grants a pre-vote to an up-to-date log, without recording a vote', () => {
    const core = voter();
    assert.deepEqual(ask(core, preVoteRequest(3, logId(2, 2))), [true]);
    assert.deepEqual(ask(core, preVoteRequest(3, logId(2, 2))), [true]);
  });

  test('thesis §9.6 rejects a pre-vote for an older log', () => {
    assert.deepEqual(ask(voter(), preVoteRequest(3, logId(1, 9))), [false]);
  });

  test('thesis §9.6 rejects a pre-vote while a leader is live', () => {
    const core = voter();
    core.step({ type: 'message', from: 3, message: heartbeatRequest(2), replyId: 0 }, at(5000));
    assert.deepEqual(ask(core, preVoteRequest(3, logId(2, 2)), 5000 + ELECTION_MIN_MS - 1), [false]);
    assert.deepEqual(ask(core, preVoteRequest(3, logId(2, 2)), 5000 + ELECTION_MIN_MS), [true]);
  });

  test('thesis §9.6 rejects a pre-vote for a past term', () => {
    assert.deepEqual(ask(voter(), preVoteRequest(1, logId(2, 2))), [false]);
  });

  test('thesis §9.6 does not reset its election timer for a pre-vote', () => {
    const core = voter();
    const { deadlineMs } = core;
    ask(core, preVoteRequest(3, logId(2, 2)), 0);
    assert.equal(core.deadlineMs, deadlineMs);
  });
});
