import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { endOfTerm, type LossMark } from '../../../src/core/hard-state.ts';
import { type LogId, logId, type NodeId } from '../../../src/core/ids.ts';
import {
  appendRequest,
  effectsOf,
  entriesOf,
  heartbeatRequest,
  heartbeatResponse,
  heldMessages,
  type InitialStateInit,
  roleOf,
  sentMessages,
  voteRequest,
  voteResponse,
} from '../../support/core-kit.ts';
import { appendsTo, SoloCore } from '../../support/solo-core.ts';

const LOG = { voters: [1, 2, 3], logTerms: [1, 2, 2] };
const UNKNOWN: LossMark = { ...endOfTerm(2), isConfirmed: true };

function marked(lostUpTo: LossMark): InitialStateInit {
  return { ...LOG, hardState: { term: 2, votedFor: null, lostUpTo } };
}

/** Node 1 campaigns, and receives these votes with their loss marks. */
function campaign(
  init: InitialStateInit,
  votes: readonly (readonly [NodeId, LogId | null])[],
  node = new SoloCore(init),
): SoloCore {
  node.receive(2, { type: 'timeout-now', term: node.core.state.hardState.term });
  for (const [from, lostUpTo] of votes) {
    node.receive(from, { ...voteResponse(node.core.state.hardState.term, true), lostUpTo });
  }
  return node;
}

describe('a vote with a loss mark', () => {
  const cases: readonly (readonly [string, InitialStateInit, readonly (readonly [NodeId, LogId | null])[], boolean])[] =
    [
      ['does not count if the candidate may lack a lost entry', LOG, [[2, logId(2, 4)]], false],
      ["counts if the candidate's log reaches the mark", LOG, [[2, logId(2, 3)]], true],
      ['counts if the candidate has an entry of a later term', LOG, [[2, endOfTerm(1)]], true],
      [
        'counts if all voters grant their vote',
        marked(UNKNOWN),
        [
          [2, UNKNOWN],
          [3, UNKNOWN],
        ],
        true,
      ],
      ["does not count if it is the candidate's own", marked(UNKNOWN), [[2, null]], false],
      [
        'is not needed if a majority has no marks',
        { ...LOG, voters: [1, 2, 3, 4, 5] },
        [
          [2, UNKNOWN],
          [3, null],
          [4, null],
        ],
        true,
      ],
      [
        'must be safe in both halves of a joint configuration',
        {
          ...LOG,
          voters: [
            [1, 2, 3],
            [1, 4, 5],
          ],
        },
        [
          [2, null],
          [4, UNKNOWN],
        ],
        false,
      ],
    ];
  for (const [title, init, votes, isElected] of cases) {
    test(title, () => assert.equal(roleOf(campaign(init, votes).core), isElected ? 'leader' : 'candidate'));
  }

  test('counts for the leader of that term, if it has not restarted', () => {
    const node = new SoloCore(LOG);
    node.becomeLeader();
    node.step({ type: 'step-down' });
    assert.equal(roleOf(campaign(LOG, [[2, endOfTerm(3)]], node).core), 'leader');
  });

  test('does not count for the leader of an earlier term', () => {
    const node = new SoloCore(LOG);
    node.becomeLeader();
    node.receive(2, heartbeatRequest(4));
    assert.equal(roleOf(campaign(LOG, [[2, endOfTerm(4)]], node).core), 'candidate');
  });

  test('does not let a pre-vote succeed, so no term is wasted', () => {
    const node = new SoloCore(LOG);
    node.tickAt(5000);
    node.receive(2, { type: 'pre-vote-response', term: 3, granted: true, lastLogId: logId(2, 3), lostUpTo: UNKNOWN });
    assert.equal(roleOf(node.core), 'pre-candidate');
  });

  test('is sent by a marked node, which keeps the mark in the new term', () => {
    const node = new SoloCore(marked(UNKNOWN));
    node.nowMs = 5000;
    const [vote] = heldMessages(node.receive(2, voteRequest(3, logId(2, 3))));
    assert.deepEqual(vote?.message, { ...voteResponse(3, true, logId(2, 3)), lostUpTo: UNKNOWN });
    assert.deepEqual(node.core.state.hardState.lostUpTo, UNKNOWN);
  });
});

describe('the only voter', () => {
  test('elects itself after a write that may have been torn', () => {
    const node = new SoloCore({ ...marked({ ...UNKNOWN, isConfirmed: false }), voters: [1] });
    node.tickAt(5000);
    assert.deepEqual([roleOf(node.core), node.core.state.hardState.lostUpTo], ['leader', null]);
  });

  test('waits for an operator after a confirmed loss, which may have hidden other voters', () => {
    const node = new SoloCore({ ...marked(UNKNOWN), voters: [1] });
    node.tickAt(5000);
    node.step({ type: 'elect' });
    assert.deepEqual([roleOf(node.core), node.core.deadlineMs], ['follower', Number.POSITIVE_INFINITY]);
    node.step({ type: 'accept-log-loss' }, { type: 'tick' });
    assert.equal(roleOf(node.core), 'leader');
  });
});

