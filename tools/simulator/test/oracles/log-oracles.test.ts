/** Tests that the oracles for the properties of figure 3 report violations and accept legal behaviour. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { HardState } from '../../../../packages/consensus/src/core/hard-state.ts';
import { logId, NO_LOG_ID } from '../../../../packages/consensus/src/core/ids.ts';
import type { AppendRequest } from '../../../../packages/consensus/src/core/message.ts';
import { heartbeatResponse } from '../../../../packages/consensus/test/support/core-kit.ts';
import { THREW } from '../../../../test/support/kv.ts';
import { CommittedLog } from '../../observation/committed-log.ts';
import { KnownEntries } from '../../observation/entries.ts';
import type { LogImage } from '../../observation/log-image.ts';
import { DurablePromises } from '../../oracles/durable-promises.ts';
import { ElectionSafety } from '../../oracles/election-safety.ts';
import { KeptPromises } from '../../oracles/kept-promises.ts';
import { LeaderAppendOnly } from '../../oracles/leader-append-only.ts';
import { LeaderCompleteness } from '../../oracles/leader-completeness.ts';
import { LogMatching } from '../../oracles/log-matching.ts';
import { Monotonic } from '../../oracles/monotonic.ts';
import { StateMachineSafety } from '../../oracles/state-machine-safety.ts';
import { TrueMatch } from '../../oracles/true-match.ts';
import { blank, diskOf, given, membershipAt, type ViewInit, viewOf, written } from './node-views.ts';
import { assertViolates } from './violates.ts';

function appendRequest(term: number, entries: AppendRequest['entries'] = []): AppendRequest {
  return { type: 'append-request', term, epoch: 1, round: 1, prevLogId: NO_LOG_ID, entries, commitIndex: 0 };
}

describe('election safety', () => {
  test('reports two leaders in one term', () => {
    const oracle = new ElectionSafety();
    oracle.settled(viewOf({ id: 1, role: 'leader', term: 3 }));
    oracle.settled(viewOf({ id: 2, role: 'leader', term: 4 }));
    assertViolates('election safety', () => oracle.settled(viewOf({ id: 2, role: 'leader', term: 3 })));
  });

  test('reports a second leader that is visible only in its messages', () => {
    const oracle = new ElectionSafety();
    oracle.settled(viewOf({ id: 1, role: 'leader', term: 3 }));
    assertViolates('election safety', () => oracle.sent(viewOf({ id: 2, term: 3 }), 1, appendRequest(3)));
  });

  test('reports a leader that resumes its term after a restart', () => {
    const oracle = new ElectionSafety();
    oracle.settled(viewOf({ id: 1, incarnation: 1, role: 'leader', term: 3 }));
    assertViolates('election safety', () => oracle.settled(viewOf({ id: 1, incarnation: 2, role: 'leader', term: 3 })));
  });

  test('reports a leader without a quorum of votes in its term', () => {
    const oracle = new ElectionSafety();
    const votes = (id: number, term: number, votedFor: number): void => {
      const hardState = { term, votedFor, promiseMs: 0, lostUpTo: null };
      oracle.durable(viewOf({ id, disk: diskOf(hardState) }), { type: 'hard-state', hardState });
    };
    const leads = (term: number): void =>
      oracle.settled(viewOf({ id: 1, role: 'leader', term, effective: membershipAt(0, 1, [1, 2, 3]) }));
    votes(1, 3, 1);
    votes(2, 3, 1);
    leads(3);
    votes(1, 4, 1);
    votes(3, 4, 3);
    assertViolates('leaders are elected', () => leads(4));
    // The vote was granted in a batch that ended in a later term, and only that term is on disk.
    votes(1, 5, 1);
    const granted = {
      type: 'vote-response',
      term: 5,
      granted: true,
      lastLogId: logId(1, 1),
      clockMs: 0,
      lostUpTo: null,
      clusterClockMs: 0,
    } as const;
    oracle.sent(viewOf({ id: 3, term: 6 }), 1, granted);
    leads(5);
  });

  test('reports a second vote in a term after a restart', () => {
    const oracle = new ElectionSafety();
    const first = { term: 3, votedFor: 2, promiseMs: 0, lostUpTo: null };
    oracle.durable(viewOf({ disk: diskOf(first) }), { type: 'hard-state', hardState: first });
    oracle.opened(viewOf({ incarnation: 2, disk: diskOf(first) }));
    const second = { term: 3, votedFor: 1, promiseMs: 0, lostUpTo: null };
    assertViolates('one vote per term', () =>
      oracle.durable(viewOf({ incarnation: 2, disk: diskOf(second) }), { type: 'hard-state', hardState: second }),
    );
  });

  test('reports a disk that lost its vote', () => {
    const oracle = new ElectionSafety();
    const first = { term: 3, votedFor: 2, promiseMs: 0, lostUpTo: null };
    oracle.durable(viewOf({ disk: diskOf(first) }), { type: 'hard-state', hardState: first });
    assertViolates('one vote per term', () => oracle.opened(viewOf({ incarnation: 2, disk: diskOf({ term: 3 }) })));
  });
});

describe('terms', () => {
  const enters = (oracle: ElectionSafety, id: number, hardState: HardState): void =>
    oracle.issued(viewOf({ id }), { type: 'hard-state', hardState });

  test('reports a term that no candidate started', () => {
    const oracle = new ElectionSafety();
    enters(oracle, 1, { term: 3, votedFor: 1, promiseMs: 0, lostUpTo: null });
    enters(oracle, 2, { term: 3, votedFor: null, promiseMs: 0, lostUpTo: null });
    assertViolates('terms begin with a candidate', () =>
      enters(oracle, 2, { term: 4, votedFor: null, promiseMs: 0, lostUpTo: null }),
    );
  });

  test('accepts a term that peers see before the candidate has persisted its vote', () => {
    const oracle = new ElectionSafety();
    oracle.settled(viewOf({ id: 1, role: 'candidate', term: 3 }));
    assert.doesNotThrow(() => enters(oracle, 2, { term: 3, votedFor: null, promiseMs: 0, lostUpTo: null }));
  });

  test('accepts a late message from a candidate of an earlier term', () => {
    const oracle = new ElectionSafety();
    enters(oracle, 1, { term: 5, votedFor: 1, promiseMs: 0, lostUpTo: null });
    enters(oracle, 2, { term: 4, votedFor: 3, promiseMs: 0, lostUpTo: null });
    assertViolates('terms begin with a candidate', () =>
      enters(oracle, 2, { term: 6, votedFor: 3, promiseMs: 0, lostUpTo: null }),
    );
  });
});

test('lets a forged message raise the term, but not exhaust it', () => {
  const oracle = new ElectionSafety();
  const enters = (term: number): void =>
    oracle.issued(viewOf({}), {
      type: 'hard-state',
      hardState: { term, votedFor: null, promiseMs: 0, lostUpTo: null },
    });
  oracle.forged({ type: 'timeout-now', term: Number.MAX_SAFE_INTEGER });
  enters(0.75 * 2 ** 52);
  assertViolates('terms begin with a candidate', () => enters(0.75 * 2 ** 52 + 1));
});

describe('kept promises', () => {
  test('accepts an election requested by a forged leader', () => {
    const oracle = new KeptPromises();
    oracle.forged({ type: 'timeout-now', term: 3 });
    assert.doesNotThrow(() => votes(oracle, { id: 1, promiseLeftMs: 5 }, 1));
  });

  const votes = (oracle: KeptPromises, init: ViewInit, votedFor: number): void =>
    oracle.issued(viewOf(init), { type: 'hard-state', hardState: { term: 4, votedFor, promiseMs: 0, lostUpTo: null } });

  test('reports a vote, for any candidate, during a promise not to vote', () => {
    for (const votedFor of [1, 2]) {
      assertViolates('promises are kept', () => votes(new KeptPromises(), { id: 1, promiseLeftMs: 5 }, votedFor));
    }
  });

  test('accepts a vote that the leader requested or that follows an expired promise', () => {
    const oracle = new KeptPromises();
    votes(oracle, { id: 1, promiseLeftMs: 0 }, 2);
    votes(oracle, { id: 1, promiseLeftMs: 5 }, 2);
    oracle.sent(viewOf({ id: 3, term: 3 }), 2, { type: 'timeout-now', term: 3 });
    votes(oracle, { id: 2, promiseLeftMs: 5 }, 2);
    assertViolates('promises are kept', () => votes(oracle, { id: 4, promiseLeftMs: 5 }, 4));
  });
});

describe('durable promises', () => {
  const vote = {
    type: 'vote-response',
    term: 3,
    granted: true,
    lastLogId: NO_LOG_ID,
    clockMs: 0,
    lostUpTo: null,
    clusterClockMs: 0,
  } as const;
  const ack = {
    type: 'append-response',
    term: 3,
    epoch: 1,
    round: 1,
    prevIndex: 0,
    success: true,
    matchIndex: 2,
    conflictHint: null,
    lastIndex: 2,
    promiseMs: 0,
  } as const;

  test('reports a vote that is not durable', () => {
    const oracle = new DurablePromises();
    oracle.sent(viewOf({ disk: diskOf({ term: 3, votedFor: 2 }) }), 2, vote);
    assertViolates('durable promises', () => oracle.sent(viewOf({ disk: diskOf({ term: 3 }) }), 2, vote));
    assertViolates('durable promises', () => oracle.sent(viewOf({ disk: diskOf({ term: 3, votedFor: 5 }) }), 2, vote));
  });

  test('reports an acknowledgement of entries that are not durable', () => {
    const oracle = new DurablePromises();
    const one = diskOf({ term: 3, entries: [blank(3, 1)] });
    const two = diskOf({ term: 3, entries: [blank(3, 1), blank(3, 2)] });
    oracle.sent(viewOf({ disk: two }), 2, ack);
    assertViolates('durable promises', () => oracle.sent(viewOf({ disk: one }), 2, ack));
  });

  test('reports a promise not to vote that a restart would shorten', () => {
    const oracle = new DurablePromises();
    const result = heartbeatResponse(3, { promiseMs: 500 });
    oracle.sent(viewOf({ disk: diskOf({ term: 3, promiseMs: 500 }) }), 2, result);
    const shorter = viewOf({ disk: diskOf({ term: 3, promiseMs: 499 }) });
    assertViolates('durable promises', () => oracle.sent(shorter, 2, result));
  });

  test('reports a candidate whose own vote is not durable', () => {
    const oracle = new DurablePromises();
    const request = { type: 'vote-request', term: 3, lastLogId: NO_LOG_ID, transfer: false } as const;
    assertViolates('durable promises', () => oracle.sent(viewOf({ disk: diskOf({ term: 2 }) }), 2, request));
  });
});

describe('leader append-only', () => {
  test('reports a leader that loses an entry', () => {
    const oracle = new LeaderAppendOnly();
    oracle.settled(viewOf({ role: 'leader', term: 2, terms: [1, 2] }));
    oracle.settled(viewOf({ role: 'leader', term: 2, terms: [1, 2, 2] }));
    assertViolates('leader append-only', () => oracle.settled(viewOf({ role: 'leader', term: 2, terms: [1, 2] })));
  });

  test('accepts a follower that loses entries', () => {
    const oracle = new LeaderAppendOnly();
    oracle.settled(viewOf({ role: 'leader', term: 2, terms: [1, 2, 2] }));
    assert.doesNotThrow(() => oracle.settled(viewOf({ role: 'follower', term: 3, terms: [1] })));
    assert.doesNotThrow(() => oracle.settled(viewOf({ role: 'leader', term: 4, terms: [1, 4] })));
  });
});

describe('log matching', () => {
  test('reports two different entries with the same LogId', () => {
    const oracle = new LogMatching(new KnownEntries());
    oracle.issued(viewOf({ log: diskOf({ entries: [written(1, 1, 7)] }) }), {
      type: 'append',
      entries: [written(1, 1, 7)],
    });
    const other = written(1, 1, 8);
    assertViolates('log matching', () => oracle.sent(viewOf({ id: 2 }), 1, appendRequest(1, [other])));
  });

  test('reports different predecessors of the same entry', () => {
    const oracle = new LogMatching(new KnownEntries());
    const first = [blank(1, 1), blank(3, 2)];
    const second = [blank(2, 1), blank(3, 2)];
    oracle.issued(viewOf({ log: diskOf({ entries: first }) }), { type: 'append', entries: first });
    assertViolates('log matching', () =>
      oracle.issued(viewOf({ id: 2, log: diskOf({ entries: second }) }), { type: 'append', entries: second }),
    );
  });

  test('reports a gap and a decreasing term', () => {
    const oracle = new LogMatching(new KnownEntries());
    assertViolates('log matching', () => oracle.opened(viewOf({ log: diskOf({ entries: [blank(1, 2)] }) })));
    assertViolates('log matching', () =>
      oracle.opened(viewOf({ log: diskOf({ entries: [blank(2, 1), blank(1, 2)] }) })),
    );
  });
});

describe('leader completeness', () => {
  test('reports a leader that lacks an entry committed before its term', () => {
    const committed = new CommittedLog();
    committed.commit(blank(1, 1), 1, 1);
    const oracle = new LeaderCompleteness(committed);
    oracle.settled(viewOf({ id: 2, role: 'leader', term: 2, terms: [1, 2] }));
    assertViolates('leader completeness', () => oracle.settled(viewOf({ id: 3, role: 'leader', term: 3, terms: [3] })));
  });

  test('accepts a stale leader that lacks entries committed later', () => {
    const committed = new CommittedLog();
    committed.commit(blank(5, 1), 5, 1);
    const oracle = new LeaderCompleteness(committed);
    assert.doesNotThrow(() => oracle.settled(viewOf({ id: 2, role: 'leader', term: 3, terms: [3] })));
  });
});

describe('commit rule', () => {
  test('reports a leader that commits an entry of an earlier term by counting replicas', () => {
    const oracle = new LeaderCompleteness(new CommittedLog());
    const leader = { role: 'leader', term: 4, terms: [1, 2, 4] } as const;
    oracle.settled(viewOf({ ...leader, commitIndex: 1 }));
    assertViolates('commit rule', () => oracle.settled(viewOf({ ...leader, commitIndex: 2 })));
    assert.doesNotThrow(() => oracle.settled(viewOf({ ...leader, commitIndex: 3 })));
  });
});

describe('match indexes', () => {
  const entries = [blank(1, 1), blank(1, 2)];
  const peers = new Map([[2, viewOf({ id: 2, disk: diskOf({ term: 1, entries }) })]]);
  const leader = (matchIndex: number, epoch: number = 1) =>
    viewOf({ role: 'leader', terms: [1, 1, 1], progress: new Map([[2, { epoch, matchIndex }]]) });

  test("reports a match index beyond the peer's durable log", () => {
    const oracle = new TrueMatch((id) => peers.get(id));
    oracle.settled(leader(2));
    assertViolates('match indexes are accurate', () => oracle.settled(leader(3)));
  });

  test('ignores a peer that has since lost its disk or follows a later leader', () => {
    const lost = new Map([[2, viewOf({ id: 2, diskNumber: 2, disk: diskOf({}) })]]);
    let current = peers;
    const oracle = new TrueMatch((id) => current.get(id));
    oracle.settled(leader(1));
    current = lost;
    assert.doesNotThrow(() => oracle.settled(leader(3)));
    // A new stream to the new disk is checked again.
    assertViolates('match indexes are accurate', () => oracle.settled(leader(3, 2)));
    current = new Map([[2, viewOf({ id: 2, disk: diskOf({ term: 5, entries: [] }) })]]);
    assert.doesNotThrow(() => oracle.settled(leader(2, 3)));
  });
});

describe('state machine safety', () => {
  const entries = [blank(1, 1), written(1, 2)];
  const config = membershipAt(0, 0, [1, 2, 3]);

  function oracleOver(disks: ReadonlyMap<number, LogImage>): { oracle: StateMachineSafety; committed: CommittedLog } {
    const committed = new CommittedLog();
    const known = new KnownEntries();
    for (const entry of [...entries, written(2, 2, 9)]) {
      known.see(entry);
    }
    const disksOf = (id: number): readonly LogImage[] => [disks.get(id) ?? diskOf({})];
    return { oracle: new StateMachineSafety({ committed, known, disksOf }), committed };
  }

  const quorum = new Map([
    [1, diskOf({ entries })],
    [2, diskOf({ entries })],
  ]);

  test('reports a commit that is not durable on a quorum', () => {
    const { oracle } = oracleOver(new Map([[1, diskOf({ entries })]]));
    const view = viewOf({ role: 'leader', terms: [1, 1], commitIndex: 2, committed: config });
    assertViolates('commits are durable', () => oracle.settled(view));
  });

  test('checks a commit that a leader only sends before it dies', () => {
    const request = { ...appendRequest(1), commitIndex: 2 };
    const newer = membershipAt(1, 2, [1, 2]);
    const leader = viewOf({ role: 'leader', terms: [1, 1], commitIndex: 2, committed: config, effective: newer });
    const lonely = oracleOver(new Map([[1, diskOf({ entries })]])).oracle;
    assertViolates('commits are durable', () => lonely.sent(leader, 3, request));
    // The leader uses its own config. The receiver may still have an older one.
    const older = membershipAt(0, 0, [1, 2, 3, 4, 5]);
    const { oracle, committed } = oracleOver(quorum);
    oracle.sent(leader, 3, request);
    oracle.settled(viewOf({ id: 3, terms: [1, 1], commitIndex: 2, committed: older }));
    assert.equal(committed.lastIndex, 2);
  });

  test('checks a commit that a leader only persists before it dies', () => {
    const leader = viewOf({ role: 'leader', terms: [1, 1], commitIndex: 2, committed: config });
    const { oracle, committed } = oracleOver(quorum);
    oracle.committing(leader);
    assert.equal(committed.lastIndex, 2);
  });

  test('reports two nodes that commit different entries', () => {
    const { oracle } = oracleOver(quorum);
    oracle.settled(viewOf({ terms: [1, 1], commitIndex: 2, committed: config }));
    assertViolates('state machine safety', () =>
      oracle.settled(viewOf({ id: 2, term: 2, terms: [1, 2], commitIndex: 2, committed: config })),
    );
  });

  test('reports an applied entry that is not committed', () => {
    const { oracle } = oracleOver(quorum);
    const view = viewOf({ terms: [1, 1], commitIndex: 1, committed: config });
    oracle.settled(view);
    assertViolates('state machine safety', () => oracle.applied(view, { entry: given(1, 2), response: null }));
  });

  test('reports a state machine that returns a different response or throws on only one node', () => {
    const { oracle } = oracleOver(quorum);
    const view = viewOf({ terms: [1, 1], commitIndex: 2, committed: config });
    for (const response of [99, THREW]) {
      assertViolates('equal states', () => oracle.applied(view, { entry: given(1, 2), response }));
    }
  });

  test('reports a snapshot that does not match the committed entries', () => {
    const { oracle, committed } = oracleOver(quorum);
    oracle.settled(viewOf({ terms: [1, 1], commitIndex: 2, committed: config }));
    const digest = committed.at(2)?.digest ?? 0;
    oracle.viewed(viewOf(), { applied: logId(1, 2), digest, stateHash: 5 });
    assertViolates('equal states', () =>
      oracle.viewed(viewOf(), { applied: logId(1, 2), digest: digest + 1, stateHash: 5 }),
    );
    assertViolates('equal states', () => oracle.viewed(viewOf(), { applied: logId(1, 2), digest, stateHash: 6 }));
    assertViolates('state machine safety', () =>
      oracle.viewed(viewOf(), { applied: logId(4, 2), digest, stateHash: 5 }),
    );
  });
});

describe('monotonic', () => {
  test('reports a decreasing commit index', () => {
    const oracle = new Monotonic();
    oracle.settled(viewOf({ commitIndex: 5 }));
    assertViolates('monotonic', () => oracle.settled(viewOf({ commitIndex: 4 })));
  });

  test('reports a durable term that decreases across a restart', () => {
    const oracle = new Monotonic();
    oracle.durable(viewOf({ disk: diskOf({ term: 5 }) }));
    assertViolates('monotonic', () => oracle.opened(viewOf({ incarnation: 2, disk: diskOf({ term: 4 }) })));
  });

  test('resets its counters for a new process or a new disk', () => {
    const oracle = new Monotonic();
    oracle.settled(viewOf({ commitIndex: 5 }));
    oracle.durable(viewOf({ disk: diskOf({ term: 5 }) }));
    assert.doesNotThrow(() => oracle.settled(viewOf({ incarnation: 2, commitIndex: 0 })));
    assert.doesNotThrow(() => oracle.opened(viewOf({ incarnation: 3, diskNumber: 2, disk: diskOf({ term: 0 }) })));
  });
});
