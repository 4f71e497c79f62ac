import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Deadline } from '../../../src/base/deadline.ts';
import { IndeterminateError, UnreachableError } from '../../../src/base/errors.ts';
import { logId } from '../../../src/core/ids.ts';
import { Session, type SessionCallOptions } from '../../../src/engine/calls/session.ts';
import { watch } from '../../support/fake-node.ts';
import { FakeTime } from '../../support/fake-time.ts';

test('a session keeps retrying a request if several responses in a row are lost', async () => {
  const time = new FakeTime();
  const deadline = (options: SessionCallOptions = {}) => new Deadline(time, options, 5000);
  let lossCount = 0;
  const session = new Session<string, string>(
    {},
    {
      timers: time,
      deadline,
      encode: () => new Uint8Array(64),
      isStopped: () => false,
      async send(payload, options = {}, toResult, first) {
        first?.numbers.assign(payload);
        if (lossCount === 0) {
          return toResult(logId(1, 3), 'done', payload);
        }
        lossCount -= 1;
        const error = new IndeterminateError('the connection was lost');
        return await (first?.recover(error, payload, options, deadline(options)) ?? Promise.reject(error));
      },
    },
  );
  await session.propose('first');
  lossCount = 3;
  const call = watch(session.propose('second'));
  await time.until(() => call.result !== null);
  assert.deepEqual(call.result, { status: 'fulfilled', value: 'done' });
});

test('a session that waits to retry leaves no timer once its node has stopped', async () => {
  const [time, stop] = [new FakeTime(), new AbortController()];
  const session = new Session<string, string>(
    {},
    {
      timers: time,
      deadline: (options: SessionCallOptions = {}) => new Deadline(time, options, 5000),
      encode: () => new Uint8Array(64),
      isStopped: () => stop.signal.aborted,
      stopSignal: stop.signal,
      send: () => Promise.reject(stop.signal.reason ?? new UnreachableError(null, 'the leader is down')),
    },
  );
  const call = watch(session.propose('a'));
  await time.runTurns();
  stop.abort(new Error('stopped'));
  await time.runTurns();
  assert.deepEqual([call.result, time.timerCount], [{ status: 'rejected', reason: stop.signal.reason }, 0]);
});
