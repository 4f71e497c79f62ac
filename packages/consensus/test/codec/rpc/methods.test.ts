import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { BusyError, IndeterminateError, ProtocolError } from '../../../src/base/errors.ts';
import { BATCH_REQUESTS_MAX } from '../../../src/codec/batch.ts';
import { decodeReply, decodeRequest, encodeRequest, METHODS } from '../../../src/codec/rpc/methods.ts';
import { encodeBody, json } from '../../../src/codec/rpc/schema.ts';
import { undeliverableError } from '../../../src/node/rpc/server.ts';
import { COMPACT_SAMPLES, ENCODED_SAMPLES, SAMPLES } from './samples.ts';

for (const { method, request, reply } of ENCODED_SAMPLES) {
  describe(method, () => {
    test('decodes its request and result unchanged', () => {
      assert.deepEqual([decodeRequest(method, request.body), decodeReply(method, reply).result], SAMPLES[method]);
    });

    test('rejects a truncated request, trailing bytes and unknown fields', () => {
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
