import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { crc32 } from 'node:zlib';
import { fc } from '../../../../../test/support/fast-check.ts';
import { ProtocolError } from '../../../src/base/errors.ts';
import {
  encodeFrame,
  FRAME_HEADER_BYTES,
  FRAME_TYPES,
  type Frame,
  FrameReader,
  type FrameType,
} from '../../../src/codec/peer/peer-frame.ts';
import { assertBitFlipsAreRejected, assertRejected, join } from '../corruption.ts';

const maxFrameBytes = 1024 * 1024;

interface Sent {
  readonly type: FrameType;
  readonly id: number;
  readonly body: readonly Uint8Array[];
}

const frames: fc.Arbitrary<Sent> = fc.record({
  type: fc.constantFrom(...(Object.keys(FRAME_TYPES) as FrameType[])),
  id: fc.nat(0xffff_ffff),
  body: fc.array(fc.uint8Array({ maxLength: 3000, size: 'max' }), { maxLength: 4 }),
});

/** Splits the stream at the given offsets. */
function cut(stream: Uint8Array, places: readonly number[]): Uint8Array[] {
  const ends = [...new Set([...places.map((place) => place % (stream.byteLength + 1)), stream.byteLength])];
  ends.sort((a, b) => a - b);
  // Copy each chunk, so that the reader cannot complete a frame from memory beyond the chunk.
  return ends.map((end, i) => stream.slice(ends[i - 1] ?? 0, end));
}

function received(chunks: readonly Uint8Array[]): Frame[] {
  const reader = new FrameReader({ maxFrameBytes });
  return chunks.flatMap((chunk) => reader.push(chunk));
}

function expected(sent: readonly Sent[]): Frame[] {
  return sent.map(({ type, id, body }) => ({ type, id, body: join(body) }));
}

function streamOf(sent: readonly Sent[]): Uint8Array {
  return join(sent.flatMap((frame) => encodeFrame(frame)));
}

/** Decodes exactly one complete frame, and throws otherwise. */
function readWhole(bytes: Uint8Array): Frame[] {
  const reader = new FrameReader({ maxFrameBytes });
  const found = reader.push(bytes);
  if (found.length === 0) {
    // The reader is waiting for more bytes. Further input must then make it fail instead of returning a frame.
    found.push(...reader.push(new Uint8Array(maxFrameBytes)));
  }
  return found;
}

