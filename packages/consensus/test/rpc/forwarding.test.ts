import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { test } from 'node:test';
import { ResultCodec } from '../../src/apply/result-codec.ts';
import {
  BusyError,
  IndeterminateError,
  NotLeaderError,
  PayloadTooLargeError,
  SerializationError,
  StorageError,
  TimeoutError,
  UnreachableError,
} from '../../src/base/errors.ts';
import { toRemoteFailure } from '../../src/codec/remote-error.ts';
import { logId, type NodeId } from '../../src/core/ids.ts';
import type { Input } from '../../src/core/input.ts';
import { Reads } from '../../src/engine/reads.ts';
import type { PeerRequest, PeerResponse } from '../../src/ports/network.ts';
import { Forwarder } from '../../src/rpc/forwarding.ts';
import { FakeConnection } from '../support/fake-network.ts';
import { basicNode, watch } from '../support/fake-node.ts';
import { textCodec } from '../support/fake-ports.ts';
import { encodeText } from '../support/fake-state-machine.ts';
import { FakeTime, settle } from '../support/fake-time.ts';
import { makeCalls, WaitingRequests } from '../support/waiting-calls.ts';

const OPTIONS = { timeoutMs: 1000 };
const PAYLOAD = encodeText('a');
const PROPOSED: PeerResponse = { type: 'proposed', logId: logId(3, 7), response: encodeText('done a') };

function failed(error: Error): PeerResponse {
  return { type: 'failed', error: toRemoteFailure(error) };
}

/** Node 1, which follows node 2 unless `leaderId` says otherwise; there are lines to 2 and 3. */
function makeKit() {
  const time = new FakeTime();
  const events = { onMessage: () => undefined, onUnreachable: () => undefined };
  const lines = new Map<NodeId, FakeConnection>(
    [2, 3].map((nodeId) => [
      nodeId,
      new FakeConnection({ nodeId, addr: `n${nodeId}:1`, instanceId: `store-${nodeId}` }, events),
    ]),
  );
  const kit = { time, leaderId: 2 as NodeId | null, codec: { ...textCodec }, posted: [] as Input[] };
  const hint = () => ({
    nodeId: 1,
    leaderId: kit.leaderId,
    leaderNode: kit.leaderId === null ? null : basicNode(kit.leaderId),
  });
  const calls = makeCalls(time, {}, hint);
  const waiting = new WaitingRequests(calls);
  const { proposals } = waiting;
  const post = (input: Input): void => {
    kit.posted.push(input);
  };
  const reads = new Reads({ nodeId: 1, calls, post, readableIndex: () => 0 });
  const busy: BusyError[] = [];
  const forwarder = new Forwarder({
    clock: time,
    timers: time,
    responses: new ResultCodec(kit.codec, () => true),
    calls,
    proposals,
    reads,
    config: { maxRequestBytes: 100, electionTimeoutMaxMs: 2000 },
    hint,
    connection: (peer) => lines.get(peer) ?? null,
    isFollowing: (peer) => peer !== 9,
    onLeaderBusy: (error) => busy.push(error),
  });
  const line = (nodeId: NodeId): FakeConnection => {
    const found = lines.get(nodeId);
    assert.ok(found !== undefined);
    return found;
  };
  return Object.assign(kit, { forwarder, waiting, proposals, reads, line, busy });
}

/** Answers nothing until its signal aborts, then fails with the signal's reason, as the adapters do. */
function hang(_request: PeerRequest, { signal }: { readonly signal: AbortSignal }): Promise<never> {
  return new Promise((_resolve, reject) => signal.addEventListener('abort', () => reject(signal.reason)));
}

test('a proposal goes to the leader as bytes, and its response comes back decoded', async () => {
  const { time, forwarder, line } = makeKit();
  line(2).onRequest = async () => PROPOSED;
  const { signal } = new AbortController();
  const proposed = await forwarder.propose(PAYLOAD, { ...OPTIONS, signal });
  assert.deepEqual(proposed, { logId: logId(3, 7), response: 'done a' });
  assert.equal(getEventListeners(signal, 'abort').length, 0);
  assert.deepEqual(line(2).requests, [{ type: 'propose', payload: PAYLOAD, timeoutMs: 1000 }]);
  assert.equal(time.timerCount, 0);
});

test('a read position comes from the leader', async () => {
  const { forwarder, line } = makeKit();
  line(2).onRequest = async () => ({ type: 'read-index', readLogId: logId(3, 6) });
  assert.deepEqual(await forwarder.readPosition(OPTIONS), logId(3, 6));
});

