/** Follower behavior on truncated memberships, stale messages and snapshots. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { logId, NO_LOG_ID } from '../../../src/core/ids.ts';
import { appendRequest, entriesOf, heartbeatRequest, membershipOf, snapshotMeta } from '../../support/core-kit.ts';
import { SoloCore } from '../../support/solo-core.ts';

test('§6 a follower that truncates a removal counts the removed node as a voter again', () => {
  const removal = { logId: logId(1, 2), membership: membershipOf([1, 2]) };
  const node = new SoloCore({ voters: [1, 2, 3], logMemberships: [removal], logTerms: [1, 1] });
  node.receive(2, appendRequest(2, { prevLogId: logId(1, 1), entries: entriesOf([2], 2) }));
  assert.deepEqual(node.core.state.membership.effective.membership.configs, [[1, 2, 3]]);
});

test('§5.1 a message from an earlier term does not advance the commit index', () => {
  const node = new SoloCore({ voters: [1, 2, 3] });
  node.receive(2, appendRequest(5, { prevLogId: NO_LOG_ID, entries: entriesOf([1, 5]) }));
  node.receive(3, heartbeatRequest(4, { commitIndex: 2 }));
  node.receive(3, appendRequest(4, { prevLogId: logId(1, 1), commitIndex: 2 }));
  assert.equal(node.core.state.commitIndex, 0);
  node.receive(2, heartbeatRequest(5, { commitIndex: 2 }));
  assert.equal(node.core.state.commitIndex, 2);
});

describe('§7 a node uses the configuration of an installed snapshot', () => {
  const meta = snapshotMeta(logId(1, 2), [2, 3]);
  const offer = { term: 1, epoch: 1, meta };

  test('when the snapshot replaced its log', () => {
    const node = new SoloCore({ voters: [1, 2, 3] });
    node.receiveSnapshot(2, offer);
    assert.deepEqual(node.core.state.membership.effective, meta.membership);
  });

  test('when it retained the log after the snapshot', () => {
    const node = new SoloCore({ voters: [1, 2, 3], logTerms: [1, 1, 1] });
    const { logId: at, membership } = { logId: logId(1, 2), membership: meta.membership.membership };
    node.receiveSnapshot(2, { ...offer, meta: { ...meta, membership: { logId: at, membership } } });
    assert.equal(node.core.state.log.lastIndex, 3);
    assert.deepEqual(node.core.state.membership.effective.membership, membership);
  });
});

test("a former candidate does not commit entries that it has verified only against an earlier term's leader", () => {
  const node = new SoloCore({ voters: [1, 2, 3] });
  node.receive(2, appendRequest(1, { entries: entriesOf([1, 1]) }));
  node.receive(2, { type: 'timeout-now', term: 1 });
  node.receive(3, appendRequest(2, { prevLogId: logId(1, 1), commitIndex: 2 }));
  assert.equal(node.core.commitIndex, 1);
});

test('a write after a snapshot has replaced a longer log does not report the discarded entries as durable', () => {
  const node = new SoloCore({ voters: [1, 2, 3], logTerms: [1, 1, 1, 1] });
  node.receiveSnapshot(2, { term: 2, epoch: 1, meta: snapshotMeta(logId(2, 2), [1, 2, 3]) });
  node.receive(3, heartbeatRequest(3));
  assert.equal(node.core.durableIndex, 2);
});

test('§5.2 each message of the leader restarts the whole randomized election timeout', () => {
  const node = new SoloCore({ voters: [1, 2, 3] }, { random: () => 0.5 });
  const timeoutMs = node.core.deadlineMs;
  node.nowMs = 900;
  node.receive(2, heartbeatRequest(1));
  assert.equal(node.core.deadlineMs, 900 + timeoutMs);
});