describe('frames', () => {
  test('round-trip regardless of chunk boundaries', async () => {
    await fc.assert(
      fc.property(fc.array(frames, { maxLength: 6 }), fc.array(fc.nat(), { maxLength: 20 }), (sent, places) => {
        assert.deepStrictEqual(received(cut(streamOf(sent), places)), expected(sent));
      }),
      { numRuns: 200 },
    );
  });

  test('are returned as soon as they are complete when fed byte by byte', () => {
    const sent: Sent[] = [
      { type: 'hello', id: 1, body: [Uint8Array.of(1, 2, 3)] },
      { type: 'hello', id: 0, body: [] },
    ];
    const reader = new FrameReader({ maxFrameBytes });
    const completedAt: number[] = [];
    streamOf(sent).forEach((byte, i) => {
      if (reader.push(Uint8Array.of(byte)).length > 0) {
        completedAt.push(i);
      }
    });
    assert.deepEqual(completedAt, [FRAME_HEADER_BYTES + 2, 2 * FRAME_HEADER_BYTES + 2]);
  });

  test('buffer no more memory than needed for a large incomplete body', (t) => {
    const body = new Uint8Array(8 * 1024 * 1024).map((_, i) => i);
    const stream = streamOf([{ type: 'request', id: 9, body: [body] }]);
    const reader = new FrameReader({ maxFrameBytes: stream.byteLength });
    const allocate = t.mock.method(Buffer, 'allocUnsafeSlow');
    const found: Frame[] = [];
    for (let at = 0; at < stream.byteLength; at += 1000) {
      found.push(...reader.push(stream.subarray(at, at + 1000)));
    }
    assert.equal(found.length, 1);
    assert.equal(Buffer.compare(found[0]?.body ?? new Uint8Array(0), body), 0);
    const allocatedBytes = allocate.mock.calls.reduce((sum, call) => sum + call.arguments[0], 0);
    assert.equal(allocatedBytes, body.byteLength);
  });

  test('are views of a chunk that contains them completely', () => {
    const stream = streamOf([{ type: 'message', id: 0, body: [new Uint8Array(100)] }]);
    const [frame] = new FrameReader({ maxFrameBytes }).push(stream);
    assert.equal(frame?.body.buffer, stream.buffer);
  });

  test('are rejected for every flipped bit, unless the body is a message, which has its own checksums', async () => {
    const others = frames.filter(({ type }) => type !== 'message');
    await fc.assert(
      fc.property(others, (sent) => {
        assertBitFlipsAreRejected(streamOf([sent]), { decode: readWhole, error: ProtocolError });
      }),
      { numRuns: 10 },
    );
  });

  test('are rejected for any flipped bit in the header, without waiting for the body', () => {
    const decode = (bytes: Uint8Array): Frame[] => new FrameReader({ maxFrameBytes }).push(bytes);
    const sent: Sent = { type: 'response', id: 7, body: [new Uint8Array(50)] };
    const bytes = join(encodeFrame(sent));
    assert.deepStrictEqual(decode(bytes), expected([sent]));
    for (let bit = 0; bit < 8 * 16; bit += 1) {
      const header = bytes.slice(0, FRAME_HEADER_BYTES);
      header[bit >>> 3] = (header[bit >>> 3] ?? 0) ^ (1 << (bit & 7));
      assertRejected(header, { decode, error: ProtocolError }, `bit ${bit} flipped`);
    }
  });

  test('are never returned when truncated', () => {
    const stream = streamOf([{ type: 'message', id: 7, body: [new Uint8Array(50).fill(1)] }]);
    for (let length = 0; length < stream.byteLength; length++) {
      assert.deepEqual(new FrameReader({ maxFrameBytes }).push(stream.slice(0, length)), []);
    }
  });

  test('are rejected from the header alone if they are too long', () => {
    const limit = FRAME_HEADER_BYTES + 10;
    const fits = streamOf([{ type: 'message', id: 7, body: [new Uint8Array(10)] }]);
    assert.equal(new FrameReader({ maxFrameBytes: limit }).push(fits).length, 1);
    const tooLong = streamOf([{ type: 'message', id: 7, body: [new Uint8Array(11)] }]);
    const decode = (bytes: Uint8Array): Frame[] => new FrameReader({ maxFrameBytes: limit }).push(bytes);
    assertRejected(tooLong.slice(0, FRAME_HEADER_BYTES), { decode, error: ProtocolError }, 'the header alone');
    assert.throws(() => decode(tooLong), /frame of 31 bytes exceeds the limit of 30 bytes/);
  });

  test('are rejected with the reason for an unknown version, magic, type, flags or group', () => {
    const reasons: [number, RegExp][] = [
      [0, /not a frame/],
      [1, /version 255/],
      [2, /unknown type 255/],
      [3, /unknown flags 255/],
      [12, /group 255, but this release supports only group 0/],
    ];
    reasons.forEach(([at, reason]) => {
      const bytes = streamOf([{ type: 'message', id: 7, body: [] }]);
      bytes[at] = 255;
      new DataView(bytes.buffer).setUint16(14, crc32(bytes.subarray(0, 14)) & 0xffff, true);
      new DataView(bytes.buffer).setUint32(16, crc32(bytes.subarray(0, 16)), true);
      assert.throws(
        () => readWhole(bytes),
        (error) => error instanceof ProtocolError && reason.test(error.message),
      );
    });
  });

  test('are no longer read after a corrupt frame', () => {
    const good = streamOf([{ type: 'message', id: 1, body: [] }]);
    const bad = Uint8Array.from(good);
    bad[FRAME_HEADER_BYTES - 1] = (bad[FRAME_HEADER_BYTES - 1] ?? 0) ^ 1;
    const reader = new FrameReader({ maxFrameBytes });
    assert.equal(reader.push(good).length, 1);
    assert.throws(() => reader.push(bad), ProtocolError);
    assert.throws(() => reader.push(good), ProtocolError);
  });

  test('are encoded as one chunk if small, and without copying a large chunk otherwise', () => {
    const small = Uint8Array.of(1);
    const large = new Uint8Array(5000);
    assert.equal(encodeFrame({ type: 'message', id: 1, body: [small, small] }).length, 1);
    const chunks = encodeFrame({ type: 'message', id: 1, body: [small, large] });
    assert.equal(chunks.length, 2);
    assert.equal(chunks[1], large);
  });

  test('have an unsigned 32-bit id', () => {
    for (const id of [-1, 0.5, Number.NaN, 2 ** 32]) {
      assert.throws(() => encodeFrame({ type: 'message', id, body: [] }), RangeError);
    }
  });

  test('have a distinct number for each type', () => {
    const numbers = Object.values(FRAME_TYPES);
    assert.equal(new Set(numbers).size, numbers.length);
  });
});

