import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { logId } from '../../src/core/ids.ts';
import {
  assertNever,
  checkState,
  type InvariantId,
  InvariantViolation,
  type Watermark,
} from '../../src/core/invariants.ts';
import { Outbox } from '../../src/core/outbox.ts';
import { truncateLog } from '../../src/core/role/append.ts';
import { becomeLeader } from '../../src/core/role/candidate.ts';
import { type Core, type CoreState, createState } from '../../src/core/state.ts';
import {
  appendRequest,
  at,
  coreOptions,
  entriesOf,
  heartbeatRequest,
  type InitialStateInit,
  initialState,
  makeCore,
  snapshotMeta,
} from '../support/core-kit.ts';
import type { OpenCore } from '../support/open-core.ts';

function assertViolates(id: InvariantId, action: () => unknown): void {
  assert.throws(action, (error) => {
    assert.ok(error instanceof InvariantViolation);
    assert.equal(error.invariant, id);
    assert.match(error.message, new RegExp(`^invariant ${id} violated: .+`));
    return true;
  });
}

const healthy: InitialStateInit = {
  voters: [1, 2, 3],
  logTerms: [1, 1, 2, 2],
  hardState: { term: 3, votedFor: null, promiseMs: 0, lostUpTo: null },
  committed: 3,
  applied: 2,
};

/** Creates the parts of a core, so that a test can corrupt its state. */
function openCore(init: InitialStateInit = healthy): Core {
  const options = coreOptions();
  const state = createState(options, initialState(init), 0);
  return { options, state, out: new Outbox(state.durable, state.log.lastIndex), time: at(0) };
}

const NOTHING_BEFORE: Watermark = { term: 0, commitIndex: 0, appliedIndex: 0, purgedIndex: 0 };

/** Runs the checks on a valid state with one modification. */
function check(broken: Partial<CoreState>, before: Partial<Watermark> = {}): void {
  checkState({ ...openCore().state, ...broken }, { ...NOTHING_BEFORE, ...before });
}

test('accepts a valid state', () => {
  const { state } = openCore();
  const watermark = { ...NOTHING_BEFORE };
  checkState(state, watermark);
  checkState(state, watermark);
  assert.deepEqual(watermark, { term: 3, commitIndex: 3, appliedIndex: 2, purgedIndex: 0 });
});

describe('I1 a term has one leader', () => {
  const follower = (): OpenCore => {
    const core = makeCore(healthy);
    core.step({ type: 'message', from: 2, message: heartbeatRequest(3), replyId: 0 }, at(0));
    return core;
  };

  test('I1 throws for a heartbeat from a second leader', () => {
    const message = heartbeatRequest(3);
    assertViolates('I1', () => follower().step({ type: 'message', from: 3, message, replyId: 0 }, at(0)));
  });

  test('I1 throws for an append from a second leader', () => {
    const message = appendRequest(3);
    assertViolates('I1', () => follower().step({ type: 'message', from: 3, message, replyId: 0 }, at(0)));
  });

  test('I1 throws for a snapshot from a second leader', () => {
    const offer = { term: 3, epoch: 1, meta: snapshotMeta(logId(3, 9), [1, 2, 3]) };
    assertViolates('I1', () => follower().step({ type: 'snapshot-offered', from: 3, offer, replyId: 0 }, at(0)));
    assertViolates('I1', () => follower().step({ type: 'snapshot-received', from: 3, offer, replyId: 0 }, at(0)));
  });

  test('I1 accepts a different leader in the next term', () => {
    const core = follower();
    core.step({ type: 'message', from: 3, message: heartbeatRequest(4), replyId: 0 }, at(0));
    assert.equal(core.state.leaderId, 3);
  });
});

test('I2 the term never decreases', () => {
  assertViolates('I2', () => check({}, { term: 4 }));
});

describe('I3 committed entries stay committed', () => {
  test('I3 the commit index never decreases', () => {
    assertViolates('I3', () => check({}, { commitIndex: 4 }));
  });

  test('I3 committed entries are not truncated', () => {
    assertViolates('I3', () => truncateLog(openCore(), 3));
    const core = openCore();
    truncateLog(core, 4);
    assert.equal(core.state.log.lastIndex, 3);
  });
});

