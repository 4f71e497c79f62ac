import assert from 'node:assert/strict';
import { test } from 'node:test';
import { crc32 } from 'node:zlib';
import { cacheCrc, combineCrcs, crcIn, crcOf } from '../../src/codec/crc.ts';
import { decodeEntries, encodeEntries, recordOf } from '../../src/codec/record.ts';
import { normalEntry } from '../../src/core/entry.ts';
import { logId } from '../../src/core/ids.ts';

test('computes the same checksum as zlib for a range of any length', () => {
  const bytes = Uint8Array.from({ length: 300 }, (_, at) => at * 167);
  for (let end = 3, previous = 0; end <= bytes.length; end += 1) {
    const expected = crc32(bytes.subarray(3, end), previous);
    assert.equal(crcIn(bytes, 3, end, previous), expected);
    previous = expected;
  }
});

const bytesOf = (length: number): Uint8Array => Uint8Array.from({ length }, (_, at) => at * 167 + (at >> 8));

test('combines two checksums into the checksum of the concatenated chunks', () => {
  const bytes = bytesOf(2 ** 21 + 7);
  for (const length of [0, 1, 2, 255, 256, 4097, 65_535, 2 ** 20 - 1, 2 ** 21]) {
    const [first, second] = [bytes.subarray(0, 7), bytes.subarray(7, 7 + length)];
    assert.equal(combineCrcs(crc32(first), crc32(second), length), crc32(bytes.subarray(0, 7 + length)));
  }
});

test('reads bytes with a cached checksum only once, whatever precedes them', () => {
  const bytes = bytesOf(5000);
  let readCount = 0;
  cacheCrc(bytes, (noted) => {
    readCount += 1;
    return crc32(noted);
  });
  assert.deepEqual([crcOf([bytes]), crcOf([bytes], 99), readCount], [crc32(bytes), crc32(bytes, 99), 1]);
});

test('computes the correct checksum for encoded and decoded entries', () => {
  for (const sizes of [[10], [3000, 0, 70_000], Array.from({ length: 90 }, (_, at) => at)]) {
    const entries = sizes.map((size, at) => normalEntry(logId(1, at + 1), 5, bytesOf(size)));
    const decoded = decodeEntries(encodeEntries(entries), entries.length);
    for (const bytes of [...entries, ...decoded].map(recordOf)) {
      assert.equal(crcOf([bytes], 7), crc32(bytes, 7));
    }
  }
});