test('a request goes on from a former leader to the new one, with the time that is left', async () => {
  const kit = makeKit();
  kit.line(2).onRequest = async () => {
    kit.time.spend(400);
    kit.leaderId = 3;
    return failed(new NotLeaderError(2, 3, basicNode(3)));
  };
  kit.line(3).onRequest = async () => PROPOSED;
  assert.equal((await kit.forwarder.propose(PAYLOAD, OPTIONS)).response, 'done a');
  assert.deepEqual(
    kit.line(3).requests.map(({ timeoutMs }) => timeoutMs),
    [600],
  );
});

test('a leader that refuses, while no other is known, is not asked again', async () => {
  const { forwarder, line } = makeKit();
  line(2).onRequest = async () => failed(new NotLeaderError(2, null, null));
  await assert.rejects(forwarder.propose(PAYLOAD, OPTIONS), NotLeaderError);
  assert.equal(line(2).requests.length, 1);
});

test('nodes that send each other around end after a few hops', async () => {
  const kit = makeKit();
  for (const [from, to] of [
    [2, 3],
    [3, 2],
  ] as const) {
    kit.line(from).onRequest = async () => {
      kit.leaderId = to;
      return failed(new NotLeaderError(from, to, basicNode(to)));
    };
  }
  await assert.rejects(kit.forwarder.propose(PAYLOAD, OPTIONS), NotLeaderError);
  assert.equal(kit.line(2).requests.length + kit.line(3).requests.length, 4);
});

test('without a leader nothing is sent, and the error says so', async () => {
  const kit = makeKit();
  kit.leaderId = null;
  for (const call of [kit.forwarder.propose(PAYLOAD, OPTIONS), kit.forwarder.readPosition(OPTIONS)]) {
    await assert.rejects(call, (error) => {
      assert.ok(error instanceof NotLeaderError);
      assert.deepEqual([error.nodeId, error.leaderId, error.retry], [1, null, 'safe']);
      return true;
    });
  }
});

test("the leader's errors keep their code and details", async () => {
  const { forwarder, line } = makeKit();
  line(2).onRequest = async () => failed(new BusyError('maxUncommittedBytes', 'full'));
  await assert.rejects(forwarder.propose(PAYLOAD, OPTIONS), { code: 'BUSY', limit: 'maxUncommittedBytes' });
  line(2).onRequest = async () => failed(new IndeterminateError('lost', { logId: logId(3, 7) }));
  await assert.rejects(forwarder.propose(PAYLOAD, OPTIONS), { code: 'INDETERMINATE', logId: logId(3, 7) });
});

test('a leader that broke down leaves a proposal unknown, and a read safe', async () => {
  const { forwarder, line } = makeKit();
  line(2).onRequest = async () => failed(new StorageError('disk'));
  await assert.rejects(forwarder.propose(PAYLOAD, OPTIONS), { code: 'INDETERMINATE', retry: 'unsafe' });
  await assert.rejects(forwarder.readPosition(OPTIONS), { code: 'UNREACHABLE', retry: 'safe' });
});

test('an unreachable leader is safe: nothing was delivered', async () => {
  const { forwarder } = makeKit();
  await assert.rejects(forwarder.propose(PAYLOAD, OPTIONS), { code: 'UNREACHABLE', retry: 'safe' });
});

test('a deadline after the proposal was sent leaves it unknown; a read just timed out', async () => {
  const { time, forwarder, line } = makeKit();
  line(2).onRequest = hang;
  const proposal = watch(forwarder.propose(PAYLOAD, OPTIONS));
  const read = watch(forwarder.readPosition(OPTIONS));
  await time.advance(1000);
  assert.ok(proposal.result?.status === 'rejected' && proposal.result.reason instanceof IndeterminateError);
  assert.ok(read.result?.status === 'rejected' && read.result.reason instanceof TimeoutError);
});

test('an abort after the proposal was sent leaves it unknown, whatever the reason is; a read ends with the reason', async () => {
  const { forwarder, line } = makeKit();
  line(2).onRequest = hang;
  for (const reason of [new Error('enough'), new TimeoutError('mine', 5), new UnreachableError('x', 'mine')]) {
    const abort = new AbortController();
    const options = { ...OPTIONS, signal: abort.signal };
    const proposal = watch(forwarder.propose(PAYLOAD, options));
    const read = watch(forwarder.readPosition(options));
    abort.abort(reason);
    await settle();
    assert.ok(proposal.result?.status === 'rejected' && proposal.result.reason instanceof IndeterminateError);
    assert.equal(proposal.result.reason.cause, reason);
    assert.deepEqual(read.result, { status: 'rejected', reason });
    assert.equal(getEventListeners(abort.signal, 'abort').length, 0);
  }
});

