import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { BusyError, IndeterminateError, ProtocolError } from '../../src/base/errors.ts';
import { encodeBody, json } from '../../src/codec/schema.ts';
import { decodeReply, decodeRequest, encodeRequest, FORWARD_BATCH_MAX, METHODS } from '../../src/rpc/methods.ts';
import { undeliverableError } from '../../src/rpc/server.ts';
import { ENCODED_SAMPLES, SAMPLES } from './samples.ts';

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
  const { body } = encodeRequest('forward', { payloads: [Uint8Array.of(1, 2), Uint8Array.of(255)] }, 1000);
  assert.equal(Buffer.from(body).toString('latin1'), '\x12\0\0\0{"payloads":[2,1]}\x01\x02\xff');
});

test('rejects a batch with more than FORWARD_BATCH_MAX proposals', () => {
  const payloads = Array.from({ length: FORWARD_BATCH_MAX + 1 }, () => new Uint8Array(0));
  assert.throws(() => decodeRequest('forward', encodeRequest('forward', { payloads }, 1000).body), ProtocolError);
});

test('names the invalid field', () => {
  assert.throws(() => decodeRequest('removeMember', encodeBody(json, { id: 0 })), /id must be a node ID/);
});
