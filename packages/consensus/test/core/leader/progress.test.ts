import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { LogIndex } from '../../../src/core/ids.ts';
import { Progress } from '../../../src/core/leader/progress.ts';

function progress(nextIndex: LogIndex = 10): Progress {
  const limits = { maxInflightAppends: 4, maxInflightBytes: 1000 };
  return new Progress({ peer: 2, epoch: 1, nextIndex, nowMs: 5, limits });
}

function replicating(matchIndex: LogIndex): Progress {
  const peer = progress();
  peer.acknowledge(matchIndex, 1);
  peer.becomeReplicate();
  return peer;
}

describe('Progress', () => {
  test('starts in probe with a match index of 0', () => {
    const peer = progress();
    assert.deepEqual([peer.state, peer.matchIndex, peer.nextIndex], ['probe', 0, 10]);
    assert.deepEqual([peer.contactMs, peer.ackedRound], [5, 0]);
  });

  test('advances matchIndex and nextIndex on an acknowledgement, and reports whether they advanced', () => {
    const peer = progress(3);
    assert.equal(peer.acknowledge(7, 4), true);
    assert.deepEqual([peer.matchIndex, peer.nextIndex, peer.matchRound], [7, 8, 4]);
    assert.equal(peer.acknowledge(7, 5), false);
    assert.equal(peer.acknowledge(6, 5), false);
    assert.deepEqual([peer.matchIndex, peer.nextIndex, peer.matchRound], [7, 8, 4]);
  });

  test('keeps later appends in flight on an acknowledgement', () => {
    const peer = replicating(7);
    peer.nextIndex = 20;
    peer.inflights.add(12, 10, 1);
    peer.inflights.add(19, 10, 1);
    peer.acknowledge(12, 2);
    assert.deepEqual([peer.nextIndex, peer.inflights.count], [20, 1]);
  });

  test('continues after an unsized append from the acknowledged index', () => {
    const peer = replicating(7);
    peer.unsizedFrom = 8;
    peer.nextIndex = 20;
    peer.inflights.add(19, 10, 1);
    peer.acknowledge(12, 2);
    assert.deepEqual([peer.nextIndex, peer.inflights.count, peer.unsizedFrom], [13, 0, null]);
  });

  test('continues after an unsized append as soon as its end is reported', () => {
    const peer = replicating(7);
    peer.unsizedFrom = 8;
    peer.nextIndex = 20;
    peer.inflights.add(19, 10, 1);
    const sent = { type: 'replicated', to: peer.peer, epoch: peer.epoch, fromIndex: 8, toIndex: 13 } as const;
    peer.onSent({ ...sent, epoch: peer.epoch + 1 });
    peer.onSent({ ...sent, fromIndex: 7 });
    assert.equal(peer.nextIndex, 20, 'another append');
    peer.onSent(sent);
    assert.deepEqual([peer.nextIndex, peer.inflights.count, peer.unsizedFrom], [13, 1, null]);
    peer.acknowledge(12, 2);
    assert.deepEqual([peer.matchIndex, peer.inflights.count], [12, 0]);
  });

  test('does not resend an unsized append for an earlier or duplicate response', () => {
    const peer = replicating(7);
    peer.inflights.add(9, 10, 1);
    peer.unsizedFrom = 10;
    peer.nextIndex = 20;
    peer.inflights.add(19, 10, 1);
    for (const index of [7, 9, 9]) {
      peer.acknowledge(index, 2);
    }
    assert.deepEqual([peer.matchIndex, peer.nextIndex, peer.inflights.count, peer.unsizedFrom], [9, 20, 1, 10]);
    peer.acknowledge(12, 2);
    assert.deepEqual([peer.nextIndex, peer.inflights.count, peer.unsizedFrom], [13, 0, null]);
  });

  test('never probes below the match index', () => {
    const peer = replicating(7);
    peer.inflights.add(9, 10, 1);
    peer.sentCommitIndex = 9;
    peer.becomeProbe(3);
    assert.deepEqual([peer.state, peer.nextIndex, peer.inflights.count], ['probe', 8, 0]);
    assert.equal(peer.sentCommitIndex, 7, 'the commit index sent with later entries may have been lost with them');
  });

  test('suspends appends during a snapshot, and records its index', () => {
    const peer = replicating(7);
    peer.inflights.add(9, 10, 1);
    peer.becomeSnapshot(30, 0);
    assert.deepEqual([peer.state, peer.snapshotIndex, peer.inflights.count], ['snapshot', 30, 0]);
  });
});
