/** Peers that take more than they should. What one of them loses, the others keep. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import type { Socket } from 'node:net';
import { type TestContext, test } from 'node:test';
import { RecordingHandler } from '../../../../testing/src/conformance/network-handler.ts';
import { Journal } from '../../../../testing/src/conformance/network-journal.ts';
import { append, bulkRequest, heartbeat, URGENT_REQUEST } from '../../../../testing/src/conformance/network-world.ts';
import { encodeMessage } from '../../../src/codec/message-bytes.ts';
import { decodePeerResponse, decodeRemoteFailure, encodePeerRequest } from '../../../src/codec/peer-bytes.ts';
import { encodeFrame, type Frame, FrameReader } from '../../../src/codec/peer-frame.ts';
import type { Message } from '../../../src/core/message.ts';
import type { RaftServiceOptions } from '../../../src/network/http/options.ts';
import type { PeerRequest } from '../../../src/ports/network.ts';
import { type Served, serve } from './http-world.ts';
import { ManualTime } from './manual-time.ts';
import { framesUntilClosed, openStream } from './raw-http.ts';

const KIB = 1024;
const MIB = 1024 * KIB;

interface Started extends Served {
  readonly handler: RecordingHandler;
}

async function start(t: TestContext, options: RaftServiceOptions): Promise<Started> {
  const handler = new RecordingHandler(2);
  const served = await serve(handler, options);
  served.service.attach(served.server);
  t.after(async () => await served.close());
  return { ...served, handler };
}

function frameOf(message: Message): Buffer {
  return Buffer.concat(encodeFrame({ type: 'message', id: 0, body: encodeMessage(message) }));
}

const FRAME = frameOf(heartbeat(1));

/** Why the service ended the stream. */
async function reasonOf(closed: Promise<readonly Frame[]>): Promise<string> {
  const failure = (await closed).find(({ type }) => type === 'error');
  return failure === undefined ? 'none was given' : decodeRemoteFailure(failure.body).message;
}

/** Resolves when the node has a message of the peer: the service has read all that was sent before. */
async function talk(socket: Socket, { handler }: Started): Promise<void> {
  const count = handler.messages.items.length;
  socket.write(FRAME);
  await handler.messages.reach(count + 1);
}

test('a frame that was begun has to be finished in time', async (t) => {
  const time = new ManualTime();
  const started = await start(t, { frameTimeoutMs: 5000, clock: time, timers: time });
  const [good, bad] = [await openStream(started.addr, 1), await openStream(started.addr, 3)];
  const closed = framesUntilClosed(bad);
  const [begun, rest] = [FRAME.subarray(0, -1), FRAME.subarray(-1)];
  // A whole frame before it tells when it has arrived.
  bad.write(Buffer.concat([FRAME, begun]));
  good.write(Buffer.concat([FRAME, begun]));
  await started.handler.messages.reach(2);
  for (let second = 1; second <= 5; second += 1) {
    time.advance(1000);
    assert.equal(started.service.stats().openStreams, 2, `after ${second} s`);
    good.write(Buffer.concat([rest, begun]));
    await started.handler.messages.reach(2 + second);
  }
  time.advance(1000);
  assert.match(await reasonOf(closed), /a frame was not finished within 5000 ms/);
  good.write(rest);
  await started.handler.messages.reach(8);
});

test('a large frame on a thin line may take longer, and its sender hears meanwhile that it is arriving', async (t) => {
  const time = new ManualTime();
  const started = await start(t, { frameTimeoutMs: 3000, clock: time, timers: time });
  const socket = await openStream(started.addr, 1);
  const frame = frameOf(append(1, 1, 100 * KIB));
  const reader = new FrameReader({ maxFrameBytes: MIB });
  socket.write(Buffer.concat([FRAME, frame.subarray(0, 10 * KIB)]));
  await started.handler.messages.reach(1);
  for (let second = 1; second <= 8; second += 1) {
    time.advance(1000);
    socket.write(frame.subarray(second * 10 * KIB, (second + 1) * 10 * KIB));
    const [bytes] = await once(socket, 'data', { signal: t.signal });
    assert.equal(reader.push(Uint8Array.from(bytes)).at(-1)?.type, 'hello-ack');
  }
  socket.write(frame.subarray(90 * KIB));
  await started.handler.messages.reach(2);
});

test('answers have to be read in time', async (t) => {
  const time = new ManualTime();
  const started = await start(t, { frameTimeoutMs: 3000, clock: time, timers: time });
  started.handler.onMessage = ({ from, reply }) => reply(append(1, 1, from === 3 ? 24 * MIB : 10));
  const [good, bad] = [await openStream(started.addr, 1), await openStream(started.addr, 3)];
  bad.pause();
  await talk(bad, started);
  await talk(good, started);
  time.advance(4000);
  assert.equal(started.service.stats().openStreams, 1);
  await talk(good, started);
  // The reason, which it does not read either, is not waited for.
  time.advance(1000);
  bad.resume();
  await once(bad, 'close');
});

