import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Effect } from '../../../src/core/effect.ts';
import { logId, NO_LOG_ID } from '../../../src/core/ids.ts';
import type { VoteRequest } from '../../../src/core/message.ts';
import {
  appendRequest,
  at,
  ELECTION_MIN_MS,
  effectsOf,
  heartbeatRequest,
  heldMessages,
  makeCore,
  onlyEffect,
  sentMessages,
  startElection,
  voteRequest,
  voteResponse,
} from '../../support/core-kit.ts';
import { TestNode } from '../../support/core-node.ts';
import type { OpenCore } from '../../support/open-core.ts';

/** A node with a stored term starts with a promise to a leader. From this time on, that promise has expired. */
const NO_LEASE = at(ELECTION_MIN_MS);

function ask(core: OpenCore, from: number, message: VoteRequest): Effect[] {
  return core.step({ type: 'message', from, message, replyId: 0 }, NO_LEASE);
}

describe('one vote per term', () => {
  const cases = [
    { votedFor: null, candidate: 2, granted: true },
    { votedFor: null, candidate: 3, granted: true },
    { votedFor: 2, candidate: 2, granted: true },
    { votedFor: 3, candidate: 3, granted: true },
    { votedFor: 3, candidate: 2, granted: false },
    // As in textbook Raft, the first candidate gets the vote, regardless of its ID.
    { votedFor: 2, candidate: 3, granted: false },
  ];
  for (const { votedFor, candidate, granted } of cases) {
    const verb = granted ? 'grants' : 'denies';
    test(`a voter that voted for ${votedFor ?? 'nobody'} ${verb} candidate ${candidate}`, () => {
      const core = makeCore({ voters: [1, 2, 3], hardState: { term: 1, votedFor } });
      const effects = ask(core, candidate, voteRequest(1, NO_LOG_ID));
      const answer = { to: candidate, message: voteResponse(1, granted) };
      assert.deepEqual(heldMessages(effects), granted ? [answer] : []);
      assert.deepEqual(sentMessages(effects), granted ? [] : [answer]);
      assert.deepEqual(core.state.hardState, {
        term: 1,
        votedFor: granted ? candidate : votedFor,
        promiseMs: ELECTION_MIN_MS,
        lostUpTo: null,
      });
    });
  }
});

describe('only a log that is at least as up to date gets the vote', () => {
  const cases = [
    { log: [1], last: logId(1, 1), granted: true },
    { log: [1], last: logId(1, 2), granted: true },
    { log: [1, 1], last: logId(1, 1), granted: false },
    { log: [1], last: logId(2, 1), granted: true },
    { log: [1], last: logId(2, 2), granted: true },
    { log: [1, 1], last: logId(2, 1), granted: true },
    { log: [2], last: logId(1, 1), granted: false },
    { log: [2], last: logId(1, 2), granted: false },
    { log: [2, 2], last: logId(1, 1), granted: false },
  ];
  for (const { log, last, granted } of cases) {
    const verb = granted ? 'grants' : 'denies';
    test(`a voter with log [${log}] ${verb} a candidate whose last entry is ${last.term}:${last.index}`, () => {
      const core = makeCore({ voters: [1, 2, 3], logTerms: log, hardState: { term: 2, votedFor: null } });
      const effects = ask(core, 2, voteRequest(3, last));
      const own = logId(log.at(-1) ?? 0, log.length);
      const answer = { to: 2, message: voteResponse(3, granted, own) };
      assert.deepEqual([...heldMessages(effects), ...sentMessages(effects)], [answer]);
      assert.deepEqual(core.state.hardState, {
        term: 3,
        votedFor: granted ? 2 : null,
        promiseMs: ELECTION_MIN_MS,
        lostUpTo: null,
      });
    });
  }
});

