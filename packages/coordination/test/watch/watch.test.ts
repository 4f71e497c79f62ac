import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { describe, type TestContext, test } from 'node:test';
import type { Request } from '../../src/core/requests.ts';
import type { WatchedRevision, WatchRequest } from '../../src/watch/watcher.ts';
import { bytes, put } from '../support/bytes.ts';
import { backends, Machine } from '../support/machines.ts';

const compact = (revision: number): Request => ({ type: 'compact', revision });

async function openMachine(t: TestContext): Promise<Machine> {
  const machine = await Machine.open(backends.memory());
  t.after(() => machine.end());
  return machine;
}

const watch = (machine: Machine, key: string, options: Omit<WatchRequest, 'key'> & { signal?: AbortSignal } = {}) =>
  machine.state.watch({ key: bytes(key), ...options }, options);

async function take(watched: AsyncIterableIterator<WatchedRevision>, count: number): Promise<readonly number[]> {
  const revisions: number[] = [];
  while (revisions.length < count) {
    revisions.push((await watched.next()).value.revision);
  }
  return revisions;
}

const upTo = (from: number, to: number): readonly number[] => Array.from({ length: to - from + 1 }, (_, i) => from + i);

describe('a watch', () => {
  test('delivers the changes of a transaction together and in order, with previous values', async (t) => {
    const machine = await openMachine(t);
    await machine.apply(put('a', '1'));
    const watched = watch(machine, 'a', { end: bytes('d'), withPrevious: true });
    const success = [put('b', '2'), { type: 'delete', key: bytes('a') } as const, put('z', '')];
    await machine.apply({ type: 'transaction', compare: [], success, failure: [] });
    const { value } = await watched.next();
    const [a, b] = [put('a', '1'), put('b', '2')].map(({ key, value }, index) => {
      return { key, value, createRevision: index + 2, modRevision: index + 2, version: 1, lease: 0n };
    });
    assert.deepEqual(value, {
      revision: 3,
      newestRevision: 3,
      events: [
        { type: 'put', keyValue: b, previous: null },
        { type: 'delete', key: bytes('a'), previous: a },
      ],
    });
  });

  test('delivers every event to a slow reader and reports its lag', async (t) => {
    const machine = await openMachine(t);
    const watched = watch(machine, 'a');
    for (let count = 0; count < 2000; count += 1) {
      await machine.apply(put(count % 2 === 0 ? 'a' : 'b', ''));
    }
    assert.equal((await watched.next()).value.newestRevision, 2001);
    assert.deepEqual(
      await take(watched, 999),
      upTo(2, 1000).map((each) => 2 * each),
    );
  });

  test('reports the revision of an idle reader', async (t) => {
    const machine = await openMachine(t);
    const watched = watch(machine, 'a');
    assert.equal(watched.idleRevision, null);
    const next = watched.next();
    await machine.apply(put('b', ''));
    assert.equal(watched.idleRevision, 2);
    await machine.apply(put('a', ''));
    assert.equal(watched.idleRevision, null);
    assert.equal((await next).value.revision, 3);
    assert.equal(watched.idleRevision, null);
    await watched.return?.();
  });

  test('fails with COMPACTED when its next revision is compacted', async (t) => {
    const machine = await openMachine(t);
    const watched = watch(machine, 'a');
    for (let count = 0; count < 300; count += 1) {
      await machine.apply(put('a', ''));
    }
    await machine.apply(compact(250));
    const compacted = { code: 'COMPACTED', compactRevision: 250 };
    // Events that were already queued are still delivered.
    assert.deepEqual(await take(watched, 100), upTo(2, 101));
    await assert.rejects(watched.next(), compacted);
    assert.throws(() => watch(machine, 'a', { fromRevision: 249 }), compacted);
    assert.deepEqual(await take(watch(machine, 'a', { fromRevision: 250 }), 52), upTo(250, 301));
  });

  test('is unaffected by a compaction right after a change if it is current', async (t) => {
    const machine = await openMachine(t);
    const watched = watch(machine, 'a', { withPrevious: true });
    await machine.apply(put('a', '1'), put('a', '2'), put('a', '3'), compact(4));
    assert.deepEqual(await take(watched, 3), [2, 3, 4]);
  });

  test('survives a snapshot if it is current, however long its key has been unchanged', async (t) => {
    const [machine, other] = [await openMachine(t), await openMachine(t)];
    const watched = watch(machine, 'a');
    for (const each of [machine, other]) {
      for (const value of '123') {
        await each.apply(put('b', value));
      }
    }
    await other.apply(compact(4));
    await machine.copy(other);
    const next = watched.next();
    await machine.apply(put('a', ''));
    assert.equal((await next).value.revision, 5);
  });

  test('delivers progress notifications on request', async (t) => {
    const machine = await openMachine(t);
    const watched = watch(machine, 'a', { withProgress: true });
    for (let count = 0; count < 2500; count += 1) {
      await machine.apply(put('b', ''));
    }
    await machine.apply(put('a', ''));
    assert.deepEqual(await take(watched, 3), [1000, 2000, 2502]);
    assert.deepEqual(await take(watch(machine, 'a', { withProgress: true, fromRevision: 1 }), 3), [1000, 2000, 2502]);
  });

  test('ends when its signal aborts, before or during a wait', async (t) => {
    const machine = await openMachine(t);
    const abort = new AbortController();
    const { signal } = abort;
    const watched = watch(machine, 'a', { signal });
    const waiting = watched.next();
    abort.abort();
    assert.deepEqual(await waiting, { done: true, value: undefined });
    assert.equal((await watch(machine, 'a', { signal }).next()).done, true);
  });

  test('adds no listener to a shared signal', async (t) => {
    const machine = await openMachine(t);
    const abort = new AbortController();
    const { signal } = abort;
    const waiting = Array.from({ length: 100 }, (_, index) => watch(machine, `key ${index}`, { signal }).next());
    assert.equal(getEventListeners(signal, 'abort').length, 0);
    abort.abort();
    for (const { done } of await Promise.all(waiting)) {
      assert.equal(done, true);
    }
  });

  test('fails when the node stops', async () => {
    const machine = await Machine.open(backends.disk());
    const watched = watch(machine, 'a');
    const waiting = assert.rejects(watched.next(), { code: 'CLOSED' });
    await machine.end();
    await waiting;
  });

  test('rejects invalid keys and revisions', async (t) => {
    const machine = await openMachine(t);
    assert.throws(() => watch(machine, ''), { code: 'EMPTY_KEY' });
    assert.throws(() => watch(machine, 'b', { end: bytes('a') }), { code: 'INVERTED_RANGE' });
    assert.throws(() => watch(machine, 'a', { fromRevision: -1 }), { code: 'MALFORMED' });
  });
});
