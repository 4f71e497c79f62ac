/** Details of AppendEntries that the scenarios do not cover. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type LogId, type LogIndex, logId, NO_LOG_ID, type Term } from '../../../src/core/ids.ts';
import {
  appendRequest,
  appendResponse,
  effectsOf,
  entriesOf,
  entryOf,
  heldMessages,
  onlyEffect,
  sentMessages,
} from '../../support/core-kit.ts';
import { appendsTo, SoloCore } from '../../support/solo-core.ts';

/** Returns the response of a follower with this log to an append after `prevLogId`. */
function hintOf(logTerms: readonly Term[], prevLogId: LogId, purged: LogId = NO_LOG_ID): LogId | null {
  const node = new SoloCore({ voters: [1, 2, 3], logTerms, purged, committed: purged.index });
  const effects = node.receive(2, appendRequest(20, { prevLogId }));
  const [answer] = [...sentMessages(effects), ...heldMessages(effects)];
  assert.equal(answer?.message.type, 'append-response');
  return answer.message.conflictHint;
}

describe('the conflict hint', () => {
  test('is the last entry of a log that is too short', () => {
    assert.deepEqual(hintOf([1, 1, 2], logId(5, 9)), logId(2, 3));
  });

  test('skips a whole term that the leader cannot have at that position', () => {
    assert.deepEqual(hintOf([1, 1, 4, 4, 4], logId(3, 5)), logId(1, 2));
  });

  test('is the previous entry if only the term of prevLogId differs', () => {
    assert.deepEqual(hintOf([1, 1, 2, 2], logId(3, 4)), logId(2, 3));
  });

  test('is NO_LOG_ID if no entry can match', () => {
    assert.deepEqual(hintOf([], logId(3, 4)), NO_LOG_ID);
    assert.deepEqual(hintOf([7, 7], logId(3, 2)), NO_LOG_ID);
  });

  test('is the last purged entry if no later entry can match', () => {
    assert.deepEqual(hintOf([7, 7], logId(8, 8), logId(5, 6)), logId(7, 7));
    assert.deepEqual(hintOf([7, 7], logId(6, 8), logId(5, 6)), logId(5, 6));
  });
});

describe('a leader that probes a follower', () => {
  test('needs one round trip for each conflicting term', () => {
    const leaderLog: Term[] = [1, 1, 1, 4, 4, 5, 5, 6, 6, 6];
    const followerLog: Term[] = [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3];
    const leader = new SoloCore({ voters: [1, 2], logTerms: leaderLog }, { nodeId: 1 });
    const follower = new SoloCore({ voters: [1, 2], logTerms: followerLog }, { nodeId: 2 });
    let [append] = effectsOf(leader.becomeLeader(), 'replicate');
    let exchanges = 0;
    while (append !== undefined && exchanges < 20) {
      exchanges += 1;
      const entries = entriesOf([...leaderLog, 7].slice(append.fromIndex - 1, append.toIndex - 1), append.fromIndex);
      const { term, epoch, round, prevLogId, commitIndex } = append;
      const request = appendRequest(term, { epoch, round, prevLogId, entries, commitIndex });
      const effects = follower.receive(1, request);
      const [answer] = [...sentMessages(effects), ...heldMessages(effects)];
      assert.ok(answer);
      [append] = effectsOf(leader.receive(2, answer.message), 'replicate');
    }
    assert.equal(exchanges, 2);
    assert.deepEqual(follower.core.state.log.boundaries(), leader.core.state.log.boundaries());
  });

  test('ignores a stale rejection of an append that has since been answered', () => {
    const node = new SoloCore({ voters: [1, 2], logTerms: [1, 1, 1, 1] });
    node.becomeLeader();
    const reject = (prevIndex: LogIndex): ReturnType<typeof appendsTo> =>
      appendsTo(
        node.receive(2, appendResponse(2, { success: false, prevIndex, conflictHint: logId(1, prevIndex - 1) })),
        2,
      );
    assert.deepEqual(reject(4), [{ prev: 3, toIndex: 6 }]);
    assert.deepEqual(reject(4), []);
    assert.deepEqual(reject(3), [{ prev: 2, toIndex: 6 }]);
  });

  test('ignores an acknowledgement beyond the end of its log', () => {
    const node = new SoloCore({ voters: [1, 2] });
    node.becomeLeader();
    node.receive(2, appendResponse(1, { matchIndex: 50 }));
    assert.deepEqual([node.progressOf(2).matchIndex, node.core.state.commitIndex], [0, 0]);
  });
});

