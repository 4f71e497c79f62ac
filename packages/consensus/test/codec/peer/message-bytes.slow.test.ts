// Covers log IDs up to `COUNTER_MAX`, and fields that are empty or absent.

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { crc32 } from 'node:zlib';
import { fc } from '../../../../../test/support/fast-check.ts';
import { ProtocolError } from '../../../src/base/errors.ts';
import { decodeMessage, encodeMessage, MESSAGE_TYPES } from '../../../src/codec/peer/message-bytes.ts';
import { recordOf } from '../../../src/codec/record.ts';
import { blankEntry, type Entry, normalEntry } from '../../../src/core/entry.ts';
import { COUNTER_MAX } from '../../../src/core/ids.ts';
import type { AppendRequest, Message } from '../../../src/core/message.ts';
import { messages } from '../arbitraries.ts';
import { assertForgeryIsRejectedOrValid, assertRejected, join } from '../corruption.ts';

const APPEND_HEADER_BYTES = 63;
const MAX = COUNTER_MAX;

const rejection = {
  error: ProtocolError,
  decode: decodeMessage,
  encode: (value: unknown): Uint8Array => join(encodeMessage(value as Message)),
};

function append(entries: readonly Entry[], fields: Partial<AppendRequest> = {}): AppendRequest {
  const prevLogId = { term: 2, index: 10 };
  return { type: 'append-request', term: 5, epoch: 3, round: 4, prevLogId, entries, commitIndex: 9, ...fields };
}

function entry(term: number, index: number, size = 0): Entry {
  return normalEntry({ term, index }, 1000, new Uint8Array(size).fill(index));
}

function withChecksummedHeader(bytes: Uint8Array): Uint8Array {
  const forged = Uint8Array.from(bytes);
  new DataView(forged.buffer).setUint32(0, crc32(forged.subarray(4, APPEND_HEADER_BYTES)), true);
  return forged;
}

