import assert from 'node:assert/strict';
import { test } from 'node:test';
import { crc32 } from 'node:zlib';
import { crcIn } from '../../src/codec/crc.ts';

test('the checksum of a range of any length is that of zlib', () => {
  const bytes = Uint8Array.from({ length: 300 }, (_, at) => at * 167);
  for (let end = 3, previous = 0; end <= bytes.length; end += 1) {
    const expected = crc32(bytes.subarray(3, end), previous);
    assert.equal(crcIn(bytes, 3, end, previous), expected);
    previous = expected;
  }
});
