/** State machine cases for applying entries. */

import assert from 'node:assert/strict';
import { isDeepStrictEqual } from 'node:util';
import { FailedRequest } from 'zlayer-consensus';
import type { Entry } from 'zlayer-consensus/ports';
import { NO_LOG_ID, NO_MEMBERSHIP } from 'zlayer-consensus/ports';
import type { Checks } from '../conformance-suite.ts';
import { expectRejection } from '../expect.ts';
import { appliedOf, checksumOf, expectApplied, inChunks, type StateMachineContext, takeSnapshot } from './context.ts';

/** The cases treat requests and responses as opaque. */
type Context = StateMachineContext<unknown, unknown>;

export const applyChecks: Checks<Context> = {
  'starts with nothing applied': async ({ subject }) => {
    expectApplied(subject.machine.applied(), { lastApplied: NO_LOG_ID, lastTimeMs: 0, membership: NO_MEMBERSHIP });
  },

  'reports in isDurable whether its state survives a restart': async ({ subject, isPersistent }) => {
    assert.equal(subject.machine.replicated.isDurable, isPersistent, 'isDurable');
  },

  'retains the membership when blank entries follow it': async (context) => {
    const entries = [
      context.blank(1, 1),
      context.blank(1, 2),
      context.blank(1, 3),
      context.membership(1, 4, [1, 2]),
      context.blank(1, 5),
      context.blank(1, 6),
    ];
    await context.subject.apply(entries.slice(0, 4));
    expectApplied(context.subject.machine.applied(), appliedOf(entries.slice(0, 4)));
    await context.subject.apply(entries.slice(4));
    expectApplied(context.subject.machine.applied(), appliedOf(entries));
  },

  'accepts a blank entry that skips indexes, as after a recovery': async (context) => {
    const index = 2 ** 51;
    const entries = [context.membership(1, 1, [1]), { ...context.blank(2, 2), logId: { term: 2, index } }];
    await context.subject.apply(entries);
    expectApplied(context.subject.machine.applied(), appliedOf(entries));
    const next = { ...context.request(2, 3), logId: { term: 2, index: index + 1 } };
    await context.subject.apply([next]);
    expectApplied(context.subject.machine.applied(), appliedOf([...entries, next]));
  },

  'returns one undefined result for each blank or membership entry': async (context) => {
    const blank = context.blank(1, 1);
    const membership = context.membership(2, 2, [1, 2]);
    assert.deepEqual(await context.subject.apply([blank]), [undefined]);
    assert.deepEqual({ ...context.subject.machine.applied().lastApplied }, { ...blank.logId });
    assert.deepEqual(await context.subject.apply([membership]), [undefined]);
    expectApplied(context.subject.machine.applied(), appliedOf([blank, membership]));
  },

  'leaves the state unchanged for blank and membership entries': async (context) => {
    const before = await context.subject.readState();
    await context.subject.apply([context.membership(1, 1, [1]), context.blank(1, 2), context.membership(1, 3, [1, 2])]);
    assert.deepEqual(await context.subject.readState(), before);
  },

  'returns one result per entry, regardless of batching': async (context) => {
    const history = context.history();
    const inOne = await context.subject.apply(history);
    assert.equal(inOne.length, history.length);
    for (const [position, { kind }] of history.entries()) {
      assert.ok(kind === 'normal' || inOne[position] === undefined, `a result for a ${kind} entry`);
    }
    for (const size of [1, 7]) {
      const other = await context.another();
      assert.deepEqual(await applyInBatches(other, history, size), inOne);
      assert.deepEqual(await other.readState(), await context.subject.readState());
      expectApplied(other.machine.applied(), appliedOf(history));
    }
  },

  'changes the state for each request': async (context) => {
    const states: unknown[] = [];
    for (const request of context.requests(1, 1, 4)) {
      await context.subject.apply([request]);
      states.push(await context.subject.readState());
    }
    assert.notDeepEqual(states[0], states[1]);
    assert.notDeepEqual(states[1], states[2]);
  },

  'fails on an undecodable request without applying a substitute': async (context) => {
    await failsAt(context, context.undecodableRequest(1, 5));
  },

  'rejects every call after close, and can be closed twice': async (context) => {
    const { machine } = context.subject;
    await context.subject.apply(context.history());
    await Promise.all([machine.close(), machine.close()]);
    await machine.close();
    await expectRejection(() => context.subject.apply([context.request(3, 61)]), 'STORAGE');
    await expectRejection(() => machine.snapshot(), 'STORAGE');
  },
};

