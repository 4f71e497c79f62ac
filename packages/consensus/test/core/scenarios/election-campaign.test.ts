import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { blankEntry } from '../../../src/core/entry.ts';
import { logId, NO_LOG_ID } from '../../../src/core/ids.ts';
import { CoreCluster } from '../../support/core-cluster.ts';
import {
  appendRequest,
  at,
  ELECTION_MAX_MS,
  ELECTION_MIN_MS,
  effectsOf,
  heldMessages,
  makeCore,
  onlyEffect,
  roleOf,
  sentMessages,
  startElection,
  voteRequest,
  voteResponse,
} from '../../support/core-kit.ts';

test('a follower campaigns once per timeout, each time in a new term', () => {
  const core = makeCore({ voters: [1, 2, 3], hardState: { term: 1, votedFor: null } });
  const effects = startElection(core, { type: 'tick' }, at(core.deadlineMs));
  assert.deepEqual(effects, [
    {
      type: 'persist',
      seq: 1,
      hardState: { term: 2, votedFor: 1, promiseMs: ELECTION_MIN_MS, lostUpTo: null },
      truncateFrom: null,
      entries: [],
      afterDurable: [
        { to: 2, message: voteRequest(2, NO_LOG_ID), replyId: 0 },
        { to: 3, message: voteRequest(2, NO_LOG_ID), replyId: 0 },
      ],
    },
    { type: 'role-changed', role: 'candidate', term: 2, leaderId: null },
  ]);
  core.step({ type: 'persisted', seq: 1 }, at(core.deadlineMs - 1));

  const secondMs = core.deadlineMs;
  const again = startElection(core, { type: 'tick' }, at(secondMs));
  assert.equal(roleOf(core), 'candidate');
  assert.deepEqual(core.state.hardState, { term: 3, votedFor: 1, promiseMs: ELECTION_MIN_MS, lostUpTo: null });
  assert.deepEqual(heldMessages(again), [
    { to: 2, message: voteRequest(3, NO_LOG_ID) },
    { to: 3, message: voteRequest(3, NO_LOG_ID) },
  ]);
  core.step({ type: 'persisted', seq: 2 }, at(secondMs));

  core.step({ type: 'message', from: 2, message: voteResponse(2, true), replyId: 0 }, at(secondMs));
  core.step({ type: 'message', from: 3, message: voteResponse(2, true), replyId: 0 }, at(secondMs));
  assert.equal(roleOf(core), 'candidate');
});

describe('a majority decides an election', () => {
  const cases: { size: number; yes: number[]; no: number[]; role: 'leader' | 'candidate' | 'follower' }[] = [
    { size: 1, yes: [], no: [], role: 'leader' },
    { size: 3, yes: [2], no: [], role: 'leader' },
    { size: 3, yes: [2, 3], no: [], role: 'leader' },
    { size: 3, yes: [], no: [2, 3], role: 'follower' },
    { size: 3, yes: [], no: [], role: 'candidate' },
    { size: 5, yes: [2, 3], no: [], role: 'leader' },
    { size: 5, yes: [2, 3, 4], no: [], role: 'leader' },
    { size: 5, yes: [2], no: [3, 4, 5], role: 'follower' },
    { size: 5, yes: [], no: [2, 3, 4, 5], role: 'follower' },
    { size: 5, yes: [2], no: [], role: 'candidate' },
    { size: 5, yes: [], no: [2, 3], role: 'candidate' },
    { size: 5, yes: [], no: [], role: 'candidate' },
  ];
  for (const { size, yes, no, role } of cases) {
    // As in textbook Raft, a candidate that loses the election becomes a follower.
    test(`of ${size} voters [${yes}] grant and [${no}] deny: ${role}`, () => {
      const voters = [1, 2, 3, 4, 5].slice(0, size);
      const core = makeCore({ voters });
      startElection(core);
      core.step({ type: 'persisted', seq: 1 }, at(0));
      for (const from of yes) {
        core.step({ type: 'message', from, message: voteResponse(1, true), replyId: 0 }, at(0));
      }
      for (const from of no) {
        core.step({ type: 'message', from, message: voteResponse(1, false), replyId: 0 }, at(0));
      }
      assert.equal(roleOf(core), role);
      assert.equal(core.state.hardState.term, 1);
    });
  }

  test('counts each voter once, and ignores non-voters', () => {
    const core = makeCore({ voters: [1, 2, 3, 4, 5], learners: [6] });
    startElection(core);
    core.step({ type: 'persisted', seq: 1 }, at(0));
    for (const from of [2, 2, 6, 7]) {
      core.step({ type: 'message', from, message: voteResponse(1, true), replyId: 0 }, at(0));
    }
    assert.equal(roleOf(core), 'candidate');
  });

  test("counts the candidate's own vote only once it is durable", () => {
    const core = makeCore({ voters: [1, 2, 3] });
    startElection(core);
    core.step({ type: 'message', from: 2, message: voteResponse(1, true), replyId: 0 }, at(0));
    assert.equal(roleOf(core), 'candidate');
    core.step({ type: 'persisted', seq: 1 }, at(0));
    assert.equal(roleOf(core), 'leader');
  });
});

