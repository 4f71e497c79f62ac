import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { CorruptionError } from '../../src/base/errors.ts';
import {
  allocatePayload,
  decodeEntries,
  decodeRecord,
  encodeRecord,
  MAX_RECORD_BYTES,
  RECORD_HEADER_BYTES,
  recordOf,
} from '../../src/codec/record.ts';
import { blankEntry, type Entry, membershipEntry, normalEntry } from '../../src/core/entry.ts';
import { logId } from '../../src/core/ids.ts';
import { EMPTY_MEMBERSHIP } from '../../src/core/membership/membership.ts';
import { entries } from './arbitraries.ts';
import {
  assertBitFlipsAreRejected,
  assertCorruptionIsRejected,
  assertForgeryIsRejectedOrValid,
  assertRejected,
  join,
  withRightChecksum,
} from './corruption.ts';

const rejection = {
  error: CorruptionError,
  decode: (bytes: Uint8Array): unknown => {
    const { entry, nextOffset } = decodeRecord(bytes, 0);
    if (nextOffset !== bytes.byteLength) {
      throw new CorruptionError('more than one record');
    }
    return entry;
  },
  encode: (value: unknown): Uint8Array => encodeRecord(value as Entry),
};

function payloadEntry(size: number): Entry {
  return normalEntry({ term: 3, index: 7 }, 1000, new Uint8Array(size).fill(0xab));
}

describe('a log record', () => {
  test('round-trips every entry', async () => {
    await fc.assert(
      fc.property(entries, (entry) => {
        assert.deepStrictEqual(rejection.decode(encodeRecord(entry)), entry);
      }),
      { numRuns: 150 },
    );
  });

  test('round-trips log IDs and timestamps up to 2^53 - 1, and empty payloads', () => {
    const id = { term: Number.MAX_SAFE_INTEGER, index: Number.MAX_SAFE_INTEGER };
    for (const entry of [
      normalEntry(id, Number.MAX_SAFE_INTEGER, new Uint8Array(0)),
      blankEntry({ term: 0, index: 1 }, 0),
      membershipEntry(id, 0, EMPTY_MEMBERSHIP),
    ]) {
      assert.deepStrictEqual(rejection.decode(encodeRecord(entry)), entry);
    }
  });

  test('is rejected for every truncation, every flipped bit and every extra byte', async () => {
    await fc.assert(
      fc.property(entries, (entry) => assertCorruptionIsRejected(encodeRecord(entry), rejection)),
      { numRuns: 50 },
    );
    assertBitFlipsAreRejected(encodeRecord(payloadEntry(70_000)), rejection);
  });

  test('with a forged checksum is either rejected or re-encoded identically', async () => {
    const corruptions = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { minLength: 1, maxLength: 4 });
    await fc.assert(
      fc.property(entries, corruptions, (entry, changes) => {
        const bytes = Uint8Array.from(encodeRecord(entry));
        for (const [at, byte] of changes) {
          bytes[at % bytes.byteLength] = byte;
        }
        assertForgeryIsRejectedOrValid(withRightChecksum(bytes), rejection);
      }),
      { numRuns: 300 },
    );
  });

  test('is rejected for a length beyond the end before anything is read or allocated', () => {
    for (const length of [71, 0x7fff_ffff, 0xffff_ffff, MAX_RECORD_BYTES - RECORD_HEADER_BYTES + 1]) {
      const bytes = Uint8Array.from(encodeRecord(payloadEntry(70)));
      new DataView(bytes.buffer).setUint32(8, length, true);
      assertRejected(withRightChecksum(bytes), rejection, `length ${length}`);
    }
  });

  test('reports the offset of the corruption', () => {
    const bytes = join([encodeRecord(payloadEntry(10)), encodeRecord(payloadEntry(20))]);
    const second = RECORD_HEADER_BYTES + 10;
    bytes[bytes.byteLength - 1] = 0;
    assert.equal(decodeRecord(bytes, 0).nextOffset, second);
    assert.throws(() => decodeRecord(bytes, second), /corrupt log record: at byte 46: checksum mismatch: computed 0x/);
  });

  test('has a format version, and is rejected with that number for another version', () => {
    const bytes = Uint8Array.from(encodeRecord(payloadEntry(10)));
    assert.equal(bytes[4], 1);
    bytes[4] = 2;
    assert.throws(
      () => decodeRecord(withRightChecksum(bytes), 0),
      (error) => error instanceof CorruptionError && /version 2, .* version 1/.test(error.message),
    );
  });

  test('is decoded with a payload that is a plain Uint8Array view, even of a Buffer', () => {
    const bytes = Buffer.from(encodeRecord(payloadEntry(10)));
    const { payload } = decodeRecord(bytes, 0).entry;
    assert.equal(Object.getPrototypeOf(payload), Uint8Array.prototype);
    assert.equal(payload.buffer, bytes.buffer);
    assert.equal(payload.byteOffset, bytes.byteOffset + RECORD_HEADER_BYTES);
  });

  test('cannot be encoded from an entry that would not round-trip', () => {
    const id = { term: 1, index: 1 };
    const payload = Uint8Array.of(1);
    const wrong: Entry[] = [
      normalEntry({ term: 1, index: 0 }, 0, payload),
      normalEntry({ term: -1, index: 1 }, 0, payload),
      normalEntry({ term: 1, index: 2 ** 53 }, 0, payload),
      normalEntry(id, 0.5, payload),
      normalEntry(id, Number.NaN, payload),
      { ...blankEntry(id, 0), payload },
      { ...membershipEntry(id, 0, EMPTY_MEMBERSHIP), membership: null },
      { ...normalEntry(id, 0, payload), membership: EMPTY_MEMBERSHIP },
      { ...normalEntry(id, 0, payload), payload: { byteLength: MAX_RECORD_BYTES } as Uint8Array },
    ];
    for (const entry of wrong) {
      assert.throws(() => encodeRecord(entry), RangeError);
    }
  });
});

