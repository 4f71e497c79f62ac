import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ValueCodec } from '../../src/data/msgpack-codec.ts';

/** Encodes `{ [name]: 1 }` with the name as a short string, which our encoder uses only for ASCII. */
function objectWith(name: Uint8Array): Uint8Array {
  return Uint8Array.of(1, 0x81, 0xa0 + name.length, ...name, 1);
}

test('a field name that is invalid UTF-8 is rejected, whichever names were decoded before', () => {
  const codec = new ValueCodec('request');
  // For a few of these names, both encodings fall into the same slot of the cache.
  for (let number = 0; number < 5000; number += 1) {
    const name = `${number}\xc3\xa9${String.fromCharCode(0x80 + (number % 128))}`;
    assert.deepEqual(codec.decode(objectWith(Buffer.from(name))), { [name]: 1 });
    assert.throws(() => codec.decode(objectWith(Buffer.from(name, 'latin1'))), { code: 'SERIALIZATION' });
  }
});
