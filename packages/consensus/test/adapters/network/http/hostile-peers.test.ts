/** Peers that exceed their limits must not affect other peers. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import type { Socket } from 'node:net';
import { type TestContext, test } from 'node:test';
import {
  append,
  bulkRequest,
  heartbeat,
  URGENT_REQUEST,
} from '../../../../../testing/src/conformance/network/fixture.ts';
import { Journal, RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import type { HttpTuning, RaftServiceOptions } from '../../../../src/adapters/network/http/options.ts';
import { PING_METHOD } from '../../../../src/adapters/network/http/wire.ts';
import { ApplyFailedError } from '../../../../src/base/errors.ts';
import type { PeerRequest } from '../../../../src/base/ports/network.ts';
import { withTuning } from '../../../../src/base/tuning.ts';
import { BATCH_CALLS_MAX, encodeRequestBatch } from '../../../../src/codec/peer/call-batch.ts';
import { encodeMessage } from '../../../../src/codec/peer/message-bytes.ts';
import { decodePeerResponse, decodeRemoteFailure, encodePeerRequest } from '../../../../src/codec/peer/peer-bytes.ts';
import { encodeFrame, type Frame, FrameReader } from '../../../../src/codec/peer/peer-frame.ts';
import type { Message } from '../../../../src/core/message.ts';
import { FakeTime } from '../../../support/fake-time.ts';
import { type Served, serve } from './http-fixture.ts';
import { framesUntilClosed, openStream } from './raw-http.ts';

const KIB = 1024;
const MIB = 1024 * KIB;

interface Started extends Served {
  readonly handler: RecordingHandler;
}

async function start(t: TestContext, options: RaftServiceOptions & Partial<HttpTuning>): Promise<Started> {
  const handler = new RecordingHandler(2);
  const served = await serve(handler, withTuning(options));
  served.service.attach(served.server);
  t.after(async () => await served.close());
  return { ...served, handler };
}

function frameOf(message: Message): Buffer {
  return Buffer.concat(encodeFrame({ type: 'message', id: 0, body: encodeMessage(message) }));
}

const FRAME = frameOf(heartbeat(1));

/** The error message with which the service closed the stream. */
async function reasonOf(closed: Promise<readonly Frame[]>): Promise<string> {
  const failure = (await closed).find(({ type }) => type === 'error');
  return failure === undefined ? 'none was given' : decodeRemoteFailure(failure.body).message;
}

/** Sends a message and waits for it, which proves that the service has read all earlier data. */
async function sendHeartbeat(socket: Socket, { handler }: Started): Promise<void> {
  const count = handler.messages.items.length;
  socket.write(FRAME);
  await handler.messages.reach(count + 1);
}

test('closes a stream whose frame is not finished in time', async (t) => {
  const time = new FakeTime({ immediates: 'real' });
  const started = await start(t, { frameTimeoutMs: 5000, clock: time, timers: time });
  const [good, bad] = [await openStream(started.addr, 1), await openStream(started.addr, 3)];
  const closed = framesUntilClosed(bad);
  const [begun, rest] = [FRAME.subarray(0, -1), FRAME.subarray(-1)];
  // The complete frame in front shows when the data has arrived.
  bad.write(Buffer.concat([FRAME, begun]));
  good.write(Buffer.concat([FRAME, begun]));
  await started.handler.messages.reach(2);
  for (let second = 1; second <= 5; second += 1) {
    time.tick(1000);
    assert.equal(started.service.stats().openStreams, 2, `after ${second} s`);
    good.write(Buffer.concat([rest, begun]));
    await started.handler.messages.reach(2 + second);
  }
  time.tick(1000);
  assert.match(await reasonOf(closed), /a frame was not finished within 5000 ms/);
  good.write(rest);
  await started.handler.messages.reach(8);
});

test('allows a large frame more time on a slow link, and acknowledges its progress', async (t) => {
  const time = new FakeTime({ immediates: 'real' });
  const started = await start(t, { frameTimeoutMs: 3000, clock: time, timers: time });
  const socket = await openStream(started.addr, 1);
  const frame = frameOf(append(1, 1, 100 * KIB));
  const reader = new FrameReader({ maxFrameBytes: MIB });
  socket.write(Buffer.concat([FRAME, frame.subarray(0, 10 * KIB)]));
  await started.handler.messages.reach(1);
  for (let second = 1; second <= 8; second += 1) {
    time.tick(1000);
    socket.write(frame.subarray(second * 10 * KIB, (second + 1) * 10 * KIB));
    const [bytes] = await once(socket, 'data', { signal: t.signal });
    assert.equal(reader.push(Uint8Array.from(bytes)).at(-1)?.type, 'hello-ack');
  }
  socket.write(frame.subarray(90 * KIB));
  await started.handler.messages.reach(2);
});

