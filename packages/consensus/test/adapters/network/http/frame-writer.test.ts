import assert from 'node:assert/strict';
import { Duplex } from 'node:stream';
import { describe, test } from 'node:test';
import { FrameWriter } from '../../../../src/adapters/network/http/frame-io.ts';
import { type Frame, FrameReader } from '../../../../src/codec/peer/peer-frame.ts';

/** A socket that accepts bytes only while `isOpen` is set. */
class SlowSocket extends Duplex {
  readonly #reader = new FrameReader({ maxFrameBytes: 1_000_000 });
  readonly frames: Frame[] = [];
  writes = 0;
  isOpen = true;
  #blocked: (() => void) | null = null;

  constructor() {
    super({ writableHighWaterMark: 1000 });
  }

  override _read(): void {}

  override _write(chunk: Buffer, _encoding: string, done: () => void): void {
    this.#take([chunk], done);
  }

  override _writev(chunks: { chunk: Buffer }[], done: () => void): void {
    this.#take(
      chunks.map(({ chunk }) => chunk),
      done,
    );
  }

  /** Accepts the pending write and all later ones. */
  unblock(): void {
    this.isOpen = true;
    this.#blocked?.();
    this.#blocked = null;
  }

  get ids(): readonly number[] {
    return this.frames.map(({ id }) => id);
  }

  #take(chunks: readonly Buffer[], done: () => void): void {
    this.writes += 1;
    const accept = (): void => {
      for (const chunk of chunks) {
        this.frames.push(...this.#reader.push(Uint8Array.from(chunk)));
      }
      done();
    };
    if (this.isOpen) {
      accept();
    } else {
      this.#blocked = accept;
    }
  }
}

function frame(
  id: number,
  bytes: number,
): { readonly type: 'message'; readonly id: number; readonly body: Uint8Array[] } {
  return { type: 'message', id, body: [new Uint8Array(bytes)] };
}

async function tick(): Promise<void> {
  await new Promise((resolve) => setImmediate(resolve));
}

describe('FrameWriter', () => {
  test('writeFirst sends the first frame of a tick at once, and the others together', async () => {
    const socket = new SlowSocket();
    const writer = new FrameWriter(socket, { maxQueueBytes: 100_000 });
    for (const id of [1, 2, 3]) {
      writer.writeFirst('small', frame(id, 10));
    }
    assert.deepEqual(socket.ids, [1]);
    await tick();
    assert.deepEqual([socket.ids, socket.writes], [[1, 2, 3], 2]);
  });

  test('does not report the frames behind a failed write as written', async (t) => {
    const socket = new SlowSocket().on('error', () => undefined);
    t.mock.method(socket, '_write', () => void socket.destroy(new Error('broken pipe')));
    const writer = new FrameWriter(socket, { maxQueueBytes: 100_000 });
    const written: number[] = [];
    for (const id of [1, 2, 3]) {
      writer.write('large', frame(id, 2000), () => written.push(id));
    }
    await tick();
    assert.deepEqual(written, [1]);
  });

  test('sends all small frames of a tick in one write, in order', async () => {
    const socket = new SlowSocket();
    const writer = new FrameWriter(socket, { maxQueueBytes: 100_000 });
    for (let id = 1; id <= 50; id += 1) {
      assert.equal(writer.write('small', frame(id, 40)), true);
    }
    assert.equal(socket.writes, 0);
    await tick();
    assert.equal(socket.writes, 1);
    assert.deepEqual(
      socket.ids,
      Array.from({ length: 50 }, (_, index) => index + 1),
    );
  });

  test('lets each small frame wait behind at most one large frame', async () => {
    const socket = new SlowSocket();
    socket.isOpen = false;
    const writer = new FrameWriter(socket, { maxQueueBytes: 100_000 });
    for (const id of [1, 2, 3]) {
      writer.write('large', frame(id, 5000));
    }
    await tick();
    for (const id of [8, 9]) {
      writer.write('small', frame(id, 40));
      await tick();
    }
    socket.unblock();
    await tick();
    assert.deepEqual(socket.ids, [1, 8, 9, 2, 3]);
  });

  test('keeps large frames in order and holds them while the socket is full', async () => {
    const socket = new SlowSocket();
    socket.isOpen = false;
    const writer = new FrameWriter(socket, { maxQueueBytes: 1_000_000 });
    const written: number[] = [];
    for (let id = 1; id <= 20; id += 1) {
      writer.write('large', frame(id, 2000), () => written.push(id));
    }
    await tick();
    assert.deepEqual(written, [1], 'nothing is handed to a full socket');
    for (let id = 1; id <= 20; id += 1) {
      socket.unblock();
      await tick();
    }
    assert.deepEqual(
      socket.ids,
      Array.from({ length: 20 }, (_, index) => index + 1),
    );
    assert.deepEqual(written, socket.ids);
  });

  test('bounds the queue in bytes, always accepts one frame, and reserves space for small frames', async () => {
    const socket = new SlowSocket();
    socket.isOpen = false;
    const writer = new FrameWriter(socket, { maxQueueBytes: 10_000 });
    assert.equal(writer.write('large', frame(1, 50_000)), true, 'larger than the queue, but alone');
    await tick();
    assert.equal(writer.write('large', frame(2, 10)), false);
    assert.equal(writer.write('small', frame(3, 10)), true, 'a full queue of appends drops no heartbeat');
    let id = 4;
    while (writer.write('small', frame(id, 10_000))) {
      id += 1;
      assert.ok(id < 200, 'small frames are bounded too');
    }
    socket.unblock();
    await tick();
    assert.equal(writer.waitingBytes, 0);
    assert.equal(writer.write('large', frame(500, 10)), true);
  });

  test('rejects writes and drops queued frames after close', async () => {
    const socket = new SlowSocket();
    const writer = new FrameWriter(socket, { maxQueueBytes: 10_000 });
    writer.write('small', frame(1, 10));
    writer.close();
    assert.equal(writer.write('small', frame(2, 10)), false);
    await tick();
    assert.deepEqual(socket.ids, []);
  });
});
