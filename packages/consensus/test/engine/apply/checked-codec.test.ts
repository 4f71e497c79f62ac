import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { runInNewContext } from 'node:vm';
import type { Codec } from '../../../src/base/ports/codec.ts';
import { msgpackCodec } from '../../../src/data/msgpack-codec.ts';
import { CheckedCodec, validateRequest } from '../../../src/engine/apply/checked-codec.ts';

const REQUEST = { cents: 1 };
const validateWith = (result: unknown): void => validateRequest({ validate: () => result }, REQUEST);

test('accepts a request for which validate returns nothing or true, and rejects it for false', () => {
  validateWith(undefined);
  validateWith(true);
  assert.throws(() => validateWith(false), { code: 'INVALID_REQUEST', message: /validate returned false/ });
});

test('rejects a request for which validate returns a promise, of any realm', () => {
  for (const result of [
    Promise.resolve(true),
    Promise.reject(new Error('later')),
    runInNewContext('Promise.resolve()'),
  ]) {
    assert.throws(() => validateWith(result), { code: 'INVALID_REQUEST', message: /must be synchronous/ });
  }
});

test('rejects a request for which validate returns anything else, and states the rule', () => {
  const expected = { code: 'INVALID_REQUEST', message: /must throw, or return nothing or a boolean/ };
  for (const result of [null, 0, 1, '', 'bad', [], new Error('bad'), { success: false }, { success: true }, REQUEST]) {
    assert.throws(() => validateWith(result), expected, inspect(result));
  }
});

const RAW: Codec<unknown, unknown> = {
  id: 'raw/1',
  encodeRequest: (request) => Buffer.from(String(request)),
  decodeRequest: (bytes) => bytes.slice(),
  encodeResponse: () => new Uint8Array(),
  decodeResponse: () => undefined,
};

test('passes a copy to a custom codec, so that a decoded value never refers to the log', () => {
  const codec = new CheckedCodec({ ...RAW, decodeRequest: (bytes) => bytes }, {}, 100);
  const payload = Buffer.from(codec.encodeRequest('abc'));
  const decoded = codec.check(payload);
  payload.fill(0);
  assert.deepEqual(decoded, new TextEncoder().encode('abc'));
});

test('does not offer a request for reuse after a validator has seen it', () => {
  const codec = new CheckedCodec(RAW, { validate: () => true }, 100);
  assert.equal(codec.check(codec.encodeRequest('abc')), undefined);
});

test('does not read past the end of a request within a batch', () => {
  const codec = new CheckedCodec(msgpackCodec(), {}, 100);
  for (const value of ['text', { name: [1, 2.5, 300] }, 7]) {
    const bytes = codec.encodeRequest(value);
    assert.deepEqual(codec.decodeAt(Buffer.concat([bytes, bytes]), 1, bytes.byteLength), value);
    for (let end = 1; end < bytes.byteLength; end += 1) {
      assert.throws(() => codec.decodeAt(bytes, 1, end), { code: 'SERIALIZATION' });
    }
  }
});
