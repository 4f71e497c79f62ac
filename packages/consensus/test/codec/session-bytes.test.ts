import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { SerializationError } from '../../src/base/errors.ts';
import {
  encodeForSession,
  encodeRegistration,
  isWrapped,
  putSessionHeader,
  unwrap,
  wrapPlain,
} from '../../src/codec/session-bytes.ts';

const MARK = encodeRegistration(1).subarray(0, 4);
const requests = fc.oneof(
  fc.uint8Array(),
  // Arbitrary application payloads, including ones that look like a session header.
  fc.uint8Array().map((bytes) => new Uint8Array([...MARK, ...bytes])),
);

describe('the encoding of requests in client sessions', () => {
  test('round-trips a request with any leading bytes', () => {
    fc.assert(
      fc.property(requests, fc.nat(), fc.integer({ min: 1, max: 4096 }), (request, sessionId, unanswered) => {
        const plain = wrapPlain(request);
        const found = isWrapped(plain) ? unwrap(plain) : { type: 'plain', request: plain };
        assert.deepEqual(found, { type: 'plain', request });
        const number = sessionId + unanswered;
        const numbers = { sessionId, number, acknowledgedUpTo: sessionId };
        const bytes = encodeForSession({ encodeRequest: () => request }, null);
        putSessionHeader(bytes, sessionId, number, sessionId);
        const wrapped = unwrap(bytes);
        assert.deepEqual(wrapped, { type: 'in-session', ...numbers, request });
      }),
    );
  });

  test('throws only SerializationError for random bytes', () => {
    fc.assert(
      fc.property(fc.uint8Array(), (bytes) => {
        try {
          unwrap(new Uint8Array([...MARK, ...bytes]));
        } catch (error) {
          assert.ok(error instanceof SerializationError, String(error));
        }
      }),
    );
  });
});