test('closes a stream that stalls within a large frame after a fast start', async (t) => {
  const time = new FakeTime({ immediates: 'real' });
  const started = await start(t, { frameTimeoutMs: 3000, clock: time, timers: time });
  const socket = await openStream(started.addr, 1);
  const closed = framesUntilClosed(socket);
  socket.write(Buffer.concat([FRAME, frameOf(append(1, 1, 100 * KIB)).subarray(0, 10 * KIB)]));
  await started.handler.messages.reach(1);
  time.tick(4000);
  assert.equal(started.service.stats().openStreams, 0);
  assert.match(await reasonOf(closed), /a frame was not finished within 3000 ms/);
});

test('yields to the event loop during a flood of batched requests, although they need few frames', async (t) => {
  const time = new FakeTime();
  const { addr, service } = await start(t, { clock: time, timers: time });
  // Each open stream gets an equal share of a tick.
  const [socket] = await Promise.all([1, 3, 4, 5].map((from) => openStream(addr, from)));
  assert.ok(socket !== undefined);
  const request = { ...URGENT_REQUEST, method: PING_METHOD };
  const requests = Array.from({ length: 12 * BATCH_CALLS_MAX }, (_, position) => ({ id: position + 1, request }));
  const batches = [...Map.groupBy(requests, (_, position) => Math.floor(position / BATCH_CALLS_MAX)).values()];
  const frames = batches.flatMap((batch) =>
    encodeFrame({ type: 'request-batch', id: 0, body: [encodeRequestBatch(batch)] }),
  );
  socket.write(Buffer.concat(frames));
  await once(socket, 'data');
  assert.ok(service.stats().requests < requests.length, 'all requests were handled in one tick');
  await time.runTurns();
  assert.equal(service.stats().requests, requests.length);
});

test('closes a stream whose responses are not read in time', async (t) => {
  const time = new FakeTime({ immediates: 'real' });
  const started = await start(t, { frameTimeoutMs: 3000, clock: time, timers: time });
  started.handler.onMessage = ({ from, reply }) => reply(append(1, 1, from === 3 ? 24 * MIB : 10));
  const [good, bad] = [await openStream(started.addr, 1), await openStream(started.addr, 3)];
  bad.pause();
  await sendHeartbeat(bad, started);
  await sendHeartbeat(good, started);
  time.tick(4000);
  assert.equal(started.service.stats().openStreams, 1);
  await sendHeartbeat(good, started);
  // The peer does not read the error either, and the service does not wait for it.
  time.tick(1000);
  bad.resume();
  await once(bad, 'close');
});

test('closes the stream that buffers the most when incomplete frames use too much memory', async (t) => {
  const started = await start(t, { maxQueueBytes: MIB });
  const sockets = await Promise.all([1, 3, 4].map((from) => openStream(started.addr, from)));
  const closed = sockets.map((socket) => framesUntilClosed(socket));
  for (const [position, kib] of [100, 900, 100].entries()) {
    sockets[position]?.write(frameOf(append(1, 1, kib * KIB)).subarray(0, -1));
  }
  assert.match(await reasonOf(closed[1] ?? Promise.resolve([])), /incomplete frames.* most of them for node 3/);
  assert.equal(started.service.stats().openStreams, 2);
});

test('counts the full announced size of a frame before it has arrived', async (t) => {
  const started = await start(t, { maxQueueBytes: MIB });
  const socket = await openStream(started.addr, 3);
  const closed = framesUntilClosed(socket);
  socket.write(frameOf(append(1, 1, 2 * MIB)).subarray(0, KIB));
  assert.match(await reasonOf(closed), /incomplete frames/);
});

test('replaces a large response that exceeds the memory limit with an error', async (t) => {
  const { addr, handler } = await start(t, { maxQueueBytes: MIB });
  const socket = await openStream(addr, 3);
  const body = encodePeerRequest({ ...bulkRequest(new Uint8Array()), method: 'read' });
  socket.write(Buffer.concat([1, 2].flatMap((id) => encodeFrame({ type: 'request', id, body }))));
  await handler.requests.reach(2);
  for (const { respond } of handler.requests.items) {
    respond(new Uint8Array(600 * KIB));
  }
  const reader = new FrameReader({ maxFrameBytes: MIB });
  const outcomes: string[] = [];
  for await (const chunk of socket) {
    const responses = reader.push(chunk).map((frame) => decodePeerResponse(frame.body));
    if (outcomes.push(...responses.map((each) => (each.type === 'failed' ? each.error.code : each.type))) === 2) {
      break;
    }
  }
  assert.deepEqual(outcomes.sort(), ['BUSY', 'ok']);
});

