import assert from 'node:assert/strict';
import { test } from 'node:test';
import { IdleTimeout } from '../../../../src/adapters/network/http/client-stream.ts';
import { FakeTime } from '../../../support/fake-time.ts';

test('reads pending data before timing out a peer after a stall of this process', () => {
  const time = new FakeTime({ immediates: 'real' });
  const happened: string[] = [];
  let afterReading = (): void => undefined;
  const idleTimeout = new IdleTimeout({
    rpcTimeoutMs: 1000,
    clock: time,
    timers: {
      setTimer: (delayMs, callback) => time.setTimer(delayMs, callback),
      scheduleImmediate: (callback) => {
        afterReading = callback;
      },
    },
    onProbe: () => happened.push('probe'),
    onTimeout: () => happened.push('silent'),
  });
  idleTimeout.onSent();
  time.spend(5000);
  time.tick(0);
  assert.deepEqual(happened, ['probe'], 'the peer is probed first, however long the stall was');
  time.spend(5000);
  time.tick(0);
  idleTimeout.onReceived();
  afterReading();
  assert.deepEqual(happened, ['probe'], 'the response was waiting in the socket');
  idleTimeout.onSent();
  time.tick(1000);
  afterReading();
  assert.deepEqual(happened, ['probe', 'probe', 'silent']);
});
