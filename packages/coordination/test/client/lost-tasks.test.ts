import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { IndeterminateError, TimeoutError } from 'zlayer-consensus';
import { Cluster } from '../support/cluster.ts';

const SHORT = { ttlMs: 3000 };

test('restarts a task that throws on abort, as the APIs of Node.js do', async (t) => {
  const cluster = await Cluster.start(t);
  const [, { keys, time }] = await cluster.roles();
  type Task = (signal: AbortSignal) => Promise<void>;
  for (const run of [
    (task: Task) => keys.leaderTask('lock', SHORT, ({ signal }) => task(signal)),
    (task: Task) => keys.register('key', '', SHORT, task),
  ]) {
    let runs = 0;
    await run(async (signal) => {
      runs += 1;
      if (runs > 1) {
        return;
      }
      time.spend(SHORT.ttlMs);
      time.tick(1);
      // Skip the pause before the next attempt.
      void time.whenSet(1000).then(() => time.tick(1000));
      await once(new EventTarget(), 'never', { signal });
    });
    assert.equal(runs, 2);
  }
});

test('restores a deleted registration, but does not overwrite one that another process took over', async (t) => {
  const cluster = await Cluster.start(t);
  const [{ keys, time }] = await cluster.roles();
  const [first, second] = [new AbortController(), new AbortController()];
  const signals: AbortSignal[] = [];
  const watched = keys.watch('key')[Symbol.asyncIterator]();
  const next = async (): Promise<string> => String((await watched.next()).value.events[0].item?.value ?? 'gone');
  const comesBackAfter = async (remove: () => Promise<unknown>): Promise<void> => {
    const paused = time.whenSet(1000);
    await remove();
    assert.equal(await next(), 'gone');
    // One more round trip, so that the holder has seen the same state.
    await keys.put('other', '');
    assert.ok(signals.at(-1)?.aborted);
    await paused;
    time.tick(1000);
    assert.equal(await next(), 'first');
    await keys.put('other', '');
  };
  const ended = keys.register('key', 'first', { ttlMs: 60_000, signal: first.signal }, async (signal) => {
    signals.push(signal);
    await once(signal, 'abort');
  });
  assert.equal(await next(), 'first');
  await comesBackAfter(() => keys.delete('key'));
  const other = keys.register('key', 'second', { ttlMs: 60_000, signal: second.signal });
  assert.equal(await next(), 'second');
  await keys.put('other', '');
  assert.equal(signals.at(-1)?.aborted, false);
  await comesBackAfter(() => {
    second.abort();
    return other;
  });
  first.abort();
  await ended;
  assert.deepEqual([await next(), signals.length], ['gone', 3]);
});

test('restarts a task after a transient cluster error and rejects with any other error', async (t) => {
  const cluster = await Cluster.start(t);
  const [{ keys, time }] = await cluster.roles();
  const [own, long] = [new Error('its own'), { ttlMs: 60_000 }];
  for (const run of [
    (task: () => void) => keys.leaderTask('lock', long, task),
    (task: () => void) => keys.register('key', '', long, task),
  ]) {
    const errors = [new IndeterminateError('the leader was lost'), new TimeoutError('a put', 1), own];
    const ended = run(() => {
      void time.whenSet(1000).then(() => time.tick(1000));
      throw errors.shift();
    });
    await assert.rejects(ended, own);
  }
});

test('logs a task that outlasts its lease, and restarts it only after it has ended', async (t) => {
  const cluster = await Cluster.start(t);
  const [, { keys, time }] = await cluster.roles();
  const warn = t.mock.fn((_fields: object, _message: string) => undefined);
  Reflect.get(keys, 'access').logger = { warn };
  type Task = () => Promise<void>;
  for (const run of [
    (task: Task) => keys.leaderTask('a', SHORT, task),
    (task: Task) => keys.register('a', '', SHORT, task),
  ]) {
    const [started, stuck] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const task = t.mock.fn(() => {
      started.resolve();
      return stuck.promise;
    });
    const running = run(task);
    await started.promise;
    const lost = time.whenSet(5000);
    time.spend(SHORT.ttlMs);
    time.tick(1);
    await lost;
    warn.mock.resetCalls();
    time.tick(5000);
    assert.match(String(warn.mock.calls[0]?.arguments[1]), /task of the (lock|key) 'a' is still running/);
    assert.equal(task.mock.callCount(), 1);
    void time.whenSet(1000).then(() => time.tick(1000));
    stuck.resolve();
    await running;
    assert.equal(task.mock.callCount(), 2);
  }
});