test('a leader that stands still is not waited for when another one leads: a proposal is unknown, a read is safe', async () => {
  const kit = makeKit();
  const { forwarder, line } = kit;
  line(2).onRequest = hang;
  const proposal = watch(forwarder.propose(PAYLOAD, OPTIONS));
  const read = watch(forwarder.readPosition(OPTIONS));
  kit.leaderId = null;
  forwarder.look();
  forwarder.look();
  kit.leaderId = 3;
  forwarder.look();
  await settle();
  assert.deepEqual([proposal.result, read.result], [null, null], 'it may answer yet');
  line(3).onRequest = hang;
  const next = watch(forwarder.propose(PAYLOAD, OPTIONS));
  forwarder.look();
  await settle();
  assert.ok(proposal.result?.status === 'rejected' && read.result?.status === 'rejected');
  const { code, leaderId } = proposal.result.reason as IndeterminateError;
  assert.deepEqual([code, leaderId, (read.result.reason as Error).name], ['INDETERMINATE', 3, 'UnreachableError']);
  assert.equal(next.result, null, 'who leads is waited for');
});

test('a deadline while the leader could not be reached is a timeout: nothing was delivered', async () => {
  const { time, forwarder, line } = makeKit();
  line(2).onRequest = (_request, { signal }) =>
    new Promise((_resolve, reject) =>
      signal.addEventListener('abort', () => reject(new UnreachableError('n2:1', 'still connecting'))),
    );
  const proposal = watch(forwarder.propose(PAYLOAD, OPTIONS));
  await time.advance(1000);
  assert.ok(proposal.result?.status === 'rejected' && proposal.result.reason instanceof TimeoutError);
});

test('an aborted signal sends nothing, and rejects with its reason', async () => {
  const { time, forwarder, line } = makeKit();
  const reason = new Error('before');
  await assert.rejects(forwarder.propose(PAYLOAD, { ...OPTIONS, signal: AbortSignal.abort(reason) }), reason);
  assert.deepEqual([line(2).requests, time.timerCount], [[], 0]);
});

test('a response that can not be decoded does not look like a refused request', async () => {
  const kit = makeKit();
  kit.line(2).onRequest = async () => PROPOSED;
  kit.codec.decodeResponse = () => {
    throw new SerializationError('other version');
  };
  await assert.rejects(kit.forwarder.propose(PAYLOAD, OPTIONS), { code: 'INDETERMINATE', logId: logId(3, 7) });
});

test('the leader answers with the encoded response of its state machine', async () => {
  const { forwarder, waiting, proposals } = makeKit();
  const answer = forwarder.answer(
    3,
    { type: 'propose', payload: PAYLOAD, timeoutMs: 1000 },
    new AbortController().signal,
  );
  assert.deepEqual(waiting.submit(), [PAYLOAD]);
  proposals.onProposed({ type: 'proposed', accepted: 1, firstLogId: logId(3, 7), rejection: null });
  proposals.settle(logId(3, 7), 'done a');
  assert.deepEqual(await answer, PROPOSED);
});

test('the leader bounds the size of what it is asked', async () => {
  const kit = makeKit();
  const { signal } = new AbortController();
  watch(kit.forwarder.answer(3, { type: 'propose', payload: PAYLOAD, timeoutMs: 1000 }, signal));
  const large = await kit.forwarder.answer(
    3,
    { type: 'propose', payload: new Uint8Array(101), timeoutMs: 1000 },
    signal,
  );
  assert.ok(large.type === 'failed');
  assert.equal(large.error.code, new PayloadTooLargeError(101, 100).code);
  assert.equal(kit.waiting.submit().length, 1);
});

test('the leader answers a failure as a failure, never by throwing', async () => {
  const { time, forwarder, reads, posted } = makeKit();
  const { signal } = new AbortController();
  const late = watch(forwarder.answer(3, { type: 'read-index', timeoutMs: 100 }, signal));
  await time.advance(100);
  assert.ok(late.result?.status === 'fulfilled' && late.result.value.type === 'failed');
  assert.equal(late.result.value.error.code, 'TIMEOUT');
  const granted = forwarder.answer(3, { type: 'read-index', timeoutMs: 100 }, signal);
  const input = posted.at(-1);
  assert.ok(input?.type === 'read');
  reads.onGranted({ type: 'read-granted', id: input.id, readLogId: logId(3, 6), leaseUntilMs: null });
  assert.deepEqual(await granted, { type: 'read-index', readLogId: logId(3, 6) });
});

test('an unknown outcome names the leader, if that is another node by now', async () => {
  const kit = makeKit();
  kit.line(2).onRequest = async () => {
    kit.leaderId = 3;
    throw new IndeterminateError('the connection was lost');
  };
  await assert.rejects(kit.forwarder.propose(PAYLOAD, OPTIONS), { code: 'INDETERMINATE', leaderId: 3 });
});

