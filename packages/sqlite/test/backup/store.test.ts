import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import { STALL_LIMIT_MS, withRetries } from '../../src/backup/retries.ts';
import { type BackupStore, resolveStore } from '../../src/backup/store.ts';
import { MemoryStore } from './support.ts';

function retrying(store: BackupStore): { readonly store: BackupStore; readonly pausesMs: readonly number[] } {
  const pausesMs: number[] = [];
  return { store: withRetries(store, { firstPauseMs: 250, pause: async (ms) => void pausesMs.push(ms) }), pausesMs };
}

test('every kind of call is repeated, and a listing that breaks off yields each key once', async () => {
  const [inner, failed] = [new MemoryStore(), new Set<string>()];
  const failOnce = (method: string): void => {
    if (!failed.has(method)) {
      failed.add(method);
      throw new Error('connection reset');
    }
  };
  inner.before = failOnce;
  const list = inner.list.bind(inner);
  inner.list = async function* (prefix) {
    yield* list(prefix);
    failOnce('the end of a listing');
  };
  const { store } = retrying(inner);
  await store.put('a/b', Uint8Array.of(1));
  assert.deepEqual(await Readable.from(store.list('a/')).toArray(), ['a/b']);
  await store.delete(['a/b']);
  assert.deepEqual([failed.size, inner.objects.size], [4, 0]);
});

test('a call fails after 26 seconds, or at once if the store refuses it', async () => {
  for (const [error, totalMs] of [
    [{ code: 'ECONNRESET' }, 25_750],
    [{ $metadata: { httpStatusCode: 503 } }, 25_750],
    [{ $metadata: { httpStatusCode: 403 } }, 0],
    [{ name: 'AuthorizationHeaderMalformed', $metadata: { httpStatusCode: 400 } }, 0],
    [{ code: 'EACCES' }, 0],
  ] as const) {
    const { store, pausesMs } = retrying(Object.assign(new MemoryStore(), { get: () => Promise.reject(error) }));
    await assert.rejects(store.get('a'), error);
    assert.equal(
      pausesMs.reduce((sum, ms) => sum + ms, 0),
      totalMs,
    );
  }
});

test('a call to a directory that hangs is reported, but is not repeated', async (t) => {
  const [time, failures] = [new FakeTime(), new Set<{ method: 'get'; error: unknown }>()];
  const directory = resolveStore('backups');
  const read = Promise.withResolvers<null>();
  const { mock } = t.mock.method(directory, 'get', () => read.promise);
  const reading = withRetries(directory, { firstPauseMs: 1, pause: async () => undefined, failures, timers: time }).get(
    'a',
  );
  time.tick(2 * STALL_LIMIT_MS);
  assert.match(String([...failures][0]?.error), /store's get did not finish/);
  read.resolve(null);
  assert.deepEqual([await reading, mock.callCount(), failures.size], [null, 1, 0]);
});

test('a call that makes progress has no time limit, until it stalls', async () => {
  const time = new FakeTime();
  const inner: BackupStore = new MemoryStore();
  const store = withRetries(inner, { firstPauseMs: 1, pause: () => assert.fail('stalled'), timers: time });
  let stalls = false;
  const transfer = async (onProgress?: () => void): Promise<null> => {
    for (let count = 0; count < 3; count += 1) {
      time.tick(STALL_LIMIT_MS - 1);
      onProgress?.();
    }
    time.tick(stalls ? STALL_LIMIT_MS : 0);
    return null;
  };
  inner.get = (_key, _signal, onProgress) => transfer(onProgress);
  inner.put = async (_key, _bytes, _signal, onProgress) => void (await transfer(onProgress));
  inner.list = async function* () {
    for (const key of ['a/1', 'a/2', 'a/3']) {
      time.tick(STALL_LIMIT_MS - 1);
      yield key;
    }
  };
  await store.get('a');
  await store.put('a', Uint8Array.of(1));
  assert.equal((await Readable.from(store.list('a/')).toArray()).length, 3);
  stalls = true;
  await assert.rejects(store.get('a'), /stalled/);
  await assert.rejects(store.put('a', Uint8Array.of(1)), /stalled/);
});
