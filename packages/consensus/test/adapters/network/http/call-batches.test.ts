/** Requests that share a frame must behave like requests with a frame each. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type TestContext, test } from 'node:test';
import { neverAborted, RecordingEvents } from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { BATCH_BYTES_MAX } from '../../../../src/adapters/network/http/frame-io.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import type {
  HttpNetworkOptions,
  HttpTuning,
  RaftServiceOptions,
} from '../../../../src/adapters/network/http/options.ts';
import { ProtocolError } from '../../../../src/base/errors.ts';
import { MAX_FRAME_BYTES, type PeerRequest, type PeerResponse } from '../../../../src/base/ports/network.ts';
import { withTuning } from '../../../../src/base/tuning.ts';
import { BATCH_CALLS_MAX, encodeRequestBatch } from '../../../../src/codec/peer/call-batch.ts';
import { encodeFrame } from '../../../../src/codec/peer/peer-frame.ts';
import { serve } from './http-fixture.ts';
import { framesUntilClosed, openStream } from './raw-http.ts';

function requestOf(number: number, bytes = 1): PeerRequest {
  const method = number % 3 === 0 ? 'read' : 'write';
  return { method, body: new Uint8Array(bytes).fill(number), timeoutMs: 1000 + number, isUrgent: false };
}

/** Resolves with the size of the response, or with the code or name of the error. */
function outcomeOf(response: Promise<PeerResponse>): Promise<number | string> {
  return response.then(
    (each) => (each.type === 'ok' ? each.body.byteLength : each.error.code),
    (error) => error.code ?? error.name,
  );
}

interface Limits {
  readonly client?: HttpNetworkOptions & Partial<HttpTuning>;
  readonly server?: RaftServiceOptions & Partial<HttpTuning>;
}

async function connect(t: TestContext, limits: Limits = {}) {
  const handler = new RecordingHandler(2);
  const { addr, close } = await serve(handler, withTuning({ ...limits.server }));
  const network = new HttpNetwork(withTuning({ ...limits.client }));
  t.after(() => network.close().then(close));
  await network.open(new RecordingHandler(1), { rpcTimeoutMs: 60_000 });
  const connection = network.connect({ nodeId: 2, addr, instanceId: handler.local.instanceId }, new RecordingEvents());
  const send = (count: number, signal = neverAborted()) =>
    Array.from({ length: count }, (_, number) => outcomeOf(connection.request(requestOf(number), { signal })));
  // The first request opens the stream.
  const [opening] = send(1);
  await handler.requests.reach(1);
  handler.requests.items[0]?.respond(new Uint8Array(0));
  await opening;
  const received = async (count: number) => {
    await handler.requests.reach(1 + count);
    return handler.requests.items.slice(1);
  };
  return { addr, connection, send, received };
}

test('delivers the requests of one tick unchanged and in order, in as few frames as their sizes allow', async (t) => {
  const { connection, received } = await connect(t);
  const signal = neverAborted();
  const sent = Array.from({ length: BATCH_CALLS_MAX + 5 }, (_, number) =>
    requestOf(number, number === 2 ? 100_000 : 1),
  );
  for (const request of sent) {
    void outcomeOf(connection.request(request, { signal }));
  }
  const arrived = await received(sent.length);
  assert.deepEqual(
    arrived.map(({ request }) => request),
    sent,
  );
  const frames = [...Map.groupBy(arrived, (each) => each.signal).values()];
  assert.deepEqual(
    frames.map(({ length }) => length),
    [2, 1, BATCH_CALLS_MAX, 2],
  );
});

test('limits the total size of the requests that share a frame', async (t) => {
  const { connection, received } = await connect(t);
  const signal = neverAborted();
  for (let number = 0; number < 5; number += 1) {
    void outcomeOf(connection.request(requestOf(number, Math.floor(0.4 * BATCH_BYTES_MAX)), { signal }));
  }
  const frames = [...Map.groupBy(await received(5), (each) => each.signal).values()];
  assert.deepEqual(
    frames.map(({ length }) => length),
    [2, 2, 1],
  );
});

test('responds to each request of a batch when it is ready, with its own result or error', async (t) => {
  const { send, received } = await connect(t);
  const [slowOutcome, ...outcomes] = send(4);
  const [slow, first, failing, second] = await received(4);
  second?.respond(new Uint8Array(2));
  failing?.fail(new ProtocolError('as requested'));
  first?.respond(new Uint8Array(1));
  assert.deepEqual(await Promise.all(outcomes), [1, 'PROTOCOL', 2]);
  slow?.respond(new Uint8Array(3));
  assert.equal(await slowOutcome, 3);
});

test('delivers the responses to a batch even if together they exceed the frame limit', async (t) => {
  const { send, received } = await connect(t);
  const outcomes = send(9);
  const body = new Uint8Array(MAX_FRAME_BYTES / 8);
  for (const { respond } of await received(9)) {
    respond(body);
  }
  assert.deepEqual(await Promise.all(outcomes), Array(9).fill(body.byteLength));
});

test('aborts only the requests and handlers of the aborted signal, even before their frame is written', async (t) => {
  const { send, received } = await connect(t);
  const controller = new AbortController();
  const outcomes = [...send(2), ...send(2, controller.signal)];
  controller.abort(new RangeError('as requested'));
  const arrived = await received(4);
  const last = arrived.at(-1)?.signal ?? assert.fail();
  await (last.aborted || once(last, 'abort'));
  assert.deepEqual(
    arrived.map(({ signal }) => signal.aborted),
    [false, false, true, true],
  );
  for (const { respond } of arrived) {
    respond(new Uint8Array(1));
  }
  assert.deepEqual(await Promise.all(outcomes), [1, 1, 'RangeError', 'RangeError']);
});

for (const side of ['client', 'server']) {
  test(`counts each request of a batch against the ${side}'s maxPendingRequests`, async (t) => {
    const { send, received } = await connect(t, { [side]: { maxPendingRequests: 2 } });
    assert.deepEqual(await Promise.all(send(4).slice(2)), ['BUSY', 'BUSY']);
    assert.equal((await received(2)).length, 2);
  });
}

test('reports every written request of a closed connection as indeterminate, and the others as not sent', async (t) => {
  const { connection, send, received } = await connect(t);
  const written = send(2);
  await received(2);
  const unsent = send(2);
  connection.close();
  assert.deepEqual(await Promise.all(written), ['INDETERMINATE', 'INDETERMINATE']);
  assert.deepEqual(await Promise.all(unsent), ['UNREACHABLE', 'UNREACHABLE']);
});

for (const [problem, ids, handledCount] of [
  ['repeats an ID', [1, 1, 2], 1],
  ['is empty', [], 0],
  ['has too many requests', Array.from({ length: BATCH_CALLS_MAX + 1 }, (_, position) => position + 1), 0],
] as const) {
  test(`closes the stream at a batch that ${problem}`, async (t) => {
    const { addr, received } = await connect(t);
    const socket = await openStream(addr, 3);
    const closed = framesUntilClosed(socket);
    const body = [encodeRequestBatch(ids.map((id) => ({ id, request: requestOf(id) })))];
    socket.write(Buffer.concat(encodeFrame({ type: 'request-batch', id: 0, body })));
    assert.equal((await closed).at(-1)?.type, 'error');
    assert.equal((await received(0)).length, handledCount);
  });
}
