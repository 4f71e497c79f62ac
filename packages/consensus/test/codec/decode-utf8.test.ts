import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeUtf8 } from '../../src/data/value-reader.ts';

test('decodes any range of a Uint8Array as Buffer does', () => {
  const buffer = Buffer.from('a text that is long enough, and then größer');
  const bytes = Uint8Array.of(0, ...buffer).subarray(1);
  for (let start = 0; start <= bytes.length; start += 1) {
    for (let end = start; end <= bytes.length; end += 1) {
      assert.equal(decodeUtf8(bytes, start, end), buffer.toString('utf8', start, end));
    }
  }
});