test('rejects further large responses while other streams use the memory, and closes no stream', async (t) => {
  const started = await start(t, { maxQueueBytes: MIB });
  const { addr, handler, service } = started;
  const [asking, other] = [await openStream(addr, 3), await openStream(addr, 4)];
  const reader = new FrameReader({ maxFrameBytes: MIB });
  const responses = new Journal<Frame>();
  asking.on('data', (chunk: Buffer) => {
    for (const frame of reader.push(chunk).filter(({ type }) => type === 'response')) {
      responses.add(frame);
    }
  });
  const payload = new Uint8Array();
  const read: PeerRequest = { ...bulkRequest(payload), method: 'read' };
  const write: PeerRequest = bulkRequest(payload);
  /** All three 200 KiB responses are produced in one tick, so that none is sent before the next needs memory. */
  const requestThree = async (): Promise<readonly unknown[]> => {
    const before = responses.items.length;
    for (const [position, request] of [read, read, write].entries()) {
      const id = before + position + 1;
      asking.write(Buffer.concat(encodeFrame({ type: 'request', id, body: encodePeerRequest(request) })));
    }
    for (const { respond } of (await handler.requests.reach(before + 3)).slice(before)) {
      respond(new Uint8Array(200 * KIB));
    }
    const frames = (await responses.reach(before + 3)).slice(before).toSorted((a, b) => a.id - b.id);
    return frames
      .map(({ body }) => decodePeerResponse(body))
      .map((each) => (each.type === 'failed' ? [each.error.code, each.error.details] : each.type));
  };

  const large = frameOf(append(1, 1, 600 * KIB));
  // The complete frame in front shows when the start of the large frame has arrived.
  other.write(Buffer.concat([FRAME, large.subarray(0, KIB)]));
  await handler.messages.reach(1);
  assert.deepEqual(await requestThree(), [
    'ok',
    ['BUSY', { limit: 'maxQueueBytes', retryAfterMs: null }],
    ['INDETERMINATE', { logId: null, isApplied: false, leaderId: null, leaderNode: null }],
  ]);
  assert.equal(service.stats().openStreams, 2);

  other.write(large.subarray(KIB));
  await handler.messages.reach(2);
  assert.deepEqual(await requestThree(), ['ok', 'ok', 'ok'], 'the memory is available again');
});

test('reports INDETERMINATE, not BUSY, if the error of an applied write is too large to send', async (t) => {
  const { addr, handler } = await start(t, { maxQueueBytes: MIB });
  const socket = await openStream(addr, 3);
  const reader = new FrameReader({ maxFrameBytes: MIB });
  const responses = new Journal<Frame>();
  socket.on('data', (chunk: Buffer) => {
    for (const frame of reader.push(chunk).filter(({ type }) => type === 'response')) {
      responses.add(frame);
    }
  });
  const thrown = { name: 'Error', message: 'failed', fields: { details: 'x'.repeat(MIB) } };
  handler.onRequest = ({ fail }) => fail(new ApplyFailedError({ term: 1, index: 2 }, false, thrown));
  const body = encodePeerRequest(bulkRequest(new Uint8Array()));
  socket.write(Buffer.concat(encodeFrame({ type: 'request', id: 1, body })));
  const received = (await responses.reach(1)).map((frame) => decodePeerResponse(frame.body));
  assert.deepEqual(
    received.map((each) => each.type === 'failed' && each.error.code),
    ['INDETERMINATE'],
  );
});

test('closes a half-open stream instead of an older one that the peer still uses', async (t) => {
  const started = await start(t, { maxStreamsPerPeer: 2 });
  const main = await openStream(started.addr, 3);
  const closed = framesUntilClosed(await openStream(started.addr, 3));
  await sendHeartbeat(main, started);
  await openStream(started.addr, 3);
  assert.match(await reasonOf(closed), /node 3 has opened a newer stream/);
  await sendHeartbeat(main, started);
});

test('closes the oldest streams of a peer that keeps opening new ones, and still admits others', async (t) => {
  const started = await start(t, { maxStreams: 3, maxStreamsPerPeer: 2 });
  const first = await openStream(started.addr, 3);
  const closed = framesUntilClosed(first);
  const second = await openStream(started.addr, 3);
  const third = await openStream(started.addr, 3);
  assert.match(await reasonOf(closed), /node 3 has opened a newer stream/);
  const other = await openStream(started.addr, 1);
  for (const socket of [second, third, other]) {
    await sendHeartbeat(socket, started);
  }
});

test('limits pending requests per peer and in total', async (t) => {
  const started = await start(t, { maxPendingRequests: 2 });
  const ask = async (from: number, count: number): Promise<Socket> => {
    const socket = await openStream(started.addr, from);
    const body = encodePeerRequest(URGENT_REQUEST);
    for (let id = 1; id <= count; id += 1) {
      socket.write(Buffer.concat(encodeFrame({ type: 'request', id, body })));
    }
    return socket;
  };
  const outcomeOf = async (socket: Socket): Promise<string> => {
    const [bytes] = (await once(socket, 'data')) as [Buffer];
    const response = decodePeerResponse(bytes.subarray(20));
    return response.type === 'failed' ? response.error.code : response.type;
  };
  assert.equal(await outcomeOf(await ask(3, 3)), 'BUSY');
  assert.equal(started.handler.requests.items.length, 2);
  for (let from = 4; from <= 10; from += 1) {
    await ask(from, 2);
  }
  await started.handler.requests.reach(16);
  assert.equal(await outcomeOf(await ask(11, 1)), 'BUSY', 'its first');
  for (const { respond } of started.handler.requests.items) {
    respond(Uint8Array.of(7));
  }
  await ask(12, 1);
  await started.handler.requests.reach(17);
});
