import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { SerializationError } from '../../src/base/errors.ts';
import { encodeForSession, putSessionHeader, unwrap, wrapPlain } from '../../src/codec/session-bytes.ts';

const requests = fc.uint8Array();

describe('the encoding of requests in client sessions', () => {
  test('round-trips a request with any leading bytes', async () => {
    await fc.assert(
      fc.property(requests, fc.nat(), fc.integer({ min: 1, max: 4096 }), (request, sessionId, unanswered) => {
        assert.deepEqual(unwrap(wrapPlain(request)), { type: 'plain', request });
        const number = sessionId + unanswered;
        const numbers = { sessionId, number, acknowledgedUpTo: sessionId };
        const bytes = encodeForSession({ encodeRequest: () => request }, null);
        putSessionHeader(bytes, sessionId, number, sessionId);
        const wrapped = unwrap(bytes);
        assert.deepEqual(wrapped, { type: 'in-session', ...numbers, request });
      }),
    );
  });

  test('throws only SerializationError for random bytes', async () => {
    await fc.assert(
      fc.property(fc.nat(6), fc.uint8Array(), (type, bytes) => {
        try {
          unwrap(new Uint8Array([type, ...bytes]));
        } catch (error) {
          assert.ok(error instanceof SerializationError, String(error));
        }
      }),
    );
  });
});