test('I4 the applied index never decreases', () => {
  assertViolates('I4', () => check({}, { appliedIndex: 3 }));
  const core = makeCore(healthy);
  const { applied } = core.state;
  core.step({ type: 'applied', logId: logId(1, 1) }, at(0));
  assert.deepEqual(core.state.applied, applied, 'a replaced state machine applies entries again');
});

describe('I5 purged <= applied, snapshot <= applied, applied <= commit', () => {
  test('I5 throws if applied exceeds commit', () => {
    assertViolates('I5', () => makeCore(healthy).step({ type: 'applied', logId: logId(2, 4) }, at(0)));
  });

  test('I5 throws if the snapshot exceeds applied', () => {
    assertViolates('I5', () => check({ snapshot: logId(2, 3) }));
  });

  test('I5 throws if purged exceeds applied', () => {
    const { state } = openCore();
    state.log.purgeTo(logId(2, 3));
    assertViolates('I5', () => checkState(state, { ...NOTHING_BEFORE }));
  });

  test('I5 counts a snapshot that is being installed as applied', () => {
    const meta = snapshotMeta(logId(2, 3), [1, 2, 3]);
    check({ installing: { meta, seq: 1 }, snapshot: logId(2, 3) });
    const beyond = snapshotMeta(logId(2, 4), [1, 2, 3]);
    assertViolates('I5', () => check({ installing: { meta: beyond, seq: 1 } }));
  });
});

describe('I6 commit <= last, durable <= last', () => {
  test('I6 throws if commit exceeds the last index', () => {
    assertViolates('I6', () => check({ commitIndex: 5 }));
  });

  test('I6 throws if durable exceeds the last index', () => {
    assertViolates('I6', () => check({ durableIndex: 5 }));
  });
});

test('I7 throws for an entry of a later term than the hard state, as after a lost hard state', () => {
  assertViolates('I7', () =>
    makeCore({ ...healthy, hardState: { term: 1, votedFor: null, promiseMs: 0, lostUpTo: null } }),
  );
});

/** Node 1 as leader of term 3; its blank entry is 3:5. */
function openLeader(): Core {
  const core = openCore();
  becomeLeader(core, new Map());
  checkState(core.state, { ...NOTHING_BEFORE });
  return core;
}

describe('I8 a leader leads the current term, and its leaderId is its own', () => {
  test('I8 throws if the current term has advanced', () => {
    const { state } = openLeader();
    state.hardState = { term: 4, votedFor: null, promiseMs: 0, lostUpTo: null };
    assertViolates('I8', () => checkState(state, { ...NOTHING_BEFORE }));
  });

  test('I8 throws if leaderId is another node', () => {
    const { state } = openLeader();
    state.leaderId = 2;
    assertViolates('I8', () => checkState(state, { ...NOTHING_BEFORE }));
  });
});

describe('I9 a leader only appends', () => {
  test('I9 throws if a leader truncates its log', () => {
    assertViolates('I9', () => truncateLog(openLeader(), 5));
  });

  test("I9 throws unless the leader's last entry is of its term", () => {
    const { state } = openLeader();
    state.log.truncateFrom(5);
    assertViolates('I9', () => checkState({ ...state, durableIndex: 4 }, { ...NOTHING_BEFORE }));
  });
});

test('I10 throws for a value outside of its union type', () => {
  // An input that the types forbid, as a faulty caller might pass it.
  const input = { type: 'dance' } as never;
  assertViolates('I10', () => assertNever(input));
  assertViolates('I10', () => makeCore(healthy).step(input, at(0)));
});

test('rejects every later input after an invariant violation', () => {
  const core = makeCore(healthy);
  core.step({ type: 'message', from: 2, message: heartbeatRequest(3), replyId: 0 }, at(0));
  const term = { ...core.state.hardState };
  const second = heartbeatRequest(3);
  assertViolates('I1', () => core.step({ type: 'message', from: 3, message: second, replyId: 0 }, at(0)));
  const newer = appendRequest(4, { prevLogId: logId(2, 4), entries: entriesOf([4], 5) });
  assertViolates('I1', () => core.step({ type: 'message', from: 2, message: newer, replyId: 0 }, at(0)));
  assertViolates('I1', () => core.step({ type: 'tick' }, at(100_000)));
  assert.deepEqual(core.state.hardState, term);
});
