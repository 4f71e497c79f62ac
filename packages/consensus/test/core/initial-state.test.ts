import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { logId, NO_LOG_ID } from '../../src/core/ids.ts';
import {
  at,
  coreOptions,
  ELECTION_MIN_MS,
  effectsOf,
  heldMessages,
  initialState,
  makeCore,
  membershipOf,
  voteRequest,
} from '../support/core-kit.ts';
import { OpenCore } from '../support/open-core.ts';

describe('the commit index at startup', () => {
  const stored = initialState({ voters: [1, 2, 3], logTerms: [1, 1, 2, 2], committed: 1 });
  const startWith = (committed: { term: number; index: number }): number =>
    new OpenCore(coreOptions(), { ...stored, committed }, at(0)).state.commitIndex;

  test('is the stored one if the log contains that entry', () => {
    assert.equal(startWith(logId(2, 3)), 3);
  });

  test('ignores a stored LogId beyond the end of the log, whose tail may be stale', () => {
    assert.equal(startWith(logId(3, 6)), 1);
  });

  test("ignores a stored LogId whose term differs from the log's", () => {
    assert.equal(startWith(logId(3, 4)), 1);
  });
});

test('a node remembers its vote after a restart, even if its whole log is purged', () => {
  const core = makeCore({ voters: [1, 2, 3], purged: logId(5, 9), hardState: { term: 5, votedFor: 3 } });
  assert.equal(core.state.hardState.votedFor, 3);
});

/** True if the node votes for an up-to-date candidate immediately after it starts. */
function grantsAtOnce(core: OpenCore): boolean {
  const message = voteRequest(100, logId(99, 99));
  const effects = core.step({ type: 'message', from: 2, message, replyId: 0 }, at(ELECTION_MIN_MS - 1));
  return heldMessages(effects).length === 1 && effectsOf(effects, 'send').length === 0;
}

describe('the promise to a leader after a restart', () => {
  test('makes the node reject votes for an election timeout', () => {
    assert.equal(grantsAtOnce(makeCore({ voters: [1, 2, 3], hardState: { term: 5, votedFor: 3 } })), false);
    assert.equal(grantsAtOnce(makeCore({ voters: [1, 2, 3], hardState: { term: 5, votedFor: null } })), false);
  });

  test('also binds a node that voted for itself, because it may have lost and followed the winner', () => {
    assert.equal(grantsAtOnce(makeCore({ voters: [1, 2, 3], hardState: { term: 5, votedFor: 1 } })), false);
  });

  test('does not bind a node that has never been in a term', () => {
    assert.equal(grantsAtOnce(makeCore({ voters: [1, 2, 3] })), true);
  });

  test('does not delay a sole voter', () => {
    const core = makeCore({ voters: [1], logTerms: [1, 4], hardState: { term: 5, votedFor: 1 } });
    assert.equal(core.deadlineMs, 0);
  });

  test('binds a sole voter if the leader of its current term may have made it the sole voter', () => {
    const membership = { logId: logId(5, 2), membership: membershipOf([1]) };
    const core = makeCore({ membership, logTerms: [1, 5], hardState: { term: 5, votedFor: 1 } });
    assert.equal(core.deadlineMs, ELECTION_MIN_MS);
    const uncommitted = makeCore({
      membership: { logId: NO_LOG_ID, membership: membershipOf([1, 2]) },
      logMemberships: [{ logId: logId(5, 2), membership: membershipOf([1]) }],
      logTerms: [1, 5],
      hardState: { term: 5, votedFor: 1 },
    });
    assert.equal(uncommitted.deadlineMs, ELECTION_MIN_MS);
  });
});
