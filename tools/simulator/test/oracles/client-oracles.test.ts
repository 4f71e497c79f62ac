/** Tests that the oracles for clients, memberships and disks report violations and accept legal behaviour. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { logId, NO_LOG_ID } from '../../../../packages/consensus/src/core/ids.ts';
import { CommittedLog } from '../../observation/committed-log.ts';
import { LogImage } from '../../observation/log-image.ts';
import { LogJournal } from '../../observation/log-journal.ts';
import { ApplyOnce } from '../../oracles/apply-once.ts';
import { CallOrder } from '../../oracles/call-order.ts';
import { CallTruth } from '../../oracles/call-truth.ts';
import { DurableLog } from '../../oracles/durable-log.ts';
import { MembershipSafety } from '../../oracles/membership-safety.ts';
import { OracleBoard } from '../../oracles/oracle-board.ts';
import { doQuorumsMeet, holdsQuorum } from '../../oracles/own-quorum.ts';
import { ReadSafety } from '../../oracles/read-safety.ts';
import { ReadyVoters } from '../../oracles/ready-voters.ts';
import {
  blank,
  diskOf,
  given,
  membershipAt,
  membershipEntryOf,
  readCall,
  settled,
  viewOf,
  writeCall,
  written,
} from './node-views.ts';
import { assertViolates } from './violates.ts';

const result = { outcome: 'ok', output: { type: 'written', response: null } } as const;

describe('durable log', () => {
  test('reports an acknowledged write that is not committed', () => {
    const oracle = new DurableLog(new CommittedLog());
    assertViolates('acknowledged writes are durable', () => oracle.returned(settled(writeCall(1), result)));
  });

  test('reports a disk that lost durable data', () => {
    const journal = new LogJournal();
    const write = { type: 'append', entries: [blank(1, 1)] } as const;
    journal.issue(write);
    journal.finish(write);
    const empty = {
      hardState: { term: 0, votedFor: null, promiseMs: 0, lostUpTo: null },
      lastPurged: NO_LOG_ID,
      lastLogId: NO_LOG_ID,
    };
    const isExplained = journal.reopen({ ...empty, identity: noIdentity, committed: NO_LOG_ID }, new LogImage());
    const oracle = new DurableLog(new CommittedLog());
    assertViolates('durable log', () => oracle.opened(viewOf(), isExplained));
  });

  test('reports a snapshot that covers more than the durable log', () => {
    const oracle = new DurableLog(new CommittedLog());
    const disk = diskOf({ entries: [blank(1, 1)] });
    oracle.settled(viewOf({ disk }));
    oracle.settled(viewOf({ disk, snapshotIndex: 1 }));
    assertViolates('snapshots follow the log', () => oracle.settled(viewOf({ disk, snapshotIndex: 2 })));
  });

  test('reports a purge beyond the snapshot', () => {
    const oracle = new DurableLog(new CommittedLog());
    const purge = (index: number): void =>
      oracle.issued(viewOf({ snapshotIndex: 2 }), { type: 'purge', upTo: logId(1, index) });
    oracle.settled(viewOf());
    oracle.settled(viewOf({ disk: diskOf({ entries: [blank(1, 1), blank(1, 2)] }), snapshotIndex: 2 }));
    purge(2);
    assertViolates('snapshots cover what is purged', () => purge(3));
  });

  test('accepts a loaded or received snapshot that is ahead of the log', () => {
    const oracle = new DurableLog(new CommittedLog());
    oracle.settled(viewOf({ snapshotIndex: 2 }));
    const meta = { id: 'a', lastLogId: logId(1, 5), lastTimeMs: 0, membership: membershipAt(1, 1, [1]) };
    oracle.restored(viewOf({ snapshotIndex: 2 }), { meta, digest: 0, stateHash: 0, isOtherState: false });
    oracle.settled(viewOf({ snapshotIndex: 5 }));
    assertViolates('snapshots follow the log', () => oracle.settled(viewOf({ snapshotIndex: 6 })));
  });

  test('accepts only a prefix of the in-flight writes after a restart', () => {
    const one = { type: 'append', entries: [blank(1, 1)] } as const;
    const two = { type: 'hard-state', hardState: { term: 2, votedFor: 1, promiseMs: 0, lostUpTo: null } } as const;
    const reopened = (found: LogImage): boolean => {
      const journal = new LogJournal();
      journal.issue(one);
      journal.issue(two);
      const { hardState, purged: lastPurged, lastLogId } = found;
      return journal.reopen({ identity: noIdentity, committed: NO_LOG_ID, hardState, lastPurged, lastLogId }, found);
    };
    assert.equal(reopened(new LogImage()), true);
    assert.equal(reopened(diskOf({ entries: one.entries })), true);
    assert.equal(reopened(diskOf({ term: 2, votedFor: 1, entries: one.entries })), true);
    assert.equal(reopened(diskOf({ term: 2, votedFor: 1 })), false);
  });

  test('knows that a purge was lost with the tail, even if the entries cannot be read', () => {
    const journal = new LogJournal();
    const purge = { type: 'purge', upTo: logId(1, 1) } as const;
    journal.issue({ type: 'append', entries: [blank(1, 1), blank(1, 2)] });
    journal.issue(purge);
    journal.finish(purge);
    assert.equal(journal.purgedIndex, 1);
    journal.loseTail();
    const { hardState, lastLogId } = journal.durable;
    journal.reopen({ identity: noIdentity, committed: NO_LOG_ID, hardState, lastPurged: NO_LOG_ID, lastLogId }, null);
    assert.equal(journal.purgedIndex, 0);
  });

  const noIdentity = { nodeId: 1, instanceId: 'a', clusterId: null, clusterName: 'c' };
});

describe('applied once, in order', () => {
  test('reports a request that no client made', () => {
    const oracle = new ApplyOnce();
    assertViolates('applied once, in order', () => oracle.applied(viewOf(), { entry: given(1, 1, 7), response: null }));
  });

  test('reports a request applied at two indexes', () => {
    const oracle = new ApplyOnce();
    oracle.called(writeCall(7));
    oracle.applied(viewOf(), { entry: given(1, 1, 7), response: null });
    assertViolates('applied once, in order', () => oracle.applied(viewOf(), { entry: given(1, 2, 7), response: null }));
  });

  test('reports a skipped entry and a repeated entry', () => {
    const oracle = new ApplyOnce();
    oracle.applied(viewOf(), { entry: blank(1, 1), response: undefined });
    assertViolates('applied once, in order', () =>
      oracle.applied(viewOf(), { entry: blank(1, 3), response: undefined }),
    );
    assertViolates('applied once, in order', () =>
      oracle.applied(viewOf(), { entry: blank(1, 1), response: undefined }),
    );
  });

  test('reports a snapshot older than the applied index', () => {
    const oracle = new ApplyOnce();
    oracle.started(viewOf(), logId(1, 5));
    const meta = { id: 's', lastLogId: logId(1, 4), lastTimeMs: 0, membership: membershipAt(0, 1, [1]) };
    assertViolates('applied once, in order', () =>
      oracle.restored(viewOf(), { meta, digest: 0, stateHash: 0, isOtherState: false }),
    );
  });
});

describe('call order', () => {
  test('reports a write that is applied after a later one of the same process, but not of another', () => {
    const oracle = new CallOrder();
    const apply = (index: number, callId: number): void =>
      oracle.applied(viewOf(), { entry: given(1, index, callId), response: null });
    oracle.called(writeCall(1));
    oracle.started(viewOf({ id: 1 }));
    for (const call of [{ ...writeCall(2), node: 2 }, writeCall(3), writeCall(4)]) {
      oracle.called(call);
    }
    apply(1, 4);
    apply(2, 2);
    apply(3, 1);
    assertViolates('applied in call order', () => apply(4, 3));
  });
});

describe('membership safety', () => {
  const leader = { role: 'leader', term: 2, terms: [2, 2, 2, 2], commitIndex: 2 } as const;
  const old = membershipAt(2, 2, [1, 2, 3]);
  const committed = new CommittedLog();
  committed.commit(blank(2, 1), 2, 1);
  committed.commit(membershipEntryOf(old), 2, 1);

  function change(commitIndex: number, ...configs: number[][]): () => void {
    const oracle = new MembershipSafety(committed);
    oracle.settled(viewOf({ ...leader, committed: old }));
    const effective = membershipAt(2, 3, ...configs);
    return () => oracle.settled(viewOf({ ...leader, commitIndex, committed: old, effective }));
  }

  test('accepts a change through a joint config', () => {
    assert.doesNotThrow(change(2, [1, 2, 3], [3, 4, 5]));
  });

  test('reports a change of voters without a joint config', () => {
    assertViolates('membership safety', change(2, [3, 4, 5]));
    assertViolates('membership safety', change(2, [1, 2, 3, 4]));
    assertViolates('membership safety', change(2, [1, 2], [4, 5]));
  });

  test('reports a change before the previous one is committed', () => {
    const oracle = new MembershipSafety(committed);
    const joint = membershipAt(2, 3, [1, 2, 3], [1, 2]);
    oracle.settled(viewOf({ ...leader, committed: old, effective: joint }));
    const next = membershipAt(2, 4, [1, 2]);
    const tooEarly = viewOf({ ...leader, commitIndex: 2, committed: old, effective: next });
    assertViolates('membership safety', () => oracle.settled(tooEarly));
  });

  test('reports an effective config that was truncated or is not the latest in the log', () => {
    const oracle = new MembershipSafety(committed);
    const joint = membershipAt(2, 3, [1, 2, 3], [1, 2]);
    const node = { term: 2, terms: [2, 2, 2], commitIndex: 2, committed: old };
    oracle.issued(viewOf(), { type: 'append', entries: [membershipEntryOf(joint)] });
    assert.doesNotThrow(() => oracle.settled(viewOf({ ...node, effective: joint })));
    assertViolates('membership safety', () => oracle.settled(viewOf(node)));
    assert.doesNotThrow(() => oracle.settled(viewOf({ ...node, terms: [2, 2] })));
    assertViolates('membership safety', () => oracle.settled(viewOf({ ...node, terms: [2, 2], effective: joint })));
  });

  test('reports a wrong committed membership, as after a snapshot without one', () => {
    const oracle = new MembershipSafety(committed);
    const node = { term: 2, terms: [2, 2], purgedIndex: 2, commitIndex: 2 };
    assert.doesNotThrow(() => oracle.settled(viewOf({ ...node, id: 1, committed: old })));
    const forgotten = viewOf({ ...node, id: 2, committed: membershipAt(2, 1, [1, 2]) });
    assertViolates('membership safety', () => oracle.settled(forgotten));
  });

  test('reports a change before the leader has committed an entry of its term', () => {
    const oracle = new MembershipSafety(committed);
    const early = { ...leader, term: 3, terms: [2, 2, 3, 3], commitIndex: 2 };
    oracle.settled(viewOf({ ...early, committed: old }));
    const effective = membershipAt(3, 4, [1, 2, 3], [1, 2]);
    assertViolates('membership safety', () => oracle.settled(viewOf({ ...early, committed: old, effective })));
  });
});

describe('new voters have caught up', () => {
  function promote(matchIndex: number, lostIndex: number | null = null): () => void {
    const oracle = new ReadyVoters();
    const before = { ...membershipAt(2, 2, [1, 2]), membership: membershipAt(2, 2, [1, 2, 3], [1, 2]).membership };
    const learner = { ...before, membership: { ...before.membership, configs: [[1, 2]] } };
    const joint = membershipAt(2, 3, [1, 2], [1, 2, 3]);
    const progress = new Map([[3, { epoch: 1, matchIndex }]]);
    const leader = { role: 'leader', term: 2, terms: [2, 2, 2], progress } as const;
    if (lostIndex !== null) {
      oracle.issued(viewOf(), {
        type: 'append',
        entries: [membershipEntryOf({ ...learner, logId: logId(1, lostIndex) })],
      });
    }
    oracle.issued(viewOf(), { type: 'append', entries: [membershipEntryOf(learner)] });
    oracle.settled(viewOf({ ...leader, committed: learner }));
    return () => oracle.settled(viewOf({ ...leader, committed: learner, effective: joint }));
  }

  test('accepts the promotion of a learner that has the entry that added it', () => {
    assert.doesNotThrow(promote(2));
  });

  test('ignores an addition at a higher index that was later truncated', () => {
    assert.doesNotThrow(promote(2, 9));
    assertViolates('new voters have caught up', promote(1, 9));
  });

  test('reports the promotion of a learner that has not caught up', () => {
    assertViolates('new voters have caught up', promote(1));
  });
});

describe('quorum arithmetic', () => {
  test('requires a majority of every voter set', () => {
    assert.equal(
      holdsQuorum([[1, 2, 3]], (id) => id < 3),
      true,
    );
    assert.equal(
      holdsQuorum([[1, 2, 3, 4]], (id) => id < 3),
      false,
    );
    assert.equal(
      holdsQuorum(
        [
          [1, 2, 3],
          [3, 4, 5],
        ],
        (id) => id < 3,
      ),
      false,
    );
    assert.equal(
      holdsQuorum([], () => true),
      false,
    );
  });

  test('detects quorums that may not intersect', () => {
    assert.equal(doQuorumsMeet([[1, 2, 3]], [[1, 2, 3, 4]]), true);
    assert.equal(doQuorumsMeet([[1, 2, 3]], [[1, 2, 3, 4, 5]]), false);
    assert.equal(
      doQuorumsMeet(
        [[1, 2, 3]],
        [
          [1, 2, 3],
          [3, 4, 5],
        ],
      ),
      true,
    );
  });
});

describe('reads', () => {
  function committedWrites(): CommittedLog {
    const committed = new CommittedLog();
    committed.commit(written(1, 1, 1), 1, 1);
    committed.commit(written(1, 2, 2), 1, 1);
    return committed;
  }

  const readAt = (stateIndex: number, value: number | null) =>
    ({ outcome: 'ok', output: { type: 'read', value, stateIndex } }) as const;

  for (const level of ['linearizable', 'lease'] as const) {
    test(`reports a ${level} read that misses an earlier acknowledged write`, () => {
      const oracle = new ReadSafety(committedWrites());
      oracle.called(writeCall(2));
      oracle.returned(settled(writeCall(2), result));
      oracle.called(readCall(3, level));
      assertViolates('reads are linearizable', () => oracle.returned(settled(readCall(3, level), readAt(1, 1))));
    });
  }

  test('accepts a concurrent read or a stale read that misses a write', () => {
    const oracle = new ReadSafety(committedWrites());
    oracle.called(readCall(3));
    oracle.called(writeCall(2));
    oracle.returned(settled(writeCall(2), result));
    assert.doesNotThrow(() => oracle.returned(settled(readCall(3), readAt(1, 1))));
    oracle.called(readCall(4, 'stale'));
    assert.doesNotThrow(() => oracle.returned(settled(readCall(4, 'stale'), readAt(1, 1))));
  });

  test('reports a read that is older than an earlier read', () => {
    const oracle = new ReadSafety(committedWrites());
    oracle.called(readCall(3));
    oracle.returned(settled(readCall(3), readAt(2, 2)));
    oracle.called(readCall(4));
    assertViolates('reads are linearizable', () => oracle.returned(settled(readCall(4), readAt(1, 1))));
  });

  test('reports a value that was never written', () => {
    const oracle = new ReadSafety(committedWrites());
    oracle.called(readCall(3, 'stale'));
    assertViolates('reads match the log', () => oracle.returned(settled(readCall(3, 'stale'), readAt(1, 2))));
  });

  test('reports a write that is ordered before an earlier acknowledged write', () => {
    const oracle = new ReadSafety(committedWrites());
    oracle.called(writeCall(2));
    oracle.returned(settled(writeCall(2), result));
    oracle.called(writeCall(1));
    assertViolates('reads are linearizable', () => oracle.returned(settled(writeCall(1), result)));
  });
});

describe('call results', () => {
  test('reports a failed write that is committed', () => {
    const committed = new CommittedLog();
    const oracle = new CallTruth(committed);
    oracle.called(writeCall(1));
    oracle.returned(settled(writeCall(1), { outcome: 'failed', error: 'TIMEOUT' }));
    committed.commit(written(1, 1, 1), 1, 1);
    assertViolates('call results are accurate', () => oracle.ended());
  });

  test('reports a response that the state machine did not produce', () => {
    const committed = new CommittedLog();
    committed.commit(written(1, 1, 1), 1, 1);
    const oracle = new CallTruth(committed);
    oracle.called(writeCall(1));
    const wrong = { outcome: 'ok', output: { type: 'written', response: 5 } } as const;
    assertViolates('call results are accurate', () => oracle.returned(settled(writeCall(1), wrong)));
  });

  test('reports a call that settles twice or never', () => {
    const oracle = new CallTruth(new CommittedLog());
    oracle.called(readCall(1));
    assertViolates('calls settle once', () => oracle.ended());
    oracle.returned(settled(readCall(1), { outcome: 'failed' }));
    assertViolates('calls settle once', () => oracle.returned(settled(readCall(1), { outcome: 'failed' })));
  });
});

describe('OracleBoard', () => {
  test('reports a violation once, without throwing into the observed node', () => {
    const found: string[] = [];
    const board = new OracleBoard({
      nodeOf: () => undefined,
      disksOf: () => [],
      onViolation: ({ property }) => found.push(property),
    });
    board.settled(viewOf({ id: 1, role: 'leader', term: 3 }));
    board.settled(viewOf({ id: 2, role: 'leader', term: 3 }));
    board.settled(viewOf({ id: 4, role: 'leader', term: 3 }));
    assert.deepEqual(found, ['election safety']);
    assert.equal(board.violation?.property, 'election safety');
  });
});