describe('a voter that voted for node 1 in term 2, with a log up to 2:3', () => {
  const voter = (): OpenCore =>
    makeCore({ voters: [1, 2, 3], logTerms: [1, 2, 2], hardState: { term: 2, votedFor: 1 } }, { nodeId: 3 });

  test('denies a newer term with an older log, and adopts the term without a vote (textbook)', () => {
    const core = voter();
    const effects = ask(core, 2, voteRequest(3, logId(1, 3)));
    // The response is held until the new term is durable.
    assert.deepEqual(heldMessages(effects), [{ to: 2, message: voteResponse(3, false, logId(2, 3)) }]);
    assert.deepEqual(sentMessages(effects), []);
    assert.deepEqual(core.state.hardState, { term: 3, votedFor: null, promiseMs: ELECTION_MIN_MS, lostUpTo: null });
  });

  test('denies an older term, and nothing changes', () => {
    const core = voter();
    const effects = ask(core, 2, voteRequest(1, NO_LOG_ID));
    const message = { ...voteResponse(2, false, logId(2, 3)), clockMs: 1_001_000 };
    assert.deepEqual(effects, [{ type: 'send', to: 2, message, replyId: 0 }]);
    assert.deepEqual(core.state.hardState, { term: 2, votedFor: 1, promiseMs: ELECTION_MIN_MS, lostUpTo: null });
  });

  test('grants a newer term with an equal log, and persists the vote before it responds', () => {
    const core = voter();
    const effects = ask(core, 1, voteRequest(3, logId(2, 3)));
    const { hardState, afterDurable } = onlyEffect(effects, 'persist');
    assert.deepEqual(hardState, { term: 3, votedFor: 1, promiseMs: ELECTION_MIN_MS, lostUpTo: null });
    assert.deepEqual(afterDurable, [
      { to: 1, message: { ...voteResponse(3, true, logId(2, 3)), clockMs: 1_001_000 }, replyId: 0 },
    ]);
    assert.deepEqual(sentMessages(effects), []);
    assert.equal(core.state.role.name, 'follower');
  });
});

/** Node 1 of three with an empty log, in each role. All promises have expired at `nowMs`. */
function inEveryRole(): { role: string; term: number; core: OpenCore; nowMs: number }[] {
  const follower = makeCore({ voters: [1, 2, 3], hardState: { term: 1, votedFor: null } });
  follower.step({ type: 'message', from: 3, message: heartbeatRequest(1), replyId: 0 }, at(0));

  const candidate = makeCore({ voters: [1, 2, 3] });
  startElection(candidate);
  candidate.step({ type: 'persisted', seq: 1 }, at(0));

  const leader = makeCore({ voters: [1, 2, 3] });
  startElection(leader);
  leader.step({ type: 'persisted', seq: 1 }, at(0));
  leader.step({ type: 'message', from: 2, message: voteResponse(1, true), replyId: 0 }, at(0));
  return [
    { role: 'follower', term: 1, core: follower, nowMs: ELECTION_MIN_MS },
    { role: 'candidate', term: 1, core: candidate, nowMs: ELECTION_MIN_MS },
    { role: 'leader', term: 1, core: leader, nowMs: ELECTION_MIN_MS },
  ];
}

describe('a vote is granted from any role', () => {
  for (const { role, term, core, nowMs } of inEveryRole()) {
    test(`a ${role} without a lease grants its vote to a newer term with a better log`, () => {
      assert.equal(core.state.role.name, role);
      const message = voteRequest(term + 1, logId(term + 1, 42));
      const effects = core.step({ type: 'message', from: 2, message, replyId: 0 }, at(nowMs));
      assert.equal(core.state.role.name, 'follower');
      const { hardState, afterDurable } = onlyEffect(effects, 'persist');
      assert.deepEqual(hardState, { term: term + 1, votedFor: 2, promiseMs: ELECTION_MIN_MS, lostUpTo: null });
      assert.deepEqual(
        afterDurable.map((held) => held.message.type === 'vote-response' && held.message.granted),
        [true],
      );
    });
  }
});