test('when unfinished frames take too much memory, the stream that takes most ends', async (t) => {
  const started = await start(t, { maxQueueBytes: MIB });
  const sockets = await Promise.all([1, 3, 4].map((from) => openStream(started.addr, from)));
  const closed = sockets.map((socket) => framesUntilClosed(socket));
  for (const [position, kib] of [100, 900, 100].entries()) {
    sockets[position]?.write(frameOf(append(1, 1, kib * KIB)).subarray(0, -1));
  }
  assert.match(await reasonOf(closed[1] ?? Promise.resolve([])), /not complete.* most of them for node 3/);
  assert.equal(started.service.stats().openStreams, 2);
});

test('a frame counts with all that it announces, before that is here', async (t) => {
  const started = await start(t, { maxQueueBytes: MIB });
  const socket = await openStream(started.addr, 3);
  const closed = framesUntilClosed(socket);
  socket.write(frameOf(append(1, 1, 2 * MIB)).subarray(0, KIB));
  assert.match(await reasonOf(closed), /not complete/);
});

test('a large answer that finds no room is refused, and not lost', async (t) => {
  const { addr, handler } = await start(t, { maxQueueBytes: MIB });
  const socket = await openStream(addr, 3);
  const body = encodePeerRequest({ ...bulkRequest(new Uint8Array()), method: 'read' });
  socket.write(Buffer.concat([1, 2].flatMap((id) => encodeFrame({ type: 'request', id, body }))));
  await handler.requests.reach(2);
  for (const { respond } of handler.requests.items) {
    respond(new Uint8Array(600 * KIB));
  }
  const reader = new FrameReader({ maxFrameBytes: MIB });
  const answers: string[] = [];
  for await (const chunk of socket) {
    const responses = reader.push(chunk).map((frame) => decodePeerResponse(frame.body));
    if (answers.push(...responses.map((each) => (each.type === 'failed' ? each.error.code : each.type))) === 2) {
      break;
    }
  }
  assert.deepEqual(answers.sort(), ['BUSY', 'ok']);
});

test('what other streams keep takes the room for further large answers: they are refused, and no stream ends', async (t) => {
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
  /** All three get their 200 KiB in one turn, so that none has left before the next needs room. */
  const askThree = async (): Promise<readonly unknown[]> => {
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
  // A whole frame before it tells when its beginning has arrived.
  other.write(Buffer.concat([FRAME, large.subarray(0, KIB)]));
  await handler.messages.reach(1);
  assert.deepEqual(await askThree(), [
    'ok',
    ['BUSY', { limit: 'maxQueueBytes', retryAfterMs: null }],
    ['INDETERMINATE', { logId: null, isApplied: false, leaderId: null, leaderNode: null }],
  ]);
  assert.equal(service.stats().openStreams, 2);

  other.write(large.subarray(KIB));
  await handler.messages.reach(2);
  assert.deepEqual(await askThree(), ['ok', 'ok', 'ok'], 'the room is back');
});

test('a peer that opens ever new streams loses its own, and takes no room from others', async (t) => {
  const started = await start(t, { maxStreams: 3, maxStreamsPerPeer: 2 });
  const first = await openStream(started.addr, 3);
  const closed = framesUntilClosed(first);
  const second = await openStream(started.addr, 3);
  const third = await openStream(started.addr, 3);
  assert.match(await reasonOf(closed), /node 3 has opened another stream since/);
  const other = await openStream(started.addr, 1);
  for (const socket of [second, third, other]) {
    await talk(socket, started);
  }
});

test('unanswered requests are limited for a peer and for all together', async (t) => {
  const started = await start(t, { maxPendingRequests: 2 });
  const ask = async (from: number, count: number): Promise<Socket> => {
    const socket = await openStream(started.addr, from);
    const body = encodePeerRequest(URGENT_REQUEST);
    for (let id = 1; id <= count; id += 1) {
      socket.write(Buffer.concat(encodeFrame({ type: 'request', id, body })));
    }
    return socket;
  };
  const refusalOf = async (socket: Socket): Promise<string> => {
    const [answer] = (await once(socket, 'data')) as [Buffer];
    const response = decodePeerResponse(answer.subarray(20));
    return response.type === 'failed' ? response.error.code : response.type;
  };
  assert.equal(await refusalOf(await ask(3, 3)), 'BUSY');
  assert.equal(started.handler.requests.items.length, 2);
  for (let from = 4; from <= 10; from += 1) {
    await ask(from, 2);
  }
  await started.handler.requests.reach(16);
  assert.equal(await refusalOf(await ask(11, 1)), 'BUSY', 'its first');
  for (const { respond } of started.handler.requests.items) {
    respond(Uint8Array.of(7));
  }
  await ask(12, 1);
  await started.handler.requests.reach(17);
});
