import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { test } from 'node:test';
import { BusyError, FatalError, IndeterminateError, NotLeaderError, TimeoutError } from '../../src/base/errors.ts';
import { type LogId, logId } from '../../src/core/ids.ts';
import { basicNode, watch } from '../support/fake-node.ts';
import { decodeText, encodeText } from '../support/fake-state-machine.ts';
import { FakeTime, settle } from '../support/fake-time.ts';
import { makeCalls, WaitingRequests } from '../support/waiting-calls.ts';

const OPTIONS = { timeoutMs: 1000 };

function makeKit(maxUncommittedBytes: number = 100_000) {
  const time = new FakeTime();
  const calls = makeCalls(time, { maxUncommittedBytes, maxRequestBytes: 1000 });
  const waiting = new WaitingRequests(calls);
  return { time, calls, waiting, proposals: waiting.proposals };
}

/** The whole batch is appended from `firstIndex` on in term 3. */
function appended(waiting: WaitingRequests, firstIndex: number): string[] {
  const texts = waiting.submit().map(decodeText);
  waiting.proposals.onProposed({
    type: 'proposed',
    accepted: texts.length,
    firstLogId: logId(3, firstIndex),
    rejection: null,
  });
  return texts;
}

test('a batch keeps the order of the calls, and each caller gets the answer to its own request', async () => {
  const { calls, waiting, proposals } = makeKit();
  const answers = ['a', 'b', 'c'].map((text) => waiting.add(encodeText(text), OPTIONS));
  assert.deepEqual(appended(waiting, 7), ['a', 'b', 'c']);
  assert.deepEqual(waiting.submit(), []);
  for (const index of [7, 8, 9]) {
    proposals.settle(logId(3, index), `done ${index}`);
  }
  assert.deepEqual(await Promise.all(answers), [
    { logId: logId(3, 7), response: 'done 7' },
    { logId: logId(3, 8), response: 'done 8' },
    { logId: logId(3, 9), response: 'done 9' },
  ]);
  assert.equal(calls.requestCount, 0);
});

test('what the core refuses of a batch was not applied, the rest goes on', async () => {
  const { waiting, proposals } = makeKit();
  const [first, second] = ['a', 'b'].map((text) => waiting.add(encodeText(text), OPTIONS));
  waiting.submit();
  const rejection = { code: 'not-leader', leaderId: 2, leaderNode: basicNode(2) } as const;
  proposals.onProposed({ type: 'proposed', accepted: 1, firstLogId: logId(3, 7), rejection });
  await assert.rejects(second ?? Promise.resolve(), (error) => {
    assert.ok(error instanceof NotLeaderError);
    assert.deepEqual([error.leaderId, error.retry], [2, 'safe']);
    return true;
  });
  proposals.settle(logId(3, 7), 'done');
  assert.deepEqual(await first, { logId: logId(3, 7), response: 'done' });
});

test('a deadline in the queue is safe to retry: the request is never handed to the core', async () => {
  const { time, waiting } = makeKit();
  const call = watch(waiting.add(encodeText('a'), { timeoutMs: 100 }));
  await time.advance(100);
  assert.ok(call.result?.status === 'rejected' && call.result.reason instanceof TimeoutError);
  assert.deepEqual(waiting.submit(), []);
});

test('a deadline after the append leaves the outcome unknown, at a known LogId', async () => {
  const { time, calls, waiting, proposals } = makeKit();
  const call = watch(waiting.add(encodeText('a'), { timeoutMs: 100 }));
  appended(waiting, 7);
  await time.advance(100);
  assert.ok(call.result?.status === 'rejected' && call.result.reason instanceof IndeterminateError);
  assert.deepEqual(call.result.reason.logId, logId(3, 7));
  proposals.settle(logId(3, 7), 'too late');
  assert.equal(calls.requestCount, 0);
});