test('becomes leader on the deciding vote, and immediately replicates one blank entry', () => {
  const core = makeCore({
    voters: [1, 2],
    logTerms: [0],
    hardState: { term: 1, votedFor: null, promiseMs: 0, lostUpTo: null },
  });
  const campaign = startElection(core);
  // As in textbook Raft, only the vote is persisted, not the leadership.
  assert.deepEqual(onlyEffect(campaign, 'persist').hardState, {
    term: 2,
    votedFor: 1,
    promiseMs: ELECTION_MIN_MS,
    lostUpTo: null,
  });
  core.step({ type: 'persisted', seq: 1 }, at(0));
  const effects = core.step({ type: 'message', from: 2, message: voteResponse(2, true), replyId: 0 }, at(0));

  assert.deepEqual(effectsOf(effects, 'role-changed'), [
    { type: 'role-changed', role: 'leader', term: 2, leaderId: 1 },
  ]);
  const { entries, hardState } = onlyEffect(effects, 'persist');
  assert.deepEqual(entries, [blankEntry(logId(2, 2), at(0).wallMs)]);
  assert.equal(hardState, null);
  const { to, prevLogId, fromIndex, toIndex, term } = onlyEffect(effects, 'replicate');
  assert.deepEqual([to, term, prevLogId, fromIndex, toIndex], [2, 2, logId(0, 1), 2, 3]);
  const late = core.step({ type: 'message', from: 2, message: voteResponse(2, true), replyId: 0 }, at(0));
  assert.deepEqual(late, []);
});

describe('votes are requested from the voters of both configs', () => {
  const joint = {
    voters: [
      [1, 2, 3],
      [3, 4, 5],
    ],
    learners: [6],
  };

  test('a candidate sends one request to each other voter, and none to learners', () => {
    const core = makeCore(joint, { nodeId: 3 });
    const effects = startElection(core);
    assert.deepEqual(
      heldMessages(effects).map(({ to, message }) => [to, message.type]),
      [1, 2, 4, 5].map((id) => [id, 'vote-request']),
    );
    assert.deepEqual(sentMessages(effects), []);
  });

  test('a pre-candidate does the same', () => {
    const core = makeCore(joint, { nodeId: 3 });
    const effects = core.step({ type: 'elect' }, at(0));
    assert.deepEqual(
      sentMessages(effects).map(({ to, message }) => [to, message.type]),
      [1, 2, 4, 5].map((id) => [id, 'pre-vote-request']),
    );
    assert.deepEqual(heldMessages(effects), []);
  });
});

describe('a candidate concedes to a leader', () => {
  for (const { name, term } of [
    { name: 'a) of its own term', term: 1 },
    { name: 'b) of a newer term', term: 2 },
  ]) {
    test(`${name}`, () => {
      const core = makeCore({ voters: [1, 2, 3] });
      startElection(core);
      core.step({ type: 'persisted', seq: 1 }, at(0));
      assert.equal(roleOf(core), 'candidate');
      core.step({ type: 'message', from: 2, message: appendRequest(term), replyId: 0 }, at(0));
      assert.equal(roleOf(core), 'follower');
      assert.equal(core.state.leaderId, 2);
      assert.equal(core.state.hardState.term, term);
      core.step({ type: 'message', from: 3, message: voteResponse(1, true), replyId: 0 }, at(0));
      assert.equal(roleOf(core), 'follower');
    });
  }
});

describe('without a quorum there is no leader', () => {
  for (const voters of [
    [1, 2, 3],
    [1, 2, 3, 4],
  ]) {
    test(`one reachable voter of ${voters.length} never raises its term`, () => {
      const cluster = new CoreCluster({ voters });
      cluster.isolate(1);
      for (const id of voters.slice(1)) {
        cluster.crash(id);
      }
      const node = cluster.node(1);
      for (let timeouts = 0; timeouts < 5; timeouts += 1) {
        cluster.advance(ELECTION_MAX_MS);
        for (const peer of voters.slice(1)) {
          node.step({ type: 'peer-unreachable', peer });
        }
        assert.deepEqual([node.role, node.term], ['pre-candidate', 0]);
      }

      cluster.heal();
      for (const id of voters.slice(1)) {
        cluster.restart(id);
      }
      cluster.advanceUntil(() => cluster.leader !== null);
      cluster.advance(ELECTION_MAX_MS);
      const { leader } = cluster;
      assert.deepEqual(
        cluster.ids.map((id) => cluster.node(id).core.state.leaderId),
        cluster.ids.map(() => leader?.id),
      );
    });
  }
});
