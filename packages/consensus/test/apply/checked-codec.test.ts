import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { runInNewContext } from 'node:vm';
import { CheckedCodec, validateRequest } from '../../src/apply/checked-codec.ts';
import { msgpackCodec } from '../../src/codec/msgpack-codec.ts';
import type { Codec } from '../../src/ports/codec.ts';

const ISSUES = [{ message: 'cents must be an integer' }];
const validateWith = (result: unknown, request: unknown = { cents: 1 }): void =>
  validateRequest({ validate: () => result }, request);

test('rejects a request for which validate returns a failure, with its message', () => {
  const error = new RangeError('cents must be an integer');
  const failures = [
    error,
    runInNewContext('new Error("cents must be an integer")'),
    'cents must be an integer',
    ISSUES,
    { success: false, error },
    { typed: false, success: false, output: {}, issues: ISSUES },
    { issues: ISSUES },
    { value: {}, error },
    { valid: false, errors: ISSUES },
  ];
  for (const result of failures) {
    assert.throws(
      () => validateWith(result),
      { code: 'INVALID_REQUEST', message: /must be an integer/ },
      inspect(result),
    );
  }
});

test('rejects a request for which validate returns a failure without a message', () => {
  for (const result of [false, null, 0, '', () => true, { success: false }, { ok: false }, { _tag: 'Left' }]) {
    assert.throws(
      () => validateWith(result),
      { code: 'INVALID_REQUEST', message: /validate returned/ },
      inspect(result),
    );
  }
  assert.throws(() => validateWith(false, false), { code: 'INVALID_REQUEST' });
  assert.throws(() => validateWith({ success: false }, { success: false }), { code: 'INVALID_REQUEST' });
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

test('rejects a request for which validate returns anything that is not a known success', () => {
  const cases = [
    [[new Error('bad')], ['set', 'key']],
    [ISSUES, [1]],
    [['bad item'], [1]],
    [{ isValid: false }, {}],
    [{ key: 'is required' }, {}],
    [{ cents: 'is negative' }, { cents: -1 }],
    [new Set(['bad']), {}],
    [{ cents: 1, currency: 'a default' }, { cents: 1 }],
  ];
  for (const [result, request] of cases) {
    assert.throws(() => validateWith(result, request), { code: 'INVALID_REQUEST' }, inspect(result));
  }
  assert.throws(() => validateWith({ cents: '1' }), /use a block body/);
});

test('accepts a request for which validate returns nothing, a success, or the parsed request', () => {
  for (const result of [undefined, true, { success: true, data: {} }, { valid: true, errors: [] }, { cents: 1 }]) {
    validateWith(result);
  }
  for (const request of ['take', 0, null, [1, 2], { error: 'a field of the request', at: new Date(1) }]) {
    validateWith(request, request);
    validateWith(structuredClone(request), request);
  }
  validateWith({ items: [{ id: 1 }] }, { items: [{ id: 1, stripped: true }], stripped: true });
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
