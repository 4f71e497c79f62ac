import assert from 'node:assert/strict';
import { Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { describe, type TestContext, test } from 'node:test';
import {
  FrameReceiver,
  type FrameReceiverOptions,
  TICK_BYTES,
} from '../../../../src/adapters/network/http/frame-io.ts';
import { encodeFrame } from '../../../../src/codec/peer/peer-frame.ts';

const FRAME = Buffer.concat(encodeFrame({ type: 'request', id: 1, body: [new Uint8Array(40)] }));
const MESSAGE = Buffer.concat(encodeFrame({ type: 'message', id: 0, body: [new Uint8Array(40)] }));

interface Started {
  readonly receiver: FrameReceiver;
  readonly socket: Duplex;
  /** The IDs of all frames received. */
  readonly taken: number[];
  /** Ends the current event-loop tick. */
  tick(): Promise<void>;
}

/** Starts a receiver. The other side reads what is written only when `read` resolves. */
function start(
  t: TestContext,
  options: Partial<FrameReceiverOptions> & { readonly read?: () => Promise<void> },
): Started {
  const { read = async () => undefined } = options;
  const socket = new Duplex({
    read: () => undefined,
    write: (_chunk, _encoding, done) => void read().then(() => done()),
    writableHighWaterMark: 10,
  });
  t.after(() => socket.destroy());
  const taken: number[] = [];
  let ended: (() => void)[] = [];
  const receiver = new FrameReceiver(socket, {
    timers: { scheduleImmediate: (callback) => ended.push(callback) },
    budgetBytes: () => TICK_BYTES,
    isServer: true,
    onFrame: ({ id }) => taken.push(id),
    onError: (error) => assert.fail(String(error)),
    ...options,
  });
  socket.on('data', (chunk: Uint8Array) => receiver.add(chunk));
  const tick = async (): Promise<void> => {
    const callbacks = ended;
    ended = [];
    for (const callback of callbacks) {
      callback();
    }
    await new Promise((resolve) => setImmediate(resolve));
  };
  return { receiver, socket, taken, tick };
}

function frames(count: number, frame: Buffer = FRAME): Buffer {
  return Buffer.concat(Array.from({ length: count }, () => frame));
}

describe('a flooding peer', () => {
  test('is limited to its budget in each tick, and loses no frames', async (t) => {
    const { socket, taken, tick } = start(t, { budgetBytes: () => 1024 * 1024 });
    socket.push(frames(600));
    await tick();
    const share = taken.length;
    assert.ok(share > 50 && share < 150, `${share} of 600 in the first turn`);
    await tick();
    assert.ok(taken.length > share && taken.length < 300, `${taken.length} after the second`);
    for (let more = 0; more < 10; more += 1) {
      await tick();
    }
    assert.equal(taken.length, 600);
    socket.push(FRAME);
    await tick();
    assert.equal(taken.length, 601, 'reading resumes');
  });

  test('gets a much smaller budget once one read has more messages than a node would send', async (t) => {
    const { receiver, taken, tick } = start(t, {});
    receiver.add(frames(1000, MESSAGE));
    const atOnce = taken.length;
    assert.ok(atOnce > 256 && atOnce < 300, `${atOnce} of 1000 in the first turn`);
    await tick();
    assert.equal(taken.length, atOnce + 32);
    for (let more = 0; more < 30; more += 1) {
      await tick();
    }
    assert.equal(taken.length, 1000, 'none is lost');
    receiver.add(frames(64, MESSAGE));
    await tick();
    assert.equal(taken.length, 1064, 'the next read starts with a new count');
  });

  test('is not read on the server side while responses are unread, but is on the client side', async (t) => {
    const reading = Promise.withResolvers<void>();
    for (const isServer of [true, false]) {
      const { receiver, socket, taken, tick } = start(t, { isServer, read: () => reading.promise });
      socket.write('a long answer');
      socket.push(frames(3));
      await tick();
      await tick();
      assert.deepEqual([taken.length, receiver.isBlocked], isServer ? [0, true] : [3, false]);
      if (!isServer) {
        reading.resolve();
      }
    }
  });

  test('is read again once it has read its responses', async (t) => {
    const reading = Promise.withResolvers<void>();
    const { socket, taken, tick } = start(t, { read: () => reading.promise });
    socket.write('a long answer');
    socket.push(frames(3));
    await tick();
    reading.resolve();
    await tick();
    assert.equal(taken.length, 3);
  });
});

test('buffers nothing after the stream is closed', async (t) => {
  const { receiver, socket, taken, tick } = start(t, { onFrame: () => taken.push(0) && receiver.close() });
  socket.push(Buffer.concat([frames(2), FRAME.subarray(0, 30)]));
  await tick();
  assert.deepEqual([taken.length, receiver.bufferedBytes], [1, 0]);
  socket.push(frames(1));
  await tick();
  assert.deepEqual([taken.length, socket.readableLength], [1, 0]);
});

test('frees socket buffers once they are copied or their messages are handled, but not buffers that may be shared', () => {
  const frame = Buffer.concat(encodeFrame({ type: 'message', id: 0, body: [new Uint8Array(30_000).fill(1)] }));
  const leftOf = (socket: Duplex, chunks: readonly Uint8Array[]): number[] => {
    const bodies: Uint8Array[] = [];
    const receiver = new FrameReceiver(socket, {
      timers: { scheduleImmediate: () => undefined },
      budgetBytes: () => TICK_BYTES,
      isServer: false,
      onFrame: ({ body }) => bodies.push(body.slice()),
      onError: (error) => assert.fail(String(error)),
    });
    for (const chunk of chunks) {
      receiver.add(chunk);
    }
    socket.destroy();
    assert.deepEqual(bodies, [new Uint8Array(30_000).fill(1)]);
    return chunks.map(({ length }) => length);
  };
  const shared = () => [frame.subarray(0, 10_000), frame.subarray(10_000, 20_000), frame.subarray(20_000)];
  const own = () => shared().map((chunk) => new Uint8Array(chunk));
  assert.deepEqual(leftOf(new Socket(), own()), [0, 0, 0]);
  assert.deepEqual(leftOf(new Socket(), [new Uint8Array(frame)]), [0]);
  const request = Buffer.concat(encodeFrame({ type: 'request', id: 1, body: [new Uint8Array(30_000).fill(1)] }));
  assert.deepEqual(leftOf(new Socket(), [new Uint8Array(request)]), [request.length]);
  assert.deepEqual(leftOf(new Socket(), shared()), [10_000, 10_000, 10_020]);
  assert.deepEqual(leftOf(new Duplex({ read: () => undefined }), own()), [10_000, 10_000, 10_020]);
});
