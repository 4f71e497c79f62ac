import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Silence } from '../../../src/network/http/idle-timeout.ts';
import { ManualTime } from './manual-time.ts';

test('a silent peer is not blamed for a stall of this process: what arrived meanwhile is read first', () => {
  const time = new ManualTime();
  const happened: string[] = [];
  let afterReading = (): void => undefined;
  const silence = new Silence({
    rpcTimeoutMs: 1000,
    clock: time,
    timers: {
      setTimer: (delayMs, callback) => time.setTimer(delayMs, callback),
      scheduleImmediate: (callback) => {
        afterReading = callback;
      },
    },
    onProbe: () => happened.push('probe'),
    onSilent: () => happened.push('silent'),
  });
  silence.onSent();
  time.stall(5000);
  assert.deepEqual(happened, ['probe'], 'however long the stall was, the peer is asked first');
  time.stall(5000);
  silence.onReceived();
  afterReading();
  assert.deepEqual(happened, ['probe'], 'the answer lay in the socket');
  silence.onSent();
  time.advance(1000);
  afterReading();
  assert.deepEqual(happened, ['probe', 'probe', 'silent']);
});