test('reassembles a long frame from chunks of any size, without copying large chunks while it is incomplete', (t) => {
  const body = Uint8Array.from({ length: 7 * 1024 * 1024 }, (_, at) => at % 251);
  const bytes = Buffer.concat(encodeFrame({ type: 'message', id: 0, body: [body] }));
  const allocated = t.mock.method(Buffer, 'allocUnsafeSlow');
  const allocatedBytes = [[65_536], [65_536, 65_536, 100, 40_000]].map((sizes) => {
    allocated.mock.resetCalls();
    const reader = new FrameReader({ maxFrameBytes: bytes.length });
    const bodies: Uint8Array[] = [];
    for (let at = 0, count = 0; at < bytes.length; count += 1) {
      const chunk = new Uint8Array(bytes.subarray(at, at + (sizes[count % sizes.length] ?? 1)));
      bodies.push(...reader.push(chunk).map((frame) => frame.body));
      at += chunk.length;
    }
    assert.deepEqual(bodies, [body]);
    return allocated.mock.calls.reduce((sum, { arguments: [size] }) => sum + size, 0);
  });
  assert.ok((allocatedBytes[0] ?? body.length) <= 2 * 1024 * 1024, `${allocatedBytes[0]} bytes were reserved`);
});

test('allows a chunk passed to onUnused to be overwritten without changing any frame that is still valid', async () => {
  const long: Sent = { type: 'message', id: 0, body: [new Uint8Array(3 * 1024 * 1024).fill(7)] };
  let copiedCount = 0;
  await fc.assert(
    fc.property(fc.array(frames, { maxLength: 4 }), fc.array(fc.nat(), { maxLength: 40 }), (some, places) => {
      const sent = places.length % 8 === 0 ? [...some, long, ...some] : some;
      const onUnused = (chunk: Uint8Array): void => {
        copiedCount += 1;
        chunk.fill(0xee);
      };
      const reader = new FrameReader({ maxFrameBytes: 4 * 1024 * 1024, onUnused });
      const found: Frame[] = [];
      for (const chunk of cut(streamOf(sent), places)) {
        reader.add(chunk);
        for (let frame = reader.next(); frame !== null; frame = reader.next()) {
          found.push(frame.type === 'message' ? { ...frame, body: frame.body.slice() } : frame);
        }
      }
      assert.deepStrictEqual(found, expected(sent));
    }),
    { numRuns: 200 },
  );
  assert.ok(copiedCount > 0);
});

test('gives up the memory of a message once the next frame is requested', () => {
  const stream = streamOf([{ type: 'message', id: 0, body: [new Uint8Array(100)] }]);
  const unusedBytes = [[], [50]].map((places) => {
    const sizes: number[] = [];
    const reader = new FrameReader({ maxFrameBytes, onUnused: ({ length }) => sizes.push(length) });
    assert.equal(cut(stream, places).flatMap((chunk) => reader.push(chunk)).length, 1);
    return sizes;
  });
  assert.deepEqual(unusedBytes, [[120], [50, 100, 70]]);
});
