import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { WriteLease } from '../../src/replica/write-lease.ts';
import { RENEWAL_INTERVAL_MS } from '../../src/replica/write-token.ts';
import { SYSTEM_TIME } from '../../src/system/pause.ts';
import { mockTime } from '../support/mock-time.ts';

function recordedLease(): { readonly lease: WriteLease; readonly calls: readonly string[] } {
  const calls: string[] = [];
  const renewals = {
    startRenewing: (_renewal: Uint8Array, limitMs: number) => calls.push(`start ${limitMs}`),
    stopRenewing: () => calls.push('stop'),
  };
  return { lease: new WriteLease('0123456789abcdef', renewals, SYSTEM_TIME.clock), calls };
}

describe('the renewals of the write lease', () => {
  test('run only while a transaction uses the lease', () => {
    const { lease, calls } = recordedLease();
    lease.take();
    lease.use(1000);
    lease.end();
    lease.keep(0);
    lease.end();
    assert.deepEqual(calls, ['start 1000', 'stop']);
  });

  test('restart for a further transaction only after an interval, or for another limit', (t) => {
    const advance = mockTime(t);
    const { lease, calls } = recordedLease();
    lease.use(1000);
    advance(RENEWAL_INTERVAL_MS - 1);
    lease.use(1000);
    assert.deepEqual(calls, ['start 1000']);
    advance(1);
    lease.use(1000);
    lease.use(2000);
    assert.deepEqual(calls, ['start 1000', 'start 1000', 'start 2000']);
  });
});