describe('a follower', () => {
  const lost = heartbeatRequest(2, { acknowledged: logId(2, 4) });
  const markOf = (node: SoloCore): LogId | null => node.core.state.hardState.lostUpTo;

  for (const [what, acknowledged] of [
    ['is beyond its log', logId(2, 4)],
    ['is beyond its log and purged on the leader', logId(0, 4)],
    ['has another term in its log', logId(2, 1)],
  ] as const) {
    test(`stores a loss mark before it responds if an acknowledged entry ${what}`, () => {
      const node = new SoloCore(LOG);
      const effects = node.receive(2, heartbeatRequest(2, { acknowledged }));
      assert.deepEqual(effectsOf(effects, 'persist')[0]?.hardState?.lostUpTo, UNKNOWN);
      assert.deepEqual([sentMessages(effects).length, heldMessages(effects).length], [0, 1]);
    });
  }

  test('does not vote in a term in which it may have voted before a rollback', () => {
    const node = new SoloCore(LOG);
    node.receive(2, lost);
    node.nowMs = 5000;
    const [vote] = sentMessages(node.receive(3, voteRequest(2, logId(2, 9))));
    assert.equal(vote?.message.type === 'vote-response' && vote.message.granted, false);
  });

  test('clears the mark only when the entries up to the bound from its leader are durable', () => {
    const node = new SoloCore(LOG);
    node.receive(2, lost);
    node.receive(2, heartbeatRequest(2, { recovery: { id: node.core.state.recoveryId, upTo: logId(2, 5) } }));
    node.receive(2, appendRequest(2, { prevLogId: logId(2, 3), entries: entriesOf([2], 4) }));
    node.isDiskSlow = true;
    node.receive(2, appendRequest(2, { prevLogId: logId(2, 4), entries: entriesOf([2], 5) }));
    node.receive(2, heartbeatRequest(2));
    assert.deepEqual(markOf(node), { ...UNKNOWN, index: 5 });
    node.flushDisk();
    assert.equal(markOf(node), null);
  });

  test('stops reporting the loss to its leader once it has the entries again', () => {
    const node = new SoloCore(marked({ ...UNKNOWN, index: 4 }));
    const reportsLoss = (): boolean[] =>
      sentMessages(node.receive(2, heartbeatRequest(2))).map(
        ({ message }) => message.type === 'heartbeat-response' && message.recoveryId !== 0,
      );
    assert.deepEqual(reportsLoss(), [true]);
    node.receive(2, appendRequest(2, { prevLogId: logId(2, 3), entries: entriesOf([2], 4) }));
    assert.deepEqual(reportsLoss(), [false]);
  });

  test('ignores the bound for an earlier loss in a delayed heartbeat', () => {
    const node = new SoloCore(LOG);
    node.receive(2, lost);
    node.receive(2, heartbeatRequest(2, { recovery: { id: node.core.state.recoveryId + 1, upTo: logId(2, 3) } }));
    assert.deepEqual(markOf(node), UNKNOWN);
  });
});

describe('a leader whose follower reports a loss mark', () => {
  function report(node: SoloCore): ReturnType<SoloCore['receive']> {
    const { epoch } = node.progressOf(2);
    return node.receive(2, heartbeatResponse(1, { epoch, round: node.leader().rounds.current, recoveryId: 7 }));
  }

  test('replicates to it again, once for each loss', () => {
    const node = new SoloCore({ voters: [1, 2, 3] });
    node.becomeSettledLeader();
    const effects = report(node);
    assert.deepEqual(effectsOf(effects, 'peer-recovering'), [{ type: 'peer-recovering', peer: 2 }]);
    assert.equal(appendsTo(effects, 2).length, 1);
    assert.deepEqual(node.progressOf(2).recovery, { id: 7, upTo: logId(1, 1) });
    assert.deepEqual(effectsOf(report(node), 'peer-recovering'), []);
  });

  test('bounds the loss by its whole log, because it may not know yet which entries are committed', () => {
    const node = new SoloCore(LOG);
    node.becomeLeader();
    node.receive(2, heartbeatResponse(3, { epoch: node.progressOf(2).epoch, recoveryId: 7 }));
    assert.deepEqual(node.progressOf(2).recovery, { id: 7, upTo: logId(3, 4) });
  });

  test('does not count its earlier acknowledgements towards a commit', () => {
    const node = new SoloCore({ voters: [1, 2, 3, 4, 5] });
    node.becomeSettledLeader();
    node.propose('x');
    node.acknowledge(2, 2);
    report(node);
    node.acknowledge(3, 2);
    assert.equal(node.core.state.commitIndex, 1);
  });
});
