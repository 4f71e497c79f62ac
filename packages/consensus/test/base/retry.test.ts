import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { describe, test } from 'node:test';
import { SAMPLE_ERRORS } from '../../../../test/support/sample-errors.ts';
import { type CallOptions, Deadline, withTimeout } from '../../src/base/deadline.ts';
import { BusyError, ERROR_CODES, FatalError, StoppedError } from '../../src/base/errors.ts';
import { fixedPause, isLeaderChange, isTransient, retry } from '../../src/base/retry.ts';
import { watch } from '../support/fake-node.ts';
import { FakeTime } from '../support/fake-time.ts';

type ErrorCode = keyof typeof ERROR_CODES;

const BUSY = new BusyError('requests', 'overloaded');

/** Retries every 100 ms. The attempts throw `errors` in turn, and then succeed. */
function start(errors: readonly unknown[], options: CallOptions = {}) {
  const time = new FakeTime();
  const deadline = new Deadline(time, options, Number.POSITIVE_INFINITY);
  const attemptsMs: number[] = [];
  const call = retry(deadline, fixedPause(time, 100), async () => {
    const error = errors[attemptsMs.length];
    attemptsMs.push(time.nowMs() - deadline.startedMs);
    return error === undefined ? 'done' : await Promise.reject(error);
  });
  return { time, attemptsMs, call: watch(call) };
}

describe('retry', () => {
  test('pauses between attempts until one succeeds', async () => {
    const { time, attemptsMs, call } = start([BUSY, BUSY]);
    await time.advance(1000);
    assert.deepEqual([attemptsMs, call.result], [[0, 100, 200], { status: 'fulfilled', value: 'done' }]);
  });

  test('throws the first error that the policy does not retry', async () => {
    const reason = new TypeError('a bug');
    const { time, call } = start([BUSY, reason]);
    await time.advance(1000);
    assert.deepEqual(call.result, { status: 'rejected', reason });
  });

  test('throws the last error at the deadline, without another attempt', async () => {
    const { time, attemptsMs, call } = start([BUSY, BUSY, BUSY], { timeoutMs: 150 });
    await time.advance(150);
    assert.deepEqual([attemptsMs, call.result], [[0, 100], { status: 'rejected', reason: BUSY }]);
  });

  test('throws the abort reason during a pause, and releases its timer and listener', async () => {
    const controller = new AbortController();
    const { time, call } = start([BUSY], { signal: controller.signal });
    await time.advance(50);
    controller.abort();
    await time.runTurns();
    assert.deepEqual(call.result, { status: 'rejected', reason: controller.signal.reason });
    assert.deepEqual([time.timerCount, getEventListeners(controller.signal, 'abort').length], [0, 0]);
  });
});

test('classifies as a leader change only transient errors that guarantee no effect', () => {
  for (const code of Object.keys(ERROR_CODES) as ErrorCode[]) {
    const error = SAMPLE_ERRORS[code]();
    assert.ok(!isLeaderChange(error) || (error.retry === 'safe' && isTransient(error)), code);
  }
  assert.ok(!isTransient(new StoppedError(null, '')) && !isTransient(new FatalError(1, '')));
});

test('withTimeout aborts its signal at the time limit', async () => {
  const time = new FakeTime();
  const reason = withTimeout(
    time,
    { timeoutMs: 100 },
    (signal) => new Promise((resolve) => signal.addEventListener('abort', () => resolve(signal.reason))),
  );
  await time.advance(100);
  assert.match(String(await reason), /no response within 100 ms/);
});
