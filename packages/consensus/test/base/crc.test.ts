import assert from 'node:assert/strict';
import { test } from 'node:test';
import { crc32 } from 'node:zlib';
import { crcIn, crcOfChecksums } from '../../src/base/crc.ts';

test('computes the same checksum as zlib for a range of any length', () => {
  const bytes = Uint8Array.from({ length: 300 }, (_, at) => at * 167);
  for (let end = 3, previous = 0; end <= bytes.length; end += 1) {
    const expected = crc32(bytes.subarray(3, end), previous);
    assert.equal(crcIn(bytes, 3, end, previous), expected);
    previous = expected;
  }
});

test('binds records to each other by their leading checksums alone', () => {
  const records = [Uint8Array.of(1, 2, 3, 4, 5), Uint8Array.of(6, 7, 8, 9, 10, 11)];
  assert.equal(crcOfChecksums(records, 7), crc32(Uint8Array.of(1, 2, 3, 4, 6, 7, 8, 9), 7));
});