test('an abort in the queue rejects with its reason, after the append with an unknown outcome', async () => {
  const { waiting } = makeKit();
  const abort = new AbortController();
  const { signal } = abort;
  const sent = watch(waiting.add(encodeText('a'), { ...OPTIONS, signal }));
  appended(waiting, 7);
  const queued = watch(waiting.add(encodeText('b'), { ...OPTIONS, signal }));
  const reason = new Error('enough');
  abort.abort(reason);
  await settle();
  assert.deepEqual(queued.result, { status: 'rejected', reason });
  assert.ok(sent.result?.status === 'rejected' && sent.result.reason instanceof IndeterminateError);
  assert.deepEqual([sent.result.reason.logId, sent.result.reason.cause], [logId(3, 7), reason]);
  assert.deepEqual(waiting.submit(), []);
  assert.equal(getEventListeners(signal, 'abort').length, 0);
});

test('an aborted signal is refused before anything is queued', async () => {
  const { waiting } = makeKit();
  const reason = new Error('before');
  await assert.rejects(waiting.add(encodeText('a'), { ...OPTIONS, signal: AbortSignal.abort(reason) }), reason);
  assert.deepEqual(waiting.submit(), []);
});

test('no listener stays on the signal after the answer', async () => {
  const { waiting, proposals } = makeKit();
  const { signal } = new AbortController();
  const call = waiting.add(encodeText('a'), { ...OPTIONS, signal });
  appended(waiting, 7);
  proposals.settle(logId(3, 7), 'done');
  await call;
  assert.equal(getEventListeners(signal, 'abort').length, 0);
});

test('the queue is bounded in bytes; a full one refuses, and takes again after an answer', async () => {
  const { waiting, proposals } = makeKit(1000);
  const first = watch(waiting.add(new Uint8Array(600), OPTIONS));
  await assert.rejects(waiting.add(new Uint8Array(600), OPTIONS), (error) => {
    assert.ok(error instanceof BusyError);
    assert.deepEqual([error.limit, error.retry], ['maxUncommittedBytes', 'safe']);
    return true;
  });
  assert.equal(first.result, null);
  appended(waiting, 7);
  proposals.settle(logId(3, 7), 'done');
  const next = watch(waiting.add(new Uint8Array(600), OPTIONS));
  await settle();
  assert.equal(next.result, null);
});

test('what an overload has kept from the log for too long is refused, and what came later is not', async () => {
  const { time, waiting } = makeKit(1000);
  const early = waiting.add(encodeText('early'), OPTIONS);
  for (let count = 0; count < 7; count += 1) {
    time.spend(100);
    await assert.rejects(waiting.add(new Uint8Array(1000), OPTIONS), BusyError);
  }
  watch(waiting.add(encodeText('late'), OPTIONS));
  assert.deepEqual(waiting.submit(time.nowMs()).map(decodeText), ['late']);
  await assert.rejects(early, { code: 'BUSY', retry: 'safe' });
});

test('a single request larger than the queue still passes, alone', () => {
  const { waiting } = makeKit(1000);
  const call = watch(waiting.add(new Uint8Array(5000), OPTIONS));
  assert.equal(waiting.submit().length, 1);
  assert.equal(call.result, null);
});

test("another term's entry at the index means that the proposal is gone, not that it was applied", async () => {
  const { waiting, proposals } = makeKit();
  const call = waiting.add(encodeText('a'), OPTIONS);
  appended(waiting, 7);
  proposals.settle(logId(4, 7), 'of another leader');
  await assert.rejects(call, { code: 'NOT_LEADER', retry: 'safe' });
});

test('without a leader for long what was appended is unknown, and what is queued is left', async () => {
  const { waiting, proposals } = makeKit();
  const sent = waiting.add(encodeText('a'), OPTIONS);
  appended(waiting, 7);
  const queued = watch(waiting.add(encodeText('b'), OPTIONS));
  proposals.abandonAppended();
  await assert.rejects(sent, (error) => {
    assert.ok(error instanceof IndeterminateError);
    assert.deepEqual([error.leaderId, error.leaderNode?.addr, error.retry], [2, 'n2:1', 'unsafe']);
    return true;
  });
  assert.equal(queued.result, null);
  assert.deepEqual(waiting.submit().map(decodeText), ['b']);
});

