import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { test } from 'node:test';
import type { TimeLimit } from '../../../src/base/deadline.ts';
import { BusyError, IndeterminateError, TimeoutError } from '../../../src/base/errors.ts';
import type { CallKind } from '../../../src/engine/calls/calls.ts';
import { watch } from '../../support/fake-node.ts';
import { FakeTime, settle } from '../../support/fake-time.ts';
import { makeCalls } from '../../support/waiting-calls.ts';

const LOOK: CallKind = { what: 'looking' };
const CHANGE: CallKind = { what: 'the change', mayHaveEffect: true };
const ANSWER = { type: 'timeout-now', term: 1 } as const;

function makeKit() {
  const time = new FakeTime();
  const calls = makeCalls(time, { maxPendingReads: 2, maxUncommittedBytes: 1000, maxRequestBytes: 1000 });
  const ids: number[] = [];
  const wait = (awaited: CallKind, options: TimeLimit): Promise<string> =>
    calls.wait(awaited, options, ({ id }) => ids.push(id));
  return { time, calls, ids, wait };
}

test('settles a call once and ignores later results', async () => {
  const { time, calls, ids, wait } = makeKit();
  const abort = new AbortController();
  const answer = wait(LOOK, { timeoutMs: 100, signal: abort.signal });
  const [id = 0] = ids;
  assert.equal(calls.isWaiting(id), true);
  assert.deepEqual([calls.resolve(id, 'yes'), calls.resolve(id, 'again')], [true, false]);
  calls.reject(id, new Error('no'));
  abort.abort('too late');
  calls.stop(new Error('stopped'));
  await time.advance(1000);
  assert.equal(await answer, 'yes');
  assert.equal(calls.isWaiting(id), false);
});

test('rejects each call at its own deadline', async () => {
  const { time, wait } = makeKit();
  const late = wait({ ...LOOK, outcome: 'all is as it was' }, { timeoutMs: 300 });
  const early = wait(LOOK, { timeoutMs: 100 });
  const [lateState, earlyState] = [watch(late), watch(early)];
  assert.equal(time.timerCount, 1);
  await time.advance(99);
  assert.deepEqual([earlyState.result, lateState.result], [null, null]);
  await time.advance(1);
  assert.equal(lateState.result, null);
  await assert.rejects(early, (error) => error instanceof TimeoutError && error.timeoutMs === 100);
  assert.equal(time.timerCount, 1);
  await time.advance(200);
  await assert.rejects(late, /looking did not finish within 300 ms; all is as it was/);
  assert.equal(time.timerCount, 0);
});

test('reports an unknown outcome when a call that may have taken effect ends without a result', async () => {
  const { time, calls, ids, wait } = makeKit();
  const abort = new AbortController();
  const aborted = wait(CHANGE, { timeoutMs: 100, signal: abort.signal });
  const late = wait(CHANGE, { timeoutMs: 100 });
  const handedOver = wait(LOOK, { timeoutMs: 100 });
  assert.equal(calls.markSubmitted(ids[2] ?? 0, 0), true);
  const reason = new Error('enough');
  abort.abort(reason);
  await assert.rejects(aborted, (error) => error instanceof IndeterminateError && error.cause === reason);
  const outcomes = Promise.allSettled([late, handedOver]);
  await time.advance(100);
  for (const outcome of await outcomes) {
    assert.ok(outcome.status === 'rejected' && outcome.reason instanceof IndeterminateError);
    assert.equal(outcome.reason.leaderId, 2);
  }
  assert.equal(calls.markSubmitted(ids[2] ?? 0, 100), false);
});

test('rejects with the reason and starts nothing when the signal is already aborted', async () => {
  const { ids, wait } = makeKit();
  const reason = new Error('before');
  await assert.rejects(wait(CHANGE, { timeoutMs: 100, signal: AbortSignal.abort(reason) }), reason);
  assert.deepEqual(ids, []);
});

test('removes the abort listener however a call ends', async () => {
  const { time, calls, ids, wait } = makeKit();
  const { signal } = new AbortController();
  const all = [1, 2, 3, 4].map(() => watch(wait(LOOK, { timeoutMs: 100, signal })));
  assert.equal(getEventListeners(signal, 'abort').length, 1);
  const [first = 0, second = 0] = ids;
  calls.resolve(first, 'done');
  calls.reject(second, new Error('refused'));
  assert.equal(getEventListeners(signal, 'abort').length, 1);
  await time.advance(100);
  assert.equal(getEventListeners(signal, 'abort').length, 0);
  assert.ok(all.every(({ result }) => result !== null));
});

test('rejects pending and new calls immediately after stop', async () => {
  const { time, calls, ids, wait } = makeKit();
  const [look, change] = [wait(LOOK, { timeoutMs: 100 }), wait(CHANGE, { timeoutMs: 100 })];
  const end = new Error('stopped');
  calls.stop(end);
  await assert.rejects(look, end);
  await assert.rejects(change, (error) => error instanceof IndeterminateError && error.cause === end);
  const late = watch(wait(CHANGE, { timeoutMs: 100 }));
  await settle();
  assert.deepEqual(late.result, { status: 'rejected', reason: end });
  assert.deepEqual([ids.length, time.timerCount], [2, 0]);
});

test('limits pending reads, and admits another when one ends', async () => {
  const { calls, ids, wait } = makeKit();
  const read: CallKind = { ...LOOK, countedAs: 'read' };
  for (const awaited of [read, read, LOOK]) {
    watch(wait(awaited, { timeoutMs: 100 }));
  }
  await assert.rejects(wait(read, { timeoutMs: 100 }), BusyError);
  calls.resolve(ids[0] ?? 0, 'done');
  watch(wait(read, { timeoutMs: 100 }));
});

test('delivers each response to its peer request once', () => {
  const { calls } = makeKit();
  const answers: string[] = [];
  const [first, second] = ['first', 'second'].map((name) => calls.registerPeerRequest(() => answers.push(name)));
  assert.deepEqual(
    [second, first, first].map((id = 0) => calls.respond(id, ANSWER)),
    [true, true, false],
  );
  assert.deepEqual(answers, ['second', 'first']);
});

test('forgets the oldest peer requests that never get a response', () => {
  const { calls } = makeKit();
  const ids = Array.from({ length: 16_384 + 10 }, () => calls.registerPeerRequest(() => undefined));
  const known = ids.map((id) => calls.respond(id, ANSWER));
  assert.equal(known.indexOf(true), 10);
  assert.equal(known.filter(Boolean).length, 16_384);
});

test('expires thousands of calls in batches, never early and only slightly late', async () => {
  const { time, wait } = makeKit();
  const startMs = time.nowMs();
  const ends = Array.from({ length: 5000 }, (_, at) =>
    wait(LOOK, { timeoutMs: 1 + at / 10 }).then(Number, () => time.nowMs() - startMs),
  );
  await time.advance(600);
  const endsMs = await Promise.all(ends);
  assert.ok(endsMs.every((ms, at) => ms > 0.9 + at / 10 && ms < 12 + at / 10));
  assert.ok(new Set(endsMs.slice(0, 2500)).size < 60);
});