describe('a newer term turns every role into a follower', () => {
  for (const { role, core, nowMs } of inEveryRole()) {
    test(`a ${role} that receives a vote request becomes a follower without a leader`, () => {
      const length = core.state.log.lastIndex;
      const message = voteRequest(3, logId(3, 0));
      const effects = core.step({ type: 'message', from: 2, message, replyId: 0 }, at(nowMs));
      assert.equal(core.state.role.name, 'follower');
      assert.equal(core.state.hardState.term, 3);
      assert.equal(core.state.leaderId, null);
      assert.equal(core.state.log.lastIndex, length);
      assert.equal(length, role === 'leader' ? 1 : 0);
      assert.deepEqual(effectsOf(effects, 'persist')[0]?.hardState, {
        term: 3,
        votedFor: 2,
        promiseMs: ELECTION_MIN_MS,
        lostUpTo: null,
      });
    });
  }
  for (const { role, core, nowMs } of inEveryRole()) {
    test(`ii) a ${role} that receives an append follows its sender`, () => {
      const length = core.state.log.lastIndex;
      core.step({ type: 'message', from: 2, message: appendRequest(3), replyId: 0 }, at(nowMs));
      assert.equal(core.state.role.name, 'follower');
      assert.equal(core.state.hardState.term, 3);
      assert.equal(core.state.leaderId, 2);
      assert.equal(core.state.log.lastIndex, length);
    });
  }
});

describe('a vote is durable before it is sent', () => {
  const askNode = (node: TestNode): void => {
    node.clock.nowMs = ELECTION_MIN_MS;
    node.holdDisk();
    node.receive(2, voteRequest(3, logId(2, 3)));
  };
  const storedNode = (): TestNode =>
    new TestNode({ id: 1, voters: [1, 2, 3], logTerms: [1, 2, 2], hardState: { term: 2, votedFor: null } });

  test('the grant is sent only after the write', () => {
    const node = storedNode();
    askNode(node);
    assert.deepEqual(node.outbox, []);
    assert.deepEqual(node.disk.hardState, { term: 2, votedFor: null, promiseMs: ELECTION_MIN_MS, lostUpTo: null });
    node.releaseDisk();
    assert.deepEqual(node.disk.hardState, { term: 3, votedFor: 2, promiseMs: ELECTION_MIN_MS, lostUpTo: null });
    const message = { ...voteResponse(3, true, logId(2, 3)), clockMs: 1_001_000 };
    assert.deepEqual(node.outbox, [{ from: 1, to: 2, cargo: { type: 'message', message } }]);
  });

  test('a repeated request does not get its grant earlier', () => {
    const node = storedNode();
    askNode(node);
    node.receive(2, voteRequest(3, logId(2, 3)));
    assert.deepEqual(node.outbox, []);
    node.releaseDisk();
    assert.equal(node.outbox.length, 2);
  });

  test('no grant is sent if the write never completes, and the vote stays available', () => {
    const node = storedNode();
    askNode(node);
    node.restart();
    assert.deepEqual(node.outbox, []);
    assert.deepEqual(node.disk.hardState, { term: 2, votedFor: null, promiseMs: ELECTION_MIN_MS, lostUpTo: null });
    node.clock.nowMs += ELECTION_MIN_MS;
    node.receive(3, voteRequest(3, logId(2, 3)));
    assert.deepEqual(node.disk.hardState, { term: 3, votedFor: 3, promiseMs: ELECTION_MIN_MS, lostUpTo: null });
  });
});

test('§5.2 a candidate that cannot win does not keep others from campaigning', () => {
  const core = makeCore({ voters: [1, 2, 3], logTerms: [1, 2, 2] });
  const { deadlineMs } = core;
  const request = voteRequest(9, logId(1, 1));
  const effects = core.step({ type: 'message', from: 2, message: request, replyId: 0 }, at(ELECTION_MIN_MS));
  assert.deepEqual(heldMessages(effects), [{ to: 2, message: voteResponse(9, false, logId(2, 3)) }]);
  assert.equal(core.deadlineMs, deadlineMs);
});

test('granting a vote does not restart the deferral of elections', () => {
  const core = makeCore({ voters: [1, 2, 3] }, { random: () => 0 });
  core.step({ type: 'defer-elections', isDeferred: true }, at(0));
  const { deadlineMs } = core;
  core.step({ type: 'message', from: 2, message: voteRequest(1, logId(0, 0)), replyId: 0 }, at(ELECTION_MIN_MS));
  assert.deepEqual([core.state.hardState.votedFor, core.deadlineMs], [2, deadlineMs]);
});
