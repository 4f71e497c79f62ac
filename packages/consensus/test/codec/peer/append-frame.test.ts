import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../../test/support/fast-check.ts';
import { ProtocolError } from '../../../src/base/errors.ts';
import { decodeMessage, encodeMessage } from '../../../src/codec/peer/message-bytes.ts';
import { encodeFrame, FRAME_HEADER_BYTES, FrameReader } from '../../../src/codec/peer/peer-frame.ts';
import { RECORD_HEADER_BYTES } from '../../../src/codec/record.ts';
import { normalEntry } from '../../../src/core/entry.ts';
import { logId } from '../../../src/core/ids.ts';
import type { AppendRequest, Message } from '../../../src/core/message.ts';
import { assertBitFlipsAreRejected, assertRejected, join } from '../corruption.ts';

const maxFrameBytes = 1024 * 1024;

function appendOf(term: number, sizes: readonly number[], fill = term): AppendRequest {
  const entries = sizes.map((size, i) => normalEntry(logId(term, 5 + i), 1000, new Uint8Array(size).fill(fill)));
  return { type: 'append-request', term, epoch: 1, round: 1, prevLogId: logId(1, 4), entries, commitIndex: 4 };
}

function frameOf(message: Message): Uint8Array {
  return join(encodeFrame({ type: 'message', id: 0, body: encodeMessage(message) }));
}

/** The zeros complete a frame whose length was corrupted upwards, so that the reader does not wait for more bytes. */
function decode(bytes: Uint8Array): Message[] {
  const reader = new FrameReader({ maxFrameBytes });
  const frames = reader.push(bytes);
  return (frames.length > 0 ? frames : reader.push(new Uint8Array(maxFrameBytes))).map(({ body }) =>
    decodeMessage(body),
  );
}

describe('the frame of an append', () => {
  for (const size of [10, 5000]) {
    test(`rejects intact records of ${size} bytes that were spliced in from another append`, () => {
      const own = frameOf(appendOf(4, [size, size]));
      const recordBytes = RECORD_HEADER_BYTES + size;
      const first = own.length - 2 * recordBytes;
      const others = { 'an earlier term': appendOf(2, [size, size]), 'another cluster': appendOf(4, [size, size], 9) };
      for (const [whose, other] of Object.entries(others)) {
        for (const count of [1, 2]) {
          const spliced = own.slice();
          spliced.set(frameOf(other).subarray(first, first + count * recordBytes), first);
          assertRejected(spliced, { decode, error: ProtocolError }, `${count} records of ${whose}`);
        }
      }
    });
  }

  test('rejects an intact message that was spliced in from another frame', () => {
    const spliced = frameOf(appendOf(4, [10]));
    spliced.set(frameOf(appendOf(4, [10], 9)).subarray(FRAME_HEADER_BYTES), FRAME_HEADER_BYTES);
    assertRejected(spliced, { decode, error: ProtocolError }, 'another message');
  });

  test('is rejected if a bit is flipped', async () => {
    await fc.assert(
      fc.property(fc.array(fc.nat(6000), { maxLength: 5 }), (sizes) => {
        const message = appendOf(4, sizes);
        const bytes = frameOf(message);
        assert.deepStrictEqual(decode(bytes), [message]);
        assertBitFlipsAreRejected(bytes, { decode, error: ProtocolError });
      }),
      { numRuns: 30 },
    );
  });

  test('leaves the verification of a large payload to its record', () => {
    const bytes = frameOf(appendOf(4, [4096, 4096]));
    bytes[bytes.length - 1] = 0;
    assert.equal(new FrameReader({ maxFrameBytes }).push(bytes).length, 1);
    assert.throws(() => decode(bytes), /invalid entries in append request: at byte 4132: checksum mismatch/);
  });
});
