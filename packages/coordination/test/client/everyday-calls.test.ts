/** Conditions, TTLs, pages, prefixes, limited waits and semaphores, on a node and from a client. */
import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { sleep } from 'zlayer-consensus/toolkit';
import { prefixRange } from '../../src/client/items.ts';
import type { Keys } from '../../src/client/keys.ts';
import { KeysClient } from '../../src/client/keys-client.ts';
import { type AcquireOptions, contenderPrefix, type HeldLock } from '../../src/client/lock.ts';
import { KEY_BYTES_MAX, KEYS_PER_STEP } from '../../src/core/check-request.ts';
import { Cluster } from '../support/cluster.ts';

const FAILED = { code: 'CONDITION_FAILED' };
const HELD = { code: 'LOCK_HELD', retry: 'safe' };

async function start(t: TestContext, subject: 'a node' | 'a client') {
  const cluster = await Cluster.start(t);
  const [leader, second] = await cluster.roles();
  const contenders = { type: 'range', ...prefixRange(contenderPrefix('lock')), isCountOnly: true } as const;
  const untilContenders = (count: number): Promise<unknown> =>
    leader.node.wait().metrics(() => leader.state.range(contenders).count === count);
  if (subject === 'a node') {
    const { keys, time } = second;
    const elapse = async (ms: number, afterTimers: readonly number[] = []): Promise<void> => {
      await Promise.all(afterTimers.map((delayMs) => time.whenSet(delayMs)));
      time.tick(ms);
    };
    return { leader, untilContenders, keys, elapse };
  }
  const network = cluster.hub.network('client');
  const keys = new KeysClient({ endpoints: [leader.node.address], network, ...cluster.ports });
  t.after(() => keys.close());
  return { leader, untilContenders, keys, elapse: (ms: number) => sleep(cluster.ports.timers, ms) };
}

/** Requests the lock, and holds it until `release` is called. */
function request(keys: Keys, options: AcquireOptions) {
  const [taken, released] = [Promise.withResolvers<HeldLock>(), Promise.withResolvers<void>()];
  const holder = { isHolding: false, held: taken.promise, release: released.resolve };
  const task = (held: HeldLock): Promise<void> => {
    holder.isHolding = true;
    taken.resolve(held);
    held.signal.addEventListener('abort', () => released.resolve());
    return released.promise;
  };
  keys.lock('lock', { ttlMs: 600_000, ...options }, task).catch(taken.reject);
  // The test checks the outcome later, or ends first.
  taken.promise.catch(() => undefined);
  return holder;
}

