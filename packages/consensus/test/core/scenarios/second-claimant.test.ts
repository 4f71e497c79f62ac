/** Nodes that claim a term that already has a leader, or that falsely claim a leadership transfer. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { logId } from '../../../src/core/ids.ts';
import type { Message } from '../../../src/core/message.ts';
import { CoreCluster } from '../../support/core-cluster.ts';
import {
  appendRequest,
  at,
  ELECTION_MIN_MS,
  effectsOf,
  entriesOf,
  heartbeatRequest,
  makeCore,
  onlyEffect,
  sentMessages,
  snapshotMeta,
  voteRequest,
} from '../../support/core-kit.ts';
import type { OpenCore } from '../../support/open-core.ts';
import { SoloCore } from '../../support/solo-core.ts';

const NON_MEMBER = 99;

function followerOf(leaderId: number, voters: readonly number[] = [1, 2, 3]): OpenCore {
  const core = makeCore({ voters, hardState: { term: 1, votedFor: null } });
  core.step({ type: 'message', from: leaderId, message: heartbeatRequest(1), replyId: 0 }, at(0));
  assert.equal(core.state.leaderId, leaderId);
  return core;
}

describe("a non-voter's claim to lead the current term", () => {
  const claims: readonly Message[] = [
    heartbeatRequest(1),
    appendRequest(1, { prevLogId: logId(0, 0), entries: entriesOf([1]), commitIndex: 1 }),
  ];
  for (const message of claims) {
    test(`is rejected and reported by a follower whose leader is a voter: ${message.type}`, () => {
      const core = followerOf(2);
      const effects = core.step({ type: 'message', from: NON_MEMBER, message, replyId: 0 }, at(1));
      assert.deepEqual(effects, [{ type: 'claim-rejected', by: NON_MEMBER, leaderId: 2, term: 1 }]);
      assert.deepEqual([core.state.leaderId, core.state.log.lastIndex], [2, 0]);
    });

    test(`is rejected by the leader, which stays leader: ${message.type}`, () => {
      const node = new SoloCore({ voters: [1, 2, 3] });
      node.becomeSettledLeader();
      onlyEffect(node.receive(NON_MEMBER, message), 'claim-rejected');
      assert.equal(node.core.state.role.name, 'leader');
      assert.equal(effectsOf(node.propose('x'), 'proposed')[0]?.rejection, null);
    });
  }

  test('is rejected before its snapshot is streamed', () => {
    const offer = { term: 1, epoch: 1, meta: snapshotMeta(logId(1, 9), [NON_MEMBER]) };
    const effects = followerOf(2).step({ type: 'snapshot-offered', from: NON_MEMBER, offer, replyId: 7 }, at(1));
    assert.equal(onlyEffect(effects, 'snapshot-decision').decision.accept, false);
  });

  test('is accepted while no leader is known, because later entries may add the sender (thesis §4.1)', () => {
    const core = followerOf(NON_MEMBER);
    core.step({ type: 'message', from: 98, message: heartbeatRequest(1), replyId: 0 }, at(1));
    assert.equal(core.state.leaderId, NON_MEMBER, 'the first claimant stays the leader while it is live');
    core.step({ type: 'message', from: 98, message: heartbeatRequest(1), replyId: 0 }, at(ELECTION_MIN_MS + 1));
    assert.equal(core.state.leaderId, 98);
  });

  test('is rejected and commits nothing even if the leader has been silent for long', () => {
    const core = makeCore({ voters: [1, 2, 3], logTerms: [1, 1], hardState: { term: 1, votedFor: null } });
    const append = appendRequest(1, { prevLogId: logId(1, 2), commitIndex: 0 });
    core.step({ type: 'message', from: 2, message: append, replyId: 0 }, at(0));
    core.step({ type: 'tick' }, at(10 * ELECTION_MIN_MS));
    assert.deepEqual([core.state.role.name, core.state.leaderId], ['pre-candidate', null]);
    const message = { ...heartbeatRequest(1), commitIndex: 2 };
    const effects = core.step({ type: 'message', from: NON_MEMBER, message, replyId: 0 }, at(10 * ELECTION_MIN_MS));
    assert.deepEqual(effects, [{ type: 'claim-rejected', by: NON_MEMBER, leaderId: 2, term: 1 }]);
    assert.equal(core.state.commitIndex, 0);
  });

  test("is superseded by a voter's claim", () => {
    const core = followerOf(NON_MEMBER);
    core.step({ type: 'message', from: 3, message: heartbeatRequest(1), replyId: 0 }, at(1));
    assert.equal(core.state.leaderId, 3);
  });
});

describe('a vote request with the transfer flag', () => {
  const takeOver = (term: number) => ({ ...voteRequest(term, logId(9, 9)), transfer: true });

  /** True if a follower with a live leader grants the vote. */
  const isGranted = (from: number, term: number): boolean => {
    const core = followerOf(2);
    core.step({ type: 'message', from, message: takeOver(term), replyId: 0 }, at(1));
    return core.state.hardState.votedFor === from;
  };

  test('overrides the promise to the leader if it is from a voter and for the next term', () => {
    assert.deepEqual([isGranted(3, 2), isGranted(3, 3), isGranted(NON_MEMBER, 2)], [true, false, false]);
  });

  test('is granted again when it is repeated', () => {
    const core = followerOf(2);
    const input = { type: 'message', from: 3, message: takeOver(2), replyId: 0 } as const;
    core.step(input, at(1));
    const { afterDurable } = onlyEffect(core.step(input, at(2)), 'persist');
    assert.deepEqual(
      afterDurable.map(({ message }) => message.type === 'vote-response' && message.granted),
      [true],
    );
  });

  test('is accepted by a leader only after it has sent TimeoutNow', () => {
    for (const isHandedOver of [false, true]) {
      const cluster = new CoreCluster({ voters: [1, 2, 3] });
      const leader = cluster.elect(1);
      cluster.deliver();
      if (isHandedOver) {
        leader.step({ type: 'transfer', id: 1, to: 2 });
      }
      const effects = leader.receive(2, takeOver(leader.term + 1));
      assert.equal(leader.role, isHandedOver ? 'follower' : 'leader');
      if (!isHandedOver) {
        assert.equal(sentMessages(effects).length, 1);
      }
    }
  });
});

test('accepts TimeoutNow only from the leader', () => {
  for (const from of [3, NON_MEMBER]) {
    const core = followerOf(2);
    assert.deepEqual(
      core.step({ type: 'message', from, message: { type: 'timeout-now', term: 1 }, replyId: 0 }, at(1)),
      [],
    );
  }
  const idle = makeCore({ voters: [1, 2, 3], hardState: { term: 1, votedFor: null } });
  const message: Message = { type: 'timeout-now', term: 1 };
  assert.deepEqual(idle.step({ type: 'message', from: NON_MEMBER, message, replyId: 0 }, at(1)), []);
});
