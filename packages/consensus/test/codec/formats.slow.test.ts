import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import {
  beginChecksummed,
  CHECKSUMMED_FORMATS,
  type ChecksummedKind,
  finishChecksummed,
} from '../../src/codec/checksummed-bytes.ts';
import {
  assertCorruptionIsRejected,
  assertForgeryIsRejectedOrValid,
  assertRejected,
  toHex,
  withRightChecksum,
} from './corruption.ts';
import { formats } from './formats.ts';

for (const format of formats) {
  describe(`encoding of ${format.name}`, () => {
    test('round-trips every value', async () => {
      await fc.assert(
        fc.property(format.values, (value) => {
          assert.deepStrictEqual(format.decode(format.encode(value)), value);
        }),
        { numRuns: 100 },
      );
    });

    test('reads a value from the middle of a larger buffer', async () => {
      await fc.assert(
        fc.property(format.values, fc.nat(9), (value, before) => {
          const bytes = format.encode(value);
          const larger = Buffer.alloc(before + bytes.byteLength + 5, 0xee);
          larger.set(bytes, before);
          assert.deepStrictEqual(format.decode(larger.subarray(before, before + bytes.byteLength)), value);
        }),
      );
    });

    test('rejects every truncation, every flipped bit and every extra byte', async () => {
      await fc.assert(
        fc.property(format.values, (value) => assertCorruptionIsRejected(format.encode(value), format)),
        { numRuns: 10 },
      );
    });

    test('rejects lengths beyond the end even if the checksum is valid', async () => {
      await fc.assert(
        fc.property(format.values, fc.constantFrom(0xffff_ffff, 0x7fff_ffff, 0x0100_0000), (value, length) => {
          const bytes = format.encode(value);
          for (let at = 6; at + 4 <= bytes.byteLength; at++) {
            const forged = Uint8Array.from(bytes);
            new DataView(forged.buffer).setUint32(at, length, true);
            assertForgeryIsRejectedOrValid(withRightChecksum(forged), format);
          }
        }),
        { numRuns: 8 },
      );
    });

    test('either rejects forged bytes with a valid checksum or re-encodes them identically', async () => {
      const corruptions = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { minLength: 1, maxLength: 4 });
      await fc.assert(
        fc.property(format.values, corruptions, fc.nat(3), (value, changes, cut) => {
          const bytes = Uint8Array.from(format.encode(value));
          for (const [at, byte] of changes) {
            bytes[at % bytes.byteLength] = byte;
          }
          assertForgeryIsRejectedOrValid(withRightChecksum(bytes.subarray(0, bytes.byteLength - cut)), format);
        }),
        { numRuns: 150 },
      );
    });

    test('throws only its typed error for random bytes', async () => {
      await fc.assert(
        fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => assertRejected(bytes, format, toHex(bytes))),
        { numRuns: 100 },
      );
    });

    test('rejects the encoding of every other kind', () => {
      for (const kind of Object.keys(CHECKSUMMED_FORMATS) as ChecksummedKind[]) {
        if (kind !== format.name) {
          assertRejected(finishChecksummed(beginChecksummed(kind)), format, kind);
        }
      }
    });
  });
}

describe('format versions', () => {
  for (const format of formats) {
    test(`rejects another version of the ${format.name}, and names that version`, async () => {
      // The checksum of a message does not cover its entries, so pick a value that is checksummed as a whole.
      const bytes = (await fc.sample(format.values, { numRuns: 100, seed: 1 }))
        .map((value) => Uint8Array.from(format.encode(value)))
        .find((encoded) => toHex(encoded) === toHex(withRightChecksum(encoded)));
      assert.ok(bytes !== undefined);
      assert.equal(bytes[5], 1);
      bytes[5] = 2;
      assert.throws(
        () => format.decode(withRightChecksum(bytes)),
        (error) => error instanceof format.error && /format version 2, .* only version 1/.test(error.message),
      );
    });
  }
});