for (const subject of ['a node', 'a client'] as const) {
  describe(subject, () => {
    test('writes and deletes only if the key has the given revision', async (t) => {
      const { keys } = await start(t, subject);
      const revision = await keys.put('a', '1', { ifRevision: 0 });
      await assert.rejects(keys.put('a', '2', { ifRevision: 0 }), { ...FAILED, message: /"a" exists/ });
      const next = await keys.put('a', '3', { ifRevision: revision });
      await assert.rejects(keys.delete('a', { ifRevision: revision }), FAILED);
      assert.equal(String((await keys.get('a'))?.value), '3');
      assert.equal(await keys.delete('a', { ifRevision: next }), true);
      await assert.rejects(keys.put('a', '4', { ifRevision: next }), FAILED);
      await assert.rejects(keys.put('a', '4', { ifRevision: -1 }), TypeError);
    });

    test('tells a failed condition from a lost lock', async (t) => {
      const { keys, untilContenders } = await start(t, subject);
      const holder = request(keys, {});
      const lock = await holder.held;
      await assert.rejects(keys.put('a', '1', { lock, ifRevision: 7 }), FAILED);
      holder.release();
      await untilContenders(0);
      await assert.rejects(keys.put('a', '1', { lock, ifRevision: 0 }), { code: 'LEASE_ENDED' });
    });

    test('lets a key expire, unless it is written again', async (t) => {
      const { keys, leader } = await start(t, subject);
      await keys.put('plain', '', { ttlMs: 5000 });
      await keys.put('new', '', { ttlMs: 5000, ifRevision: 0 });
      await keys.put('kept', '', { ttlMs: 4000 });
      await keys.put('kept', '');
      await assert.rejects(keys.put('kept', '', { ttlMs: 4000, ifRevision: 0 }), FAILED);
      const names = async (): Promise<string[]> => (await keys.list('')).map(({ key }) => key);
      const startedMs = leader.time.nowMs();
      while ((await names()).length > 1) {
        leader.time.tick(250);
      }
      assert.deepEqual(await names(), ['kept']);
      assert.ok(leader.time.nowMs() - startedMs >= 5000);
      await assert.rejects(keys.put('a', '', { ttlMs: 0 }), { code: 'MALFORMED' });
    });

    test('takes strings in a transaction, also in a nested one', async (t) => {
      const { keys } = await start(t, subject);
      await keys.put('a', 'ready');
      const compare = [{ key: 'a', field: 'value', is: '=', operand: 'ready' }] as const;
      const put = { type: 'put', key: 'b', value: 'done' } as const;
      const nested = { type: 'transaction', compare, success: [put], failure: [] } as const;
      await keys.txn({ compare, success: [nested, { type: 'delete', key: 'a', end: 'b' }], failure: [] });
      const items = await keys.list('');
      assert.deepEqual(
        items.map(({ key, value }) => `${key} ${value}`),
        ['b done'],
      );
    });

    test('lists pages of one revision, from which a watch continues', async (t) => {
      const { keys } = await start(t, subject);
      const names = ['p/', 'p/a', 'p/b'.padEnd(KEY_BYTES_MAX, 'x'), 'p/c', 'p/d', 'p/e'];
      await Promise.all([...names, 'q'].map((name) => keys.put(name, '')));
      const pages = [await keys.list('p/', { limit: 3 })];
      await keys.delete('p/d');
      for (let page = pages[0]; page?.hasMore; page = pages.at(-1)) {
        pages.push(await keys.list('p/', { limit: 3, after: page.at(-1)?.key, revision: page.revision }));
      }
      assert.deepEqual(
        pages.map((page) => page.map(({ key }) => key)),
        [names.slice(0, 3), names.slice(3)],
      );
      for await (const { events } of keys.watch('p/', { fromRevision: (pages[1]?.revision ?? 0) + 1 })) {
        assert.equal(events[0]?.key, 'p/d');
        break;
      }
      const rest = await keys.list('p/', { limit: 1, after: 'p/d' });
      assert.deepEqual([rest.map(({ key }) => key), rest.hasMore], [['p/e'], false]);
      await assert.rejects(keys.list('p/', { after: 'q' }), TypeError);
    });

    test('deletes a prefix at once, however many keys it has, but not the empty one', async (t) => {
      const { keys } = await start(t, subject);
      await Promise.all([keys.put('p', ''), keys.put('p0', '')]);
      await Promise.all(Array.from({ length: KEYS_PER_STEP + 1 }, (_, index) => keys.put(`p/${index}`, '')));
      await assert.rejects(keys.delete('', { prefix: true }), { code: 'EMPTY_KEY' });
      assert.equal(await keys.delete('p/', { prefix: true }), true);
      assert.deepEqual(
        (await keys.list('')).map(({ key }) => key),
        ['p', 'p0'],
      );
      assert.equal(await keys.delete('p/', { prefix: true }), false);
    });

    test('takes a free lock with `waitMs: 0`, also right after its release, and skips one that is held', async (t) => {
      const { keys, untilContenders } = await start(t, subject);
      for (const round of [1, 2, 3]) {
        assert.equal(await keys.lock('lock', { waitMs: 0 }, () => round), round);
      }
      await request(keys, {}).held;
      await assert.rejects(request(keys, { waitMs: 0 }).held, HELD);
      await assert.rejects(keys.election('lock').campaign({ waitMs: 0 }), HELD);
      await untilContenders(1);
    });

    test('stops waiting after `waitMs`, which never ends a lock that was acquired', async (t) => {
      const { keys, elapse, untilContenders } = await start(t, subject);
      const first = request(keys, {});
      await first.held;
      const elapsing = elapse(700, [700, 5000]);
      const [impatient, patient] = [request(keys, { waitMs: 700 }), request(keys, { waitMs: 5000 })];
      await elapsing;
      await assert.rejects(impatient.held, HELD);
      await untilContenders(2);
      first.release();
      const lock = await patient.held;
      await elapse(5000);
      await keys.put('a', '', { lock });
      assert.equal(lock.signal.aborted, false);
    });

    test('admits as many holders as there are permits, in order, and never more than one of them allows', async (t) => {
      const { keys, untilContenders } = await start(t, subject);
      const holders: ReturnType<typeof request>[] = [];
      for (const permits of [2, 2, 2, 1, 2]) {
        holders.push(request(keys, { permits }));
        await untilContenders(holders.length);
      }
      const tokens: number[] = [];
      for (const [released, admitted] of [
        [[], 0],
        [[], 1],
        [[1], 2],
        [[0, 2], 3],
        [[3], 4],
      ] as const) {
        for (const index of released) {
          await keys.get('a');
          await setImmediate();
          assert.equal(holders[admitted]?.isHolding, false);
          holders[index]?.release();
        }
        tokens.push((await holders[admitted]?.held)?.token ?? 0);
      }
      assert.deepEqual(
        tokens,
        [...new Set(tokens)].toSorted((a, b) => a - b),
      );
      await request(keys, { permits: 2, waitMs: 0 }).held;
      await assert.rejects(request(keys, { permits: 2, waitMs: 0 }).held, HELD);
    });
  });
}

test('gives each watch its own copy of a value', async (t) => {
  const { keys } = await start(t, 'a node');
  const reading = [keys.watch('a'), keys.watch('a')].map(async (watch) => {
    for await (const { events } of watch) {
      return events[0]?.item?.value;
    }
    return assert.fail();
  });
  await keys.put('a', 'one');
  const [first, second] = await Promise.all(reading);
  first?.fill(0);
  assert.equal(second?.toString(), 'one');
});