/** Cases that need `makeFailingRequest`. */
export const failingApplyChecks: Checks<Context> = {
  'fails only the request that throws, regardless of batching': async (context) => {
    const history = withFailures(context);
    const inOne = await context.subject.apply(history);
    for (const [position, result] of inOne.entries()) {
      const isFailed = position === 4 || position === 9;
      assert.equal(result instanceof FailedRequest, isFailed, `the result of entry ${position + 1}`);
    }
    const other = await context.another();
    for (const entry of history) {
      await other.apply([entry]);
    }
    assert.deepEqual(await other.readState(), await context.subject.readState());
    expectApplied(other.machine.applied(), appliedOf(history));
  },

  'leaves the state unchanged when it reports a failed request as undone': async (context) => {
    const { subject } = context;
    await subject.apply(withFailures(context).slice(0, 4));
    const before = await subject.readState();
    const [failed] = await subject.apply([context.failingRequest(1, 5)]);
    assert.ok(failed instanceof FailedRequest, 'the result must be a FailedRequest');
    if (failed.isUndone) {
      assert.deepEqual(await subject.readState(), before);
    }
  },

  'includes failed requests in the checksum, also after a restore': async (context) => {
    const { subject } = context;
    // The case is skipped for a durable state machine without `records`, which has nowhere to store which requests have
    // failed.
    if (!subject.machine.replicated.supportsSessions) {
      return;
    }
    await subject.apply([context.membership(1, 1, [1]), context.failingRequest(1, 2)]);
    const other = await context.anotherWith([context.membership(1, 1, [1]), context.blank(1, 2)]);
    const one = await checksumOf(subject.machine);
    assert.ok(
      one === null || one !== (await checksumOf(other.machine)),
      'a failed request did not change the checksum',
    );

    const { meta, codecId, bytes } = await takeSnapshot(subject.machine);
    await other.machine.restore(meta, codecId, inChunks(bytes, 4096));
    for (const each of [subject, other]) {
      await each.apply([context.failingRequest(1, 3)]);
    }
    assert.equal(await checksumOf(other.machine), await checksumOf(subject.machine));
  },
};

/** Cases for durable state machines. */
export const reopenedApplyChecks: Checks<Context> = {
  'returns a matching state, last applied entry and membership when reopened': async (context) => {
    const history = context.history();
    for (const [fromIndex, toIndex] of [
      [0, 20],
      [20, 45],
      [45, 60],
    ] as const) {
      await context.subject.apply(history.slice(fromIndex, toIndex));
      const state = await context.subject.readState();
      expectApplied(await context.subject.reopen(), appliedOf(history.slice(0, toIndex)));
      assert.deepEqual(await context.subject.readState(), state);
    }
  },

  'rejects an open for a different log, and retains its state, if it is durable': async (context) => {
    const history = context.history();
    await context.subject.apply(history);
    await context.subject.makeNext();
    if (context.subject.machine.replicated.isDurable) {
      await expectRejection(() => context.subject.openBesideOtherLog(), 'IDENTITY');
      await context.subject.makeNext();
    }
    expectApplied(await context.subject.open(), appliedOf(history));
  },
};

/** Entries 1 to 12, of which 5 and 10 fail. */
function withFailures(context: Context): Entry[] {
  return [
    context.membership(1, 1, [1]),
    ...context.requests(1, 2, 5),
    context.failingRequest(1, 5),
    ...context.requests(1, 6, 10),
    context.failingRequest(1, 10),
    ...context.requests(1, 11, 13),
  ];
}

/** Applies entries 1 to 4, `bad` and one more. The state must not include anything after entry 4. */
async function failsAt(context: Context, bad: Entry): Promise<void> {
  const before = [context.membership(1, 1, [1]), ...context.requests(1, 2, 5)];
  await context.subject.apply(before.slice(0, 2));
  await assert.rejects(() => context.subject.apply([...before.slice(2), bad, context.request(1, 6)]));
  // Earlier entries of the failed call may either stay applied or be rolled back.
  const state = await context.subject.readState();
  const twins = [await context.anotherWith(before.slice(0, 2)), await context.anotherWith(before)];
  const expected = await Promise.all(twins.map((twin) => twin.readState()));
  assert.ok(
    expected.some((each) => isDeepStrictEqual(state, each)),
    'the state is not that after entry 2 or 4',
  );
}

async function applyInBatches(
  subject: Context['subject'],
  entries: readonly Entry[],
  size: number,
): Promise<readonly unknown[]> {
  const results: unknown[] = [];
  for (let start = 0; start < entries.length; start += size) {
    results.push(...(await subject.apply(entries.slice(start, start + size))));
  }
  return results;
}
