import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { BusyError, IndeterminateError, ProtocolError } from '../../../src/base/errors.ts';
import { BATCH_REQUESTS_MAX } from '../../../src/codec/batch.ts';
import { decodeReply, decodeRequest, encodeRequest, METHODS } from '../../../src/codec/rpc/methods.ts';
import { encodeBody, json } from '../../../src/codec/rpc/schema.ts';
import { undeliverableError } from '../../../src/node/rpc/server.ts';
import { COMPACT_SAMPLES, ENCODED_SAMPLES, SAMPLES } from './samples.ts';

/** Adds a field to each object in the JSON of a body, as a newer peer might. A body without JSON stays as it is. */
function withAddedFields(body: Uint8Array): Uint8Array {
  const bytes = Buffer.from(body);
  const end = 4 + bytes.readUInt32LE();
  if (end === 4) {
    return body;
  }
  const add = (_key: string, value: unknown) => (value?.constructor === Object ? { ...value, added: [1] } : value);
  return Buffer.concat([encodeBody(json, JSON.parse(bytes.toString('utf8', 4, end), add)), bytes.subarray(end)]);
}

const withoutAdded = (value: unknown): string =>
  JSON.stringify(value, (key, each) => (key === 'added' ? undefined : each));

for (const { method, request, reply } of ENCODED_SAMPLES) {
  describe(method, () => {
    test('decodes its request and result unchanged', () => {
      assert.deepEqual([decodeRequest(method, request.body), decodeReply(method, reply).result], SAMPLES[method]);
    });

    test('ignores unknown fields in a response, and rejects them in a request unless that is a report', () => {
      // Free JSON, such as a status, keeps the field.
      assert.equal(withoutAdded(decodeReply(method, withAddedFields(reply))), withoutAdded(decodeReply(method, reply)));
      const extended = withAddedFields(request.body);
      if (method === 'report') {
        assert.deepEqual(decodeRequest(method, extended), SAMPLES.report[0]);
      } else if (extended !== request.body) {
        assert.throws(() => decodeRequest(method, extended), /unknown field "added"/);
      }
    });

    test('rejects a truncated request, trailing bytes and other fields', () => {
      const { body } = request;
      for (const invalid of [body.subarray(0, -1), Buffer.concat([body, Buffer.of(0)]), encodeBody(json, { x: 1 })]) {
        assert.throws(() => decodeRequest(method, invalid), ProtocolError);
      }
    });

    test('reports an undeliverable response as safe to retry only if it is idempotent', () => {
      const error = { code: 'APPLY_FAILED', message: 'failed', details: {} };
      for (const response of [{ type: 'ok', body: reply } as const, { type: 'failed', error } as const]) {
        const { retry } = undeliverableError(method, response, new BusyError('maxQueueBytes', 'queue full'));
        assert.equal(retry, METHODS[method].idempotent ? 'safe' : 'unsafe');
      }
    });
  });
}

test('reports the log ID of an applied proposal whose response is undeliverable', () => {
  const sample = ENCODED_SAMPLES.find(({ method }) => method === 'propose');
  assert.ok(sample !== undefined);
  const response = { type: 'ok', body: sample.reply } as const;
  const error = undeliverableError('propose', response, new BusyError('maxQueueBytes', 'queue full'));
  assert.ok(error instanceof IndeterminateError);
  assert.deepEqual([error.logId, error.isApplied], [SAMPLES.propose[1].logId, true]);
});

test('sends payloads raw, after the JSON', () => {
  const { body } = encodeRequest('call', { payload: Uint8Array.of(1, 255) }, 1000);
  assert.equal(Buffer.from(body).toString('latin1'), '\x0d\0\0\0{"payload":2}\x01\xff');
});

test('encodes the usual proposals and queries, and the replies of the leader, without JSON', () => {
  const hex = COMPACT_SAMPLES.flatMap(({ request, reply }) => [request.body, reply]).map((bytes) =>
    Buffer.from(bytes).toString('hex'),
  );
  const start = '0000000001000000ff';
  assert.deepEqual(hex, [start, `${start}02000000000000000300000000000000`, start, start]);
  for (const { method, request, reply, values } of COMPACT_SAMPLES) {
    assert.deepEqual(decodeRequest(method, request.body), values.request);
    assert.deepEqual(decodeReply(method, reply), { result: values.result, leader: null });
    assert.throws(() => decodeRequest(method, request.body.subarray(0, -1)), ProtocolError);
    assert.throws(() => decodeRequest('call', request.body), ProtocolError);
  }
});

test('rejects an empty batch, and one with more than BATCH_REQUESTS_MAX requests', () => {
  for (const count of [0, BATCH_REQUESTS_MAX + 1]) {
    const { body } = encodeRequest('forward', { ...SAMPLES.forward[0], count }, 1000);
    assert.throws(() => decodeRequest('forward', body), ProtocolError);
  }
});

test('names the invalid field', () => {
  assert.throws(() => decodeRequest('removeMember', encodeBody(json, { id: 0 })), /id must be a node ID/);
});
