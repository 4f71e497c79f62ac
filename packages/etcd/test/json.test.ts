import assert from 'node:assert/strict';
import { test } from 'node:test';
import { metadataOf } from '../src/services/http/json-gateway.ts';
import { jsonToBinary, splitObjects } from '../src/wire/json.ts';
import { methodsOf } from '../src/wire/schema.ts';

function parsePut(text: string): { readonly key?: Buffer; readonly lease?: bigint; readonly prevKv?: boolean } {
  const codec = methodsOf('etcdserverpb.KV').get('Put')?.request;
  assert.ok(codec !== undefined);
  return codec.decode(jsonToBinary(codec, text));
}

test('reads all 64 bits of a number, with or without quotes', () => {
  for (const lease of [7587869487163421701n, 2n ** 53n + 1n, 2n ** 63n - 1n, -(2n ** 63n)]) {
    assert.deepEqual([parsePut(`{"lease": ${lease}}`).lease, parsePut(`{"lease":"${lease}"}`).lease], [lease, lease]);
  }
  assert.equal(parsePut('{"key": "12345678901234567890"}').key?.toString('base64'), '12345678901234567890');
});

test('does not round a number with a fraction or an exponent', () => {
  for (const text of ['7587869487163421701.0', '7.587869487163421701e18', '0.07587869487163421701E+20']) {
    assert.equal(parsePut(`{"lease": ${text}}`).lease, 7587869487163421701n, text);
  }
  assert.equal(parsePut('{"lease": -90071992547409930e-1}').lease, -9007199254740993n);
  assert.equal(parsePut('{"lease": 9.1e18}').lease, 9_100_000_000_000_000_000n);
  assert.throws(() => parsePut('{"lease": 7587869487163421701.5}'), /not an integer/);
  assert.throws(() => parsePut('{"lease": 1e30}'), Error);
});

test('accepts both spellings of a field, and ignores unknown fields', () => {
  assert.deepEqual([parsePut('{"prev_kv": true}').prevKv, parsePut('{"prevKv": true, "x": 1}').prevKv], [true, true]);
});

test('rejects values of the wrong type or range, and repeated fields', () => {
  const fields = [
    ...['"key": "not base64!"', '"key": 1', '"key": 12345678901234567890', '"prev_kv": "yes"', '"lease": 1.5'],
    ...['"lease": "x"', '"lease": 9223372036854775808', '"prev_kv": true, "prevKv": true', '"lease": 1, "lease": 2'],
  ];
  for (const text of [...fields.map((field) => `{${field}}`), '[]', '{']) {
    assert.throws(() => parsePut(text), Error, text);
  }
});

test('splits concatenated objects only outside strings', () => {
  assert.deepEqual(splitObjects('{"a":"}{\\""}{"b":{}}\n'), ['{"a":"}{\\""}', '{"b":{}}']);
  assert.deepEqual(splitObjects('{} x'), ['{}', ' x']);
});

test('passes on the metadata headers and the authorization of a request, and no others', () => {
  const headers = { 'grpc-metadata-hasleader': 'true', authorization: 'a', token: 'b', host: 'c' };
  assert.deepEqual(metadataOf(headers), { hasleader: 'true', authorization: 'a' });
});

test('refuses a quoted 64-bit integer with a fraction or an exponent, at any depth', () => {
  const txn = methodsOf('etcdserverpb.KV').get('Txn')?.request ?? assert.fail();
  for (const text of ['"1.234567890123456789e18"', '"7587869487163421701.0"', '"1\\u00453"']) {
    assert.throws(() => parsePut(`{"lease": ${text}}`), /lease must be an integer without a fraction/);
    assert.throws(() => jsonToBinary(txn, `{"success": [{"request_put": {"lease": ${text}}}]}`), /without a fraction/);
    assert.throws(() => jsonToBinary(txn, `{"compare": [{"modRevision": ${text}}]}`), /mod_revision must be/);
  }
  assert.equal(parsePut('{"key": "1e10", "lease": null}').key?.toString('base64'), '1e10');
});
