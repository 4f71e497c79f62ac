import assert from 'node:assert/strict';
import { Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { describe, type TestContext, test } from 'node:test';
import { encodeFrame } from '../../../src/codec/peer-frame.ts';
import { FrameIntake, type FrameIntakeOptions, TURN_BYTES } from '../../../src/network/http/frame-receiver.ts';

const FRAME = Buffer.concat(encodeFrame({ type: 'request', id: 1, body: [new Uint8Array(40)] }));
const MESSAGE = Buffer.concat(encodeFrame({ type: 'message', id: 0, body: [new Uint8Array(40)] }));

interface Started {
  readonly intake: FrameIntake;
  readonly socket: Duplex;
  /** The ids of all frames that were taken. */
  readonly taken: number[];
  /** Ends a turn of the event loop. */
  turn(): Promise<void>;
}

/** The other side reads what is written when the test says so. */
function start(
  t: TestContext,
  options: Partial<FrameIntakeOptions> & { readonly read?: () => Promise<void> },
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
  const intake = new FrameIntake(socket, {
    maxFrameBytes: TURN_BYTES,
    timers: { scheduleImmediate: (callback) => ended.push(callback) },
    shareBytes: () => TURN_BYTES,
    isAnswering: true,
    onFrame: ({ id }) => taken.push(id),
    onError: (error) => assert.fail(String(error)),
    ...options,
  });
  socket.on('data', (chunk: Uint8Array) => intake.add(chunk));
  const turn = async (): Promise<void> => {
    const callbacks = ended;
    ended = [];
    for (const callback of callbacks) {
      callback();
    }
    await new Promise((resolve) => setImmediate(resolve));
  };
  return { intake, socket, taken, turn };
}

function frames(count: number, frame: Buffer = FRAME): Buffer {
  return Buffer.concat(Array.from({ length: count }, () => frame));
}

describe('a peer that sends without end', () => {
  test('has a share of each turn, and loses nothing', async (t) => {
    const { socket, taken, turn } = start(t, { shareBytes: () => 1024 * 1024 });
    socket.push(frames(600));
    await turn();
    const share = taken.length;
    assert.ok(share > 50 && share < 150, `${share} of 600 in the first turn`);
    await turn();
    assert.ok(taken.length > share && taken.length < 300, `${taken.length} after the second`);
    for (let more = 0; more < 10; more += 1) {
      await turn();
    }
    assert.equal(taken.length, 600);
    socket.push(FRAME);
    await turn();
    assert.equal(taken.length, 601, 'it is read again');
  });

  test('gets far less of each turn once one read brings more messages than a node sends unanswered', async (t) => {
    const { intake, taken, turn } = start(t, {});
    intake.add(frames(1000, MESSAGE));
    const atOnce = taken.length;
    assert.ok(atOnce > 256 && atOnce < 300, `${atOnce} of 1000 in the first turn`);
    await turn();
    assert.equal(taken.length, atOnce + 32);
    for (let more = 0; more < 30; more += 1) {
      await turn();
    }
    assert.equal(taken.length, 1000, 'none is lost');
    intake.add(frames(64, MESSAGE));
    await turn();
    assert.equal(taken.length, 1064, 'the next read is judged anew');
  });

  test('is not read while its answers wait for it; one that was asked itself is', async (t) => {
    const reading = Promise.withResolvers<void>();
    for (const isAnswering of [true, false]) {
      const { intake, socket, taken, turn } = start(t, { isAnswering, read: () => reading.promise });
      socket.write('a long answer');
      socket.push(frames(3));
      await turn();
      await turn();
      assert.deepEqual([taken.length, intake.isHeldUp], isAnswering ? [0, true] : [3, false]);
      if (!isAnswering) {
        reading.resolve();
      }
    }
  });

  test('goes on when it has read them', async (t) => {
    const reading = Promise.withResolvers<void>();
    const { socket, taken, turn } = start(t, { read: () => reading.promise });
    socket.write('a long answer');
    socket.push(frames(3));
    await turn();
    reading.resolve();
    await turn();
    assert.equal(taken.length, 3);
  });
});

test('nothing is kept of a stream that has ended', async (t) => {
  const { intake, socket, taken, turn } = start(t, { onFrame: () => taken.push(0) && intake.close() });
  socket.push(Buffer.concat([frames(2), FRAME.subarray(0, 30)]));
  await turn();
  assert.deepEqual([taken.length, intake.keptBytes], [1, 0]);
  socket.push(frames(1));
  await turn();
  assert.deepEqual([taken.length, socket.readableLength], [1, 0]);
});

test('what a socket has read is freed once it is copied; memory that others may use is not', () => {
  const frame = Buffer.concat(encodeFrame({ type: 'message', id: 0, body: [new Uint8Array(30_000).fill(1)] }));
  const leftOf = (socket: Duplex, chunks: readonly Uint8Array[]): number[] => {
    const bodies: Uint8Array[] = [];
    const intake = new FrameIntake(socket, {
      maxFrameBytes: TURN_BYTES,
      timers: { scheduleImmediate: () => undefined },
      shareBytes: () => TURN_BYTES,
      isAnswering: false,
      onFrame: ({ body }) => bodies.push(body),
      onError: (error) => assert.fail(String(error)),
    });
    for (const chunk of chunks) {
      intake.add(chunk);
    }
    socket.destroy();
    assert.deepEqual(bodies, [new Uint8Array(30_000).fill(1)]);
    return chunks.map(({ length }) => length);
  };
  const shared = () => [frame.subarray(0, 10_000), frame.subarray(10_000, 20_000), frame.subarray(20_000)];
  const own = () => shared().map((chunk) => new Uint8Array(chunk));
  assert.deepEqual(leftOf(new Socket(), own()).slice(0, 2), [0, 0]);
  assert.deepEqual(leftOf(new Socket(), [new Uint8Array(frame)]), [frame.length]);
  assert.deepEqual(leftOf(new Socket(), shared()), [10_000, 10_000, 10_020]);
  assert.deepEqual(leftOf(new Duplex({ read: () => undefined }), own()), [10_000, 10_000, 10_020]);
});
