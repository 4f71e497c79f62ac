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

/** Appends the whole batch in term 3, starting at `firstIndex`. */
function appended(waiting: WaitingRequests, firstIndex: number): string[] {
  const texts = waiting.submit().map(decodeText);
  for (const position of texts.keys()) {
    waiting.proposals.onProposed({ type: 'proposed', firstLogId: logId(3, firstIndex + position), rejection: null });
  }
  return texts;
}

test('keeps the order of a batch, and gives each caller its own response', async () => {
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

test('rejects only the part of a batch that the core did not accept', async () => {
  const { waiting, proposals } = makeKit();
  const [first, second] = ['a', 'b'].map((text) => waiting.add(encodeText(text), OPTIONS));
  waiting.submit();
  const rejection = { code: 'not-leader', leaderId: 2, leaderNode: basicNode(2) } as const;
  proposals.onProposed({ type: 'proposed', firstLogId: logId(3, 7), rejection: null });
  proposals.onProposed({ type: 'proposed', firstLogId: logId(0, 0), rejection });
  await assert.rejects(second ?? Promise.resolve(), (error) => {
    assert.ok(error instanceof NotLeaderError);
    assert.deepEqual([error.leaderId, error.retry], [2, 'safe']);
    return true;
  });
  proposals.settle(logId(3, 7), 'done');
  assert.deepEqual(await first, { logId: logId(3, 7), response: 'done' });
});

test('times out safely, without reaching the core, while a proposal is queued', async () => {
  const { time, waiting } = makeKit();
  const call = watch(waiting.add(encodeText('a'), { timeoutMs: 100 }));
  await time.advance(100);
  assert.ok(call.result?.status === 'rejected' && call.result.reason instanceof TimeoutError);
  assert.deepEqual(waiting.submit(), []);
});

test('reports an unknown outcome with the log ID when a proposal times out after the append', async () => {
  const { time, calls, waiting, proposals } = makeKit();
  const call = watch(waiting.add(encodeText('a'), { timeoutMs: 100 }));
  appended(waiting, 7);
  await time.advance(100);
  assert.ok(call.result?.status === 'rejected' && call.result.reason instanceof IndeterminateError);
  assert.deepEqual(call.result.reason.logId, logId(3, 7));
  proposals.settle(logId(3, 7), 'too late');
  assert.equal(calls.requestCount, 0);
});

test('rejects with the abort reason while queued, and with an unknown outcome after the append', async () => {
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

test('queues nothing when the signal is already aborted', async () => {
  const { waiting } = makeKit();
  const reason = new Error('before');
  await assert.rejects(waiting.add(encodeText('a'), { ...OPTIONS, signal: AbortSignal.abort(reason) }), reason);
  assert.deepEqual(waiting.submit(), []);
});

test('removes the abort listener after the response', async () => {
  const { waiting, proposals } = makeKit();
  const { signal } = new AbortController();
  const call = waiting.add(encodeText('a'), { ...OPTIONS, signal });
  appended(waiting, 7);
  proposals.settle(logId(3, 7), 'done');
  await call;
  assert.equal(getEventListeners(signal, 'abort').length, 0);
});

test('rejects proposals at the byte limit, and admits them again after a response', async () => {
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

test('drops overdue proposals under overload, but not later ones', async () => {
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

test('admits a single proposal that exceeds the byte limit', () => {
  const { waiting } = makeKit(1000);
  const call = watch(waiting.add(new Uint8Array(5000), OPTIONS));
  assert.equal(waiting.submit().length, 1);
  assert.equal(call.result, null);
});

test('rejects a proposal when an entry of another term is applied at its index', async () => {
  const { waiting, proposals } = makeKit();
  const call = waiting.add(encodeText('a'), OPTIONS);
  appended(waiting, 7);
  proposals.settle(logId(4, 7), 'of another leader');
  await assert.rejects(call, { code: 'NOT_LEADER', retry: 'safe' });
});

test('abandons appended proposals but keeps queued ones when there is no leader for too long', async () => {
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

test('rejects queued proposals with the stop error, and appended ones with an unknown outcome', async () => {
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

test('does not count a proposal as pending after its caller stops waiting', async () => {
  const { time, calls, waiting } = makeKit();
  watch(waiting.add(encodeText('a'), { timeoutMs: 100 }));
  watch(waiting.add(encodeText('b'), { timeoutMs: 1000 }));
  appended(waiting, 7);
  assert.equal(calls.requestCount, 2);
  await time.advance(100);
  assert.equal(calls.requestCount, 1);
});

/** Creates a local proposal that the leader has appended at `at`. */
function placed({ waiting }: ReturnType<typeof makeKit>, text: string, at: LogId) {
  const answer = waiting.proposals.forward(encodeText(text), OPTIONS, (logId, response) => ({ logId, response }));
  const [proposal] = waiting.forwarded.splice(0);
  assert.ok(proposal !== undefined);
  return { call: watch(answer), learn: () => waiting.proposals.onAppended(proposal, at) };
}

test('resolves a forwarded proposal with the response of the local state machine', async () => {
  const kit = makeKit();
  const { proposals } = kit.waiting;
  const first = placed(kit, 'a', logId(3, 7));
  const onAnswered = proposals.expectLogIds();
  first.learn();
  assert.ok(proposals.isAwaited(7));
  proposals.settle(logId(3, 7), 'done a');
  // The entry may be applied before the leader's response arrives.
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
  assert.ok(!proposals.isAwaited(9), 'no results are retained without a forwarded batch');
});

test('rejects with NOT_LEADER when a new leader overwrites the proposal', async () => {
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

test('reports an unknown outcome when a snapshot covers the proposal', async () => {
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

test("returns the log ID of a peer's proposal as soon as it is appended", async () => {
  const { waiting, proposals, calls } = makeKit();
  const place = proposals.appendForPeer([encodeText('a')], OPTIONS, () => undefined);
  appended(waiting, 7);
  assert.deepEqual(await place, [logId(3, 7)]);
  assert.ok(!proposals.isAwaited(7), 'no local caller needs the response');
  assert.equal(calls.requestCount, 1, 'it still counts as pending');
  proposals.settle(logId(3, 7), undefined);
  assert.equal(calls.requestCount, 0);
});