test('at the end the queued ones fail with the error itself, the appended ones with an unknown outcome', async () => {
  const { time, calls, waiting } = makeKit();
  const sent = watch(waiting.add(encodeText('a'), OPTIONS));
  appended(waiting, 7);
  const queued = watch(waiting.add(encodeText('b'), OPTIONS));
  const fatal = new FatalError(1, 'disk');
  calls.stop(fatal);
  await settle();
  assert.deepEqual(queued.result, { status: 'rejected', reason: fatal });
  assert.ok(sent.result?.status === 'rejected' && sent.result.reason instanceof IndeterminateError);
  assert.equal(sent.result.reason.cause, fatal);
  assert.equal(time.timerCount, 0);
});

test('a proposal that nobody waits for any more is not counted as pending', async () => {
  const { time, calls, waiting } = makeKit();
  watch(waiting.add(encodeText('a'), { timeoutMs: 100 }));
  watch(waiting.add(encodeText('b'), { timeoutMs: 1000 }));
  appended(waiting, 7);
  assert.equal(calls.requestCount, 2);
  await time.advance(100);
  assert.equal(calls.requestCount, 1);
});

/** One that was asked for here, and that the leader has at `at`. */
function placed({ waiting }: ReturnType<typeof makeKit>, text: string, at: LogId) {
  const answer = waiting.proposals.forward(encodeText(text), OPTIONS, (logId, response) => ({ logId, response }));
  const [proposal] = waiting.forwarded.splice(0);
  assert.ok(proposal !== undefined);
  return { call: watch(answer), learn: () => waiting.proposals.onAppended(proposal, at) };
}

test('a request that another node leads through its log has the response of this node', async () => {
  const kit = makeKit();
  const { proposals } = kit.waiting;
  const first = placed(kit, 'a', logId(3, 7));
  const onAnswered = proposals.expectLogIds();
  first.learn();
  assert.ok(proposals.isAwaited(7));
  proposals.settle(logId(3, 7), 'done a');
  // The entry may be here before the word of the leader.
  const second = placed(kit, 'b', logId(3, 8));
  assert.ok(proposals.isAwaited(8));
  proposals.settle(logId(3, 8), 'done b');
  second.learn();
  await settle();
  assert.deepEqual(
    [first.call.result, second.call.result],
    [
      { status: 'fulfilled', value: { logId: logId(3, 7), response: 'done a' } },
      { status: 'fulfilled', value: { logId: logId(3, 8), response: 'done b' } },
    ],
  );
  onAnswered();
  assert.ok(!proposals.isAwaited(9), 'nothing is kept when nobody asks');
});

test('what a leader lost that was replaced was not applied, and may be proposed again', async () => {
  const kit = makeKit();
  const { proposals } = kit.waiting;
  const [behind, at, late] = [9, 7, 10].map((index) => placed(kit, 'a', logId(3, index)));
  behind?.learn();
  at?.learn();
  proposals.settle(logId(4, 7), 'of the next leader');
  late?.learn();
  await settle();
  for (const lost of [behind, at, late]) {
    assert.equal((lost?.call.result as PromiseRejectedResult | null)?.reason.code, 'NOT_LEADER');
  }
});

test('what a snapshot covers has no response: its outcome is unknown', async () => {
  const kit = makeKit();
  const { proposals } = kit.waiting;
  const [before, after, late] = [7, 9, 8].map((index) => placed(kit, 'a', logId(3, index)));
  before?.learn();
  after?.learn();
  proposals.onApplied(logId(3, 8));
  late?.learn();
  await settle();
  for (const lost of [before, late]) {
    assert.equal((lost?.call.result as PromiseRejectedResult | null)?.reason.code, 'INDETERMINATE');
  }
  assert.equal(after?.call.result, null);
});

test('another node learns where its request stands as soon as it stands there', async () => {
  const { waiting, proposals, calls } = makeKit();
  const place = proposals.appendForPeer([encodeText('a')], OPTIONS, () => undefined);
  appended(waiting, 7);
  assert.deepEqual(await place, [logId(3, 7)]);
  assert.ok(!proposals.isAwaited(7), 'nobody here wants the response');
  assert.equal(calls.requestCount, 1, 'others wait for it');
  proposals.settle(logId(3, 7), undefined);
  assert.equal(calls.requestCount, 0);
});