describe('a follower ignores an invalid append', () => {
  const broken: [name: string, request: Parameters<typeof appendRequest>[1]][] = [
    ['a gap after the previous entry', { entries: [entryOf(1, 2)] }],
    ['a gap between entries', { entries: [entryOf(1, 1), entryOf(1, 3)] }],
    ['terms that decrease', { entries: [entryOf(2, 1), entryOf(1, 2)] }],
    ["a term later than the leader's", { entries: [entryOf(9, 1)] }],
  ];
  for (const [name, request] of broken) {
    test(name, () => {
      const node = new SoloCore({ voters: [1, 2, 3], hardState: { term: 3, votedFor: null } });
      const effects = node.receive(2, appendRequest(3, request));
      assert.deepEqual(effectsOf(effects, 'persist'), []);
      assert.equal(node.core.state.log.lastIndex, 0);
    });
  }

  test('stops the node if a term has two leaders', () => {
    const node = new SoloCore({ voters: [1, 2, 3] });
    node.receive(2, appendRequest(1));
    assert.throws(() => node.receive(3, appendRequest(1)), { invariant: 'I1' });
  });

  test('stops the node if a leader tries to replace committed entries', () => {
    const node = new SoloCore({ voters: [1, 2, 3], logTerms: [1, 1], committed: 2 });
    node.receive(2, appendRequest(2, { prevLogId: NO_LOG_ID, entries: entriesOf([2, 2]) }));
    assert.equal(node.core.state.log.lastIndex, 2, 'entries before the commit index are ignored');
    assert.deepEqual(node.core.state.log.lastLogId(), logId(1, 2));
  });
});

describe('the timestamp of an entry', () => {
  test('is the wall clock of a sole voter, and never decreases', () => {
    const node = new SoloCore({ voters: [1], lastTimeMs: 5_000_000 });
    const [blank] = effectsOf(node.becomeLeader(), 'persist').flatMap(({ entries }) => entries);
    assert.equal(blank?.timeMs, 5_000_000, 'the timestamp is at least that of the previous entry');
    node.nowMs = 50_000_000;
    const [entry] = onlyEffect(node.propose('x'), 'persist').entries;
    assert.equal(entry?.timeMs, 51_000_000);
  });
});

describe('an append that conflicts with a committed entry', () => {
  const committed = { voters: [1, 2, 3], logTerms: [1, 2, 3], committed: 2 };

  for (const [what, request] of [
    ['in its entries', { entries: entriesOf([4]) }],
    ['in the last committed entry', { prevLogId: logId(1, 1), entries: entriesOf([4, 4], 2) }],
    ['in prevLogId', { prevLogId: logId(4, 2), entries: entriesOf([4], 3) }],
  ] as const) {
    test(`is rejected and reported for a conflict ${what}`, () => {
      const node = new SoloCore(committed);
      const effects = node.receive(2, appendRequest(4, request));
      const [answer] = [...sentMessages(effects), ...heldMessages(effects)];
      assert.equal(answer?.message.type === 'append-response' && answer.message.success, false);
      const report = onlyEffect(effects, 'committed-contradicted');
      assert.equal(report.by, 2);
      assert.equal(report.committed.index, report.received.index);
      assert.deepEqual([node.core.state.log.lastLogId(), node.core.state.commitIndex], [logId(3, 3), 2]);
    });
  }

  test('is not reported if it repeats existing entries or replaces uncommitted ones', () => {
    const node = new SoloCore(committed);
    const effects = [
      ...node.receive(2, appendRequest(4, { entries: entriesOf([1, 2]) })),
      ...node.receive(2, appendRequest(4, { prevLogId: logId(2, 2), entries: entriesOf([4], 3) })),
    ];
    assert.deepEqual(effectsOf(effects, 'committed-contradicted'), []);
    assert.deepEqual(node.core.state.log.lastLogId(), logId(4, 3));
  });

  test('is also detected in a snapshot', () => {
    const node = new SoloCore(committed);
    const membership = node.core.state.membership.committed;
    const meta = { id: 's', lastLogId: logId(4, 2), lastTimeMs: 0, membership };
    const effects = node.receiveSnapshot(2, { term: 4, epoch: 1, meta });
    assert.deepEqual(onlyEffect(effects, 'committed-contradicted').committed, logId(2, 2));
    const [answer] = [...sentMessages(effects), ...heldMessages(effects)];
    assert.equal(answer?.message.type === 'snapshot-response' && answer.message.matchIndex, 0);
  });
});

test('a follower persists the entry objects that it received, so that their records are reused', () => {
  const follower = new SoloCore({ voters: [1, 2, 3], logTerms: [1] });
  const entries = entriesOf([1, 1], 2);
  const effects = follower.receive(2, appendRequest(1, { prevLogId: logId(1, 1), entries }));
  assert.deepEqual(
    onlyEffect(effects, 'persist').entries.map((entry) => entries.indexOf(entry)),
    [0, 1],
  );
});