describe('message encoding', () => {
  test('round-trips log IDs up to COUNTER_MAX, and absent hints', () => {
    const lastLogId = { term: MAX, index: MAX };
    const none = { term: 0, index: 0 };
    const extremes: Message[] = [
      { type: 'vote-request', term: MAX, lastLogId, transfer: true },
      { type: 'pre-vote-response', term: 0, lastLogId: none, granted: false, lostUpTo: null },
      append([blankEntry(lastLogId, MAX)], { term: MAX, prevLogId: { term: MAX, index: MAX - 1 }, commitIndex: MAX }),
      append([], { prevLogId: none, term: 0, epoch: 0, round: 0, commitIndex: 0 }),
      {
        type: 'append-response',
        term: MAX,
        epoch: MAX,
        round: MAX,
        prevIndex: MAX,
        success: false,
        matchIndex: 0,
        conflictHint: lastLogId,
        lastIndex: MAX,
        promiseMs: 1000,
      },
      {
        type: 'append-response',
        term: 1,
        epoch: 1,
        round: 1,
        prevIndex: 0,
        success: true,
        matchIndex: 1,
        conflictHint: null,
        lastIndex: 1,
        promiseMs: 1000,
      },
    ];
    for (const message of extremes) {
      assert.deepStrictEqual(decodeMessage(join(encodeMessage(message))), message);
    }
  });

  test('rejects counters that are large enough for a node to overflow them', () => {
    const beyond = MAX + 1;
    const lastLogId = { term: 1, index: 1 };
    const hostile: Message[] = [
      { type: 'timeout-now', term: beyond },
      { type: 'vote-request', term: 1, lastLogId: { term: 1, index: beyond }, transfer: false },
      { type: 'vote-response', term: 1, lastLogId, granted: true, clockMs: beyond, lostUpTo: null, clusterClockMs: 0 },
      {
        type: 'heartbeat-request',
        term: Number.MAX_SAFE_INTEGER,
        epoch: 1,
        round: 1,
        commitIndex: 0,
        leaderCommitIndex: 0,
        acknowledged: { term: 0, index: 0 },
        recovery: null,
        clusterClockMs: 0,
      },
      append([], { prevLogId: { term: 1, index: beyond } }),
      append([blankEntry({ term: 5, index: 11 }, beyond)]),
    ];
    for (const message of hostile) {
      assertRejected(rejection.encode(message), rejection, message.type);
    }
  });

  test('reuses the log records of an append without copying them', () => {
    const entries = Array.from({ length: 300 }, (_, i) => entry(5, 11 + i, 256));
    const chunks = encodeMessage(append(entries));
    assert.equal(chunks.length, 301);
    assert.ok(entries.every((entry, at) => chunks[1 + at] === recordOf(entry)));
    assert.equal(encodeMessage(append(entries, { epoch: 8 }))[1], chunks[1]);
    const received = join(chunks);
    const message = decodeMessage(received);
    assert.deepStrictEqual(message, append(entries));
    assert.ok(message.type === 'append-request');
    for (const { payload } of message.entries) {
      assert.equal(payload.buffer, received.buffer);
    }
    assert.ok(message.entries.every((entry) => recordOf(entry).buffer === received.buffer));
  });

  test('rejects entries with a gap or a decreasing term', () => {
    const wrong: AppendRequest[] = [
      append([entry(5, 12)]),
      append([entry(5, 10)]),
      append([entry(5, 11), entry(5, 13)]),
      append([entry(5, 11), entry(5, 11)]),
      append([entry(1, 11)]),
      append([entry(4, 11), entry(3, 12)]),
      append([entry(6, 11)]),
    ];
    for (const message of wrong) {
      assertRejected(rejection.encode(message), rejection, JSON.stringify(message.entries.map(({ logId }) => logId)));
    }
  });

  test('rejects an entry count or length that does not match the bytes', () => {
    const bytes = rejection.encode(append([entry(5, 11, 20), entry(5, 12, 20)]));
    const countAt = APPEND_HEADER_BYTES - 8;
    const lengthAt = APPEND_HEADER_BYTES - 4;
    for (const at of [countAt, lengthAt]) {
      for (const value of [0, 1, 3, 0x7fff_ffff, 0xffff_ffff]) {
        const forged = Uint8Array.from(bytes);
        new DataView(forged.buffer).setUint32(at, value, true);
        assertRejected(withChecksummedHeader(forged), rejection, `${value} at ${at}`);
      }
    }
  });

  test('either rejects a forged append header or re-encodes it identically', async () => {
    const appends = messages.filter((message) => message.type === 'append-request' && message.entries.length > 0);
    await fc.assert(
      fc.property(appends, fc.nat(APPEND_HEADER_BYTES - 1), fc.nat(255), (message, at, byte) => {
        const bytes = Uint8Array.from(rejection.encode(message));
        bytes[at] = byte;
        assertForgeryIsRejectedOrValid(withChecksummedHeader(bytes), rejection);
      }),
      { numRuns: 500 },
    );
  });

  test('names the corrupt record in its error', () => {
    const bytes = rejection.encode(append([entry(5, 11, 20), entry(5, 12, 20)]));
    bytes[bytes.byteLength - 1] = 0;
    assert.throws(
      () => decodeMessage(bytes),
      (error) =>
        error instanceof ProtocolError &&
        /entries in append request: at byte 56: checksum mismatch/.test(error.message),
    );
  });

  test('rejects an unknown message type', () => {
    const bytes = Uint8Array.from(rejection.encode({ type: 'timeout-now', term: 1 }));
    bytes[6] = Math.max(...Object.values(MESSAGE_TYPES)) + 1;
    new DataView(bytes.buffer).setUint32(0, crc32(bytes.subarray(4)), true);
    assert.throws(
      () => decodeMessage(bytes),
      (error) => error instanceof ProtocolError && /unknown type 12/.test(error.message),
    );
  });

  test('throws for values that would not round-trip', () => {
    for (const term of [-1, 0.5, Number.NaN, 2 ** 53]) {
      assert.throws(() => encodeMessage({ type: 'timeout-now', term }), RangeError);
    }
  });
});
