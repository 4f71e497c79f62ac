import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { describe, test } from 'node:test';
import { MessageChannel } from 'node:worker_threads';
import { ThreadRpc } from '../src/node/thread/thread-rpc.ts';
import { awaitWithTimeout } from '../src/replica/waiting-transaction.ts';
import { SYSTEM_TIME } from '../src/system/pause.ts';

/** `call` must resolve if `ends` is true, and otherwise wait for its signal. */
async function assertShared(call: (signal: AbortSignal, ends: boolean) => Promise<unknown>): Promise<void> {
  const controller = new AbortController();
  const { signal } = controller;
  await call(signal, true);
  assert.equal(getEventListeners(signal, 'abort').length, 0);
  const calls = Array.from({ length: 5 }, () => call(signal, false));
  await call(signal, true);
  assert.equal(getEventListeners(signal, 'abort').length, 1);
  controller.abort(new Error('enough'));
  await Promise.all(calls.map((aborted) => assert.rejects(aborted, { message: 'enough' })));
}

describe('a shared signal gets one listener', () => {
  test('and aborts all transactions that use it', async () => {
    await assertShared((signal, ends) => {
      const { promise, reject } = Promise.withResolvers<void>();
      return awaitWithTimeout(SYSTEM_TIME.timers, () => ({ done: ends ? Promise.resolve() : promise, abort: reject }), {
        signal,
      });
    });
  });

  test('and aborts all cross-thread calls that use it', async (t) => {
    const { port1, port2 } = new MessageChannel();
    t.after(() => port1.close());
    new ThreadRpc(port2, { wait: (_signal: unknown, ends: boolean) => ends || new Promise(() => undefined) });
    const { call } = new ThreadRpc<{ wait(ends: boolean): void }>(port1, {});
    await assertShared((signal, ends) => call('wait', [ends], { signal }));
  });
});