test('requests of one turn travel together, and each learns what became of it', async () => {
  const { time, forwarder, waiting, proposals, line } = makeKit();
  line(2).onRequest = async () => ({
    type: 'placed',
    places: [
      logId(3, 7),
      toRemoteFailure(new SerializationError('not this one')),
      toRemoteFailure(new UnreachableError('n2:1', 'ask for each')),
    ],
  });
  const answers = ['a', 'b', 'c'].map((text) =>
    watch(proposals.forward(encodeText(text), OPTIONS, (_logId, response) => response)),
  );
  for (const proposal of waiting.forwarded) {
    forwarder.place(proposal);
  }
  await time.runTurns();
  proposals.settle(logId(3, 7), 'done a');
  await settle();
  assert.deepEqual(
    line(2).requests.map((request) => request.type === 'place' && request.payloads),
    [[encodeText('a'), encodeText('b'), encodeText('c')]],
  );
  assert.deepEqual(answers[0]?.result, { status: 'fulfilled', value: 'done a' });
  assert.equal((answers[1]?.result as PromiseRejectedResult | null)?.reason.code, 'SERIALIZATION');
  // It may be asked for again: the leader has not appended it.
  assert.equal((answers[2]?.result as PromiseRejectedResult | null)?.reason.code, 'UNREACHABLE');
});

test('a leader tells where requests stand, unless the other node would not learn their responses', async () => {
  const { forwarder, waiting } = makeKit();
  const { signal } = new AbortController();
  const request = { type: 'place', payloads: [PAYLOAD, new Uint8Array(101), PAYLOAD], timeoutMs: 1000 } as const;
  const answer = forwarder.answer(3, request, signal);
  assert.equal(waiting.submit().length, 2);
  waiting.proposals.onProposed({ type: 'proposed', accepted: 2, firstLogId: logId(3, 7), rejection: null });
  const placed = await answer;
  assert.ok(placed.type === 'placed');
  assert.deepEqual(
    placed.places.map((place) => ('index' in place ? place.index : place.code)),
    [7, 'PAYLOAD_TOO_LARGE', 8],
  );
  const refused = await forwarder.answer(9, request, signal);
  assert.ok(
    refused.type === 'placed' && refused.places.every((place) => 'code' in place && place.code === 'UNREACHABLE'),
  );
  // Of a batch that another leader must take, nothing was appended.
  const elsewhere = forwarder.answer(3, request, signal);
  waiting.submit();
  const rejection = { code: 'not-leader', leaderId: 2, leaderNode: basicNode(2) } as const;
  waiting.proposals.onProposed({ type: 'proposed', accepted: 0, firstLogId: logId(3, 9), rejection });
  const moved = await elsewhere;
  assert.ok(moved.type === 'failed' && moved.error.code === 'NOT_LEADER');
});

test('a flood waits on its own node, which hears when the leader is busy', async () => {
  const { time, forwarder, waiting, proposals, line, busy } = makeKit();
  const answer = Promise.withResolvers<PeerResponse>();
  line(2).onRequest = () => answer.promise;
  const calls = Array.from({ length: 3000 }, () => watch(proposals.forward(PAYLOAD, OPTIONS, () => null)));
  for (const proposal of waiting.forwarded) {
    forwarder.place(proposal);
  }
  const sent = () => line(2).requests.flatMap((request) => (request.type === 'place' ? request.payloads : [])).length;
  await time.advance(10);
  assert.equal(sent(), 2048);
  answer.resolve(failed(new BusyError('maxQueueDelayMs', 'too many wait', 600)));
  await time.until(() => calls.every(({ result }) => result !== null));
  assert.deepEqual([sent(), busy[0]?.retryAfterMs], [3000, 600]);
});

test('requests wait together while no leader takes them, and one whose time is over was not applied', async () => {
  const kit = makeKit();
  const { time, forwarder, waiting, proposals, line } = kit;
  line(2).onRequest = () => Promise.reject(new UnreachableError('n2:1', 'it is gone'));
  const [hasty, ...patient] = [50, 1000, 1000].map((timeoutMs) =>
    watch(proposals.forward(PAYLOAD, { timeoutMs }, () => null)),
  );
  for (const proposal of waiting.forwarded) {
    forwarder.place(proposal);
  }
  await time.advance(100);
  assert.equal((hasty?.result as PromiseRejectedResult | null)?.reason.code, 'UNREACHABLE');
  assert.equal(line(2).requests.length, 1);
  line(3).onRequest = async () => ({ type: 'placed', places: [logId(3, 7), logId(3, 8)] });
  for (const leaderId of [null, 3]) {
    kit.leaderId = leaderId;
    forwarder.onTurn();
    await time.advance(100);
  }
  proposals.settle(logId(3, 7), null);
  proposals.settle(logId(3, 8), null);
  await settle();
  assert.deepEqual([line(3).requests.length, ...patient.map(({ status }) => status())], [1, 'fulfilled', 'fulfilled']);
});
