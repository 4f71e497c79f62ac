import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BusyError, IndeterminateError, PeerRefusedError, StoppedError, TimeoutError } from 'zlayer-consensus';
import { CoordinationError } from 'zlayer-coordination';
import { status, statusOf } from '../src/grpc/status.ts';

test('maps a write that may have been applied to a code that clients do not retry', () => {
  const given: readonly (readonly [unknown, number, RegExp])[] = [
    [new IndeterminateError('the leader was lost'), status.FAILED_PRECONDITION, /^etcdserver: request timed out$/],
    [new TimeoutError('a read', 7000), status.UNAVAILABLE, /^etcdserver: request timed out$/],
    [new StoppedError(1), status.UNAVAILABLE, /^etcdserver: server stopped$/],
    [new PeerRefusedError('node', 'node 4 is not a member'), status.UNAVAILABLE, /^etcdserver: server stopped$/],
    [new PeerRefusedError('superseded', 'nothing was applied'), status.FAILED_PRECONDITION, /^nothing was applied$/],
    [new BusyError('session', 'retry later'), status.RESOURCE_EXHAUSTED, /^etcdserver: too many requests$/],
    [new CoordinationError('KEY_TOO_LONG', 'a key has 1000 bytes'), status.INVALID_ARGUMENT, /^a key has 1000 bytes$/],
    [new RangeError('unexpected'), status.UNKNOWN, /^unexpected$/],
  ];
  for (const [error, code, details] of given) {
    const reply = statusOf(error);
    assert.equal(reply.code, code);
    assert.match(reply.details, details);
  }
});