describe('a batch of records', () => {
  const batches = fc.array(entries, { maxLength: 12 });

  test('round-trips its entries, and requires the exact count', async () => {
    await fc.assert(
      fc.property(batches, (batch) => {
        const bytes = join(batch.map(encodeRecord));
        assert.deepStrictEqual(decodeEntries(bytes, batch.length), batch);
        assert.throws(() => decodeEntries(bytes, batch.length + 1), CorruptionError);
        if (batch.length > 0) {
          assert.throws(() => decodeEntries(bytes, batch.length - 1), CorruptionError);
        }
      }),
    );
  });

  test('is rejected for every truncation, every flipped bit and every extra byte', async () => {
    await fc.assert(
      fc.property(fc.array(entries, { minLength: 1, maxLength: 4 }), (batch) =>
        assertCorruptionIsRejected(join(batch.map(encodeRecord)), {
          error: CorruptionError,
          decode: (bytes) => decodeEntries(bytes, batch.length),
        }),
      ),
      { numRuns: 20 },
    );
  });
});

describe('the record of an entry', () => {
  test('is encoded once, and not at all for a decoded entry', () => {
    const entry = payloadEntry(100);
    assert.equal(recordOf(entry), recordOf(entry));
    const received = Uint8Array.from(recordOf(entry));
    assert.equal(decodeEntries(received, 1).map(recordOf)[0]?.buffer, received.buffer);
  });

  test('shares the memory of an allocated payload, but only for the first entry with that payload', () => {
    const payload = allocatePayload(10_000).fill(7);
    const attempts = [normalEntry(logId(1, 5), 0, payload, 3), normalEntry(logId(2, 9), 0, payload, 3)];
    const records = attempts.map(recordOf);
    assert.deepEqual(
      records.map(({ buffer, byteOffset }) => buffer === payload.buffer && byteOffset < payload.byteOffset),
      [true, false],
    );
    assert.deepEqual(
      records.map((record) => decodeRecord(record, 0).entry),
      attempts,
    );
  });
});
