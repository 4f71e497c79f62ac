import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { type Item, prefixRange } from '../../src/client/items.ts';
import { contenderPrefix, type HeldLock, type HeldLockOptions } from '../../src/client/lock.ts';
import { Cluster, type Member } from '../support/cluster.ts';

/** TTLs for leases that a test lets expire, and for leases that must outlive those. */
const [SHORT, LONG] = [{ ttlMs: 3000 }, { ttlMs: 60_000 }];

const text = (item: Item | null): string | null => item?.value.toString() ?? null;

/** Holds a lock until the test releases it, and records its state. */
async function hold({ keys }: Member, options: HeldLockOptions) {
  const { promise: lock, resolve: take } = Promise.withResolvers<HeldLock>();
  const { promise: released, resolve: release } = Promise.withResolvers<void>();
  const ended = keys.lock('lock', options, async (held) => {
    take(held);
    await released;
  });
  // The test checks the outcome later.
  ended.catch(() => undefined);
  return { ...(await lock), release, ended };
}

/** Resolves when this node sees `count` contenders, including the holder. */
async function whenWanted({ node, state }: Member, count: number): Promise<void> {
  const contenders = { type: 'range', ...prefixRange(contenderPrefix('lock')), isCountOnly: true } as const;
  await node.wait().metrics(() => state.range(contenders).count === count);
}

describe('the key-value API', () => {
  test('reads, writes and watches the same keys on every node', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, second, third] = await cluster.roles();
    const watched = third.keys.watch('jobs/', { withPrevious: true });
    const revision = await second.keys.put('jobs/1', 'ready');
    await leader.keys.put('jobs/ü', 'ready');
    await second.keys.put('jobs0', 'not in there');
    assert.deepEqual(
      (await third.keys.list('jobs/')).map(({ key }) => key),
      ['jobs/1', 'jobs/ü'],
    );
    assert.equal((await third.keys.list('')).length, 3);
    const isReady = { key: Buffer.from('jobs/1'), field: 'value', is: '=', operand: Buffer.from('ready') } as const;
    const success = [{ type: 'put', key: Buffer.from('jobs/1'), value: Buffer.from('done') } as const];
    const { succeeded } = await second.keys.txn({ compare: [isReady], success, failure: [] });
    assert.ok(succeeded);
    assert.equal(String((await leader.keys.get('jobs/1'))?.value), 'done');
    assert.deepEqual([await leader.keys.delete('jobs/1'), await leader.keys.delete('jobs/1')], [true, false]);
    assert.equal(await second.keys.get('jobs/1'), null);
    const shown: unknown[][] = [];
    for await (const { revision, events } of watched) {
      for (const { type, key, item, previous } of events) {
        shown.push([revision, type, key, text(item), text(previous)]);
      }
      if (shown.length === 4) {
        break;
      }
    }
    assert.deepEqual(shown, [
      [revision, 'put', 'jobs/1', 'ready', null],
      [revision + 1, 'put', 'jobs/ü', 'ready', null],
      [revision + 3, 'put', 'jobs/1', 'done', 'ready'],
      [revision + 4, 'delete', 'jobs/1', null, 'done'],
    ]);
    await assert.rejects(second.keys.put('', 'nothing'), { code: 'EMPTY_KEY' });
    const atFuture = { type: 'range', key: Buffer.from('a'), revision: 99 } as const;
    await assert.rejects(second.keys.txn({ compare: [], success: [atFuture], failure: [] }), {
      code: 'FUTURE_REVISION',
    });
  });
});

test('rejects invalid arguments before sending anything', async (t) => {
  const cluster = await Cluster.start(t);
  const [{ keys, state }] = await cluster.roles();
  const { newest } = state.revisions;
  // The casts simulate JavaScript callers.
  const task = (() => null) as unknown as HeldLockOptions;
  await assert.rejects(keys.lock('lock', task, undefined as never), /task must be a function/);
  await assert.rejects(keys.leaderTask('lock', task, undefined as never), /task must be a function/);
  await assert.rejects(keys.config('limits', {} as never), /parse must be a function/);
  await assert.rejects(keys.put('a', '', { lease: 5n as never }), /lease must be/);
  await assert.rejects(keys.put('a', ['x'] as never), /a value must be a string or bytes/);
  await assert.rejects(
    keys.lock(7 as never, {}, () => null),
    /a lock name must be/,
  );
  await assert.rejects(
    keys.lock('lock', { timeoutMs: 500 } as object, () => null),
    /valid options are signal, ttlMs, value/,
  );
  assert.throws(() => keys.watch('a', { from: 1 } as object), /watch has no option 'from'; valid options are/);
  assert.equal(state.revisions.newest, newest);
});

describe('follow', () => {
  test('yields all keys immediately and after each change', async (t) => {
    const cluster = await Cluster.start(t);
    const [{ keys }] = await cluster.roles();
    const abort = new AbortController();
    const shown = keys.follow('jobs/', abort);
    const next = async () => (await shown.next()).value?.map(({ key }) => key);
    assert.deepEqual(await next(), []);
    const waiting = next();
    await keys.put('jobs/1', '');
    assert.deepEqual(await waiting, ['jobs/1']);
    for (const key of ['jobs/2', 'jobs/3', 'other']) {
      await keys.put(key, '');
    }
    await keys.delete('jobs/1');
    assert.deepEqual(await next(), ['jobs/2', 'jobs/3']);
    const last = next();
    abort.abort();
    await assert.rejects(last, { name: 'AbortError' });
  });
});

describe('config', () => {
  test('updates on every node and keeps its value when the latest one is invalid', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, second] = await cluster.roles();
    const config = await second.keys.config('limits', (text): { max: number } => JSON.parse(text));
    assert.equal(config.value, null);
    await second.keys.put('limits', '{ "max": 1 }');
    assert.deepEqual([config.value, config.error], [{ max: 1 }, null]);
    assert.equal(config.value, config.value);
    assert.deepEqual((await second.keys.config('limits', { parse: (json) => [json] })).value, [{ max: 1 }]);
    await second.keys.put('limits', '{');
    assert.deepEqual(config.value, { max: 1 });
    assert.ok(config.error instanceof SyntaxError);
    await leader.keys.delete('limits');
    assert.equal((await second.keys.config('limits', JSON.parse)).value, null);
    assert.deepEqual([config.value, config.error], [null, null]);
    await second.keys.put('limits', '{ "max": 2 }');
    const { value } = config;
    await second.node.raft.shutdown();
    assert.deepEqual([value, config.value], [{ max: 2 }, value]);
  });
});

describe('a lock', () => {
  test('has one holder at a time, in request order, on leader and followers', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, second, third] = await cluster.roles();
    const tokens: number[] = [];
    let holders = 0;
    const contend = (member: Member) =>
      member.keys.lock('lock', LONG, async ({ token }) => {
        holders += 1;
        assert.equal(holders, 1);
        tokens.push(token);
        await member.keys.get('anything');
        holders -= 1;
      });
    const contenders = Array.from({ length: 10 }, () => [leader, second, third].map(contend)).flat();
    await contenders[3];
    await leader.node.transferLeadership();
    await Promise.all(contenders);
    assert.equal(tokens.length, 30);
    assert.deepEqual(
      tokens,
      tokens.toSorted((left, right) => left - right),
    );
    await whenWanted(leader, 0);
  });

  test('returns the result of its task after 2 seconds if the release cannot be committed', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, second] = await cluster.roles();
    const finished = Promise.withResolvers<void>();
    const result = second.keys.lock('lock', LONG, () => {
      cluster.hub.isolate(second.node.address);
      finished.resolve();
      return 'done';
    });
    await finished.promise;
    await setImmediate();
    second.time.tick(2000);
    assert.equal(await result, 'done');
    const stopped = second.keys.shutdown();
    cluster.hub.heal();
    await stopped;
    await whenWanted(leader, 0);
  });

  test('passes to the next contender when its holder, which is also the leader, fails', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, second, third] = await cluster.roles();
    const first = await hold(leader, SHORT);
    const next = hold(second, LONG);
    await whenWanted(third, 2);
    await leader.node.raft.shutdown();
    const { time } = await cluster.leader([second, third]);
    time.tick(SHORT.ttlMs + 1000);
    assert.ok((await next).token > first.token);
  });

  test('is lost by a partitioned holder before another contender acquires it', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, second, third] = await cluster.roles();
    const first = await hold(leader, SHORT);
    const next = hold(second, LONG);
    await whenWanted(third, 2);
    cluster.hub.isolate(leader.node.address);
    leader.time.tick(SHORT.ttlMs);
    assert.ok(first.signal.aborted);
    first.release();
    const other = await cluster.leader([second, third]);
    await whenWanted(third, 2);
    other.time.tick(SHORT.ttlMs + 1000);
    assert.ok((await next).token > first.token);
    // The task succeeded, but it ran partly without the lock, so the call must fail.
    await assert.rejects(first.ended, { code: 'LEASE_ENDED' });
  });

  test('stops waiting and removes its key when the signal aborts', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, second] = await cluster.roles();
    const first = await hold(leader, LONG);
    const abort = new AbortController();
    const waiting = second.keys.lock('lock', { signal: abort.signal }, () => assert.fail('the lock is held'));
    const reason = new Error('no time');
    await whenWanted(second, 2);
    abort.abort(reason);
    await assert.rejects(waiting, reason);
    await whenWanted(second, 1);
    assert.deepEqual(await second.keys.list(''), []);
    first.release();
    await first.ended;
    assert.equal(await second.keys.lock('lock', LONG, () => 'free'), 'free');
    for (const name of ['', 'a\0b']) {
      await assert.rejects(
        second.keys.lock(name, {}, () => null),
        { code: 'MALFORMED' },
      );
    }
  });
});

describe('shutdown', () => {
  test('releases all locks and leases without waiting for their TTL', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, second, third] = await cluster.roles();
    const lease = await second.keys.lease(LONG);
    await second.keys.put('lease', '', { lease });
    const registered = second.keys.register('services/2', '', LONG);
    const { promise: started, resolve } = Promise.withResolvers<void>();
    let isDone = false;
    const task = second.keys.leaderTask('lock', LONG, async ({ signal }) => {
      resolve();
      await whenAborted(signal);
      await second.keys.put('done', '');
      isDone = true;
    });
    await started;
    const next = third.keys.lock('lock', LONG, () => isDone);
    await whenWanted(leader, 2);
    await second.keys.shutdown();
    assert.ok(await next);
    await Promise.all([registered, task]);
    assert.deepEqual(
      (await leader.keys.list('')).map(({ key }) => key),
      ['done'],
    );
    await assert.rejects(
      second.keys.lock('lock', LONG, () => null),
      { code: 'STOPPED' },
    );
  });
});

describe('on a node without a quorum', () => {
  const HOUR = { ttlMs: 3_600_000 };
  const RELEASE_WAIT_MS = 2000;

  test('an aborted lock() rejects without waiting for its TTL, and leaves the queue after the outage', {
    timeout: 30_000,
  }, async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, second] = await cluster.roles();
    await hold(leader, HOUR);
    const abort = new AbortController();
    const waiting = second.keys.lock('lock', { ...HOUR, signal: abort.signal }, () => assert.fail('the lock is held'));
    await whenWanted(second, 2);
    await second.keys.put('granted', '');
    cluster.hub.isolate(second.node.address);
    void second.time.whenSet(RELEASE_WAIT_MS).then(() => second.time.tick(RELEASE_WAIT_MS));
    abort.abort();
    await assert.rejects(waiting, { name: 'AbortError' });
    void second.time.whenSet(100).then(() => second.time.tick(100));
    cluster.hub.heal();
    await whenWanted(leader, 1);
  });

  test('shutdown() resolves without waiting for the TTL of its leases', { timeout: 30_000 }, async (t) => {
    const cluster = await Cluster.start(t);
    const [, { keys, node, time }] = await cluster.roles();
    await keys.lease(HOUR);
    cluster.hub.isolate(node.address);
    void time.whenSet(RELEASE_WAIT_MS).then(() => time.tick(RELEASE_WAIT_MS));
    await keys.shutdown();
    assert.notEqual(node.metrics().stopped, null);
  });
});

describe('a write guarded by a lock', () => {
  test('is applied only while the lock is held', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, second] = await cluster.roles();
    const { release, ended, ...lock } = await hold(second, LONG);
    const revision = await second.keys.put('a', '1', { lock });
    assert.deepEqual([await leader.keys.delete('b', { lock }), await second.keys.delete('a', { lock })], [false, true]);
    release();
    await ended;
    await assert.rejects(second.keys.put('a', '2', { lock }), { code: 'LEASE_ENDED' });
    await leader.keys.put('a', '3');
    await assert.rejects(second.keys.delete('a', { lock }), { code: 'LEASE_ENDED' });
    const item = await leader.keys.get('a');
    assert.equal(text(item), '3');
    assert.ok(revision < (item?.modRevision ?? 0));
  });
});

/** Resolves when the signal is aborted. */
async function whenAborted(signal: AbortSignal): Promise<void> {
  await new Promise((resolve) => signal.addEventListener('abort', resolve, { once: true }));
}

describe('leaderTask and register', () => {
  test('runs a leader task on one node at a time, and moves it when that node is partitioned', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, second, third] = await cluster.roles();
    const abort = new AbortController();
    const start = ({ keys }: Member, { ttlMs }: { readonly ttlMs: number }) => {
      const { promise: started, resolve } = Promise.withResolvers<HeldLock>();
      const ended = keys.leaderTask('lock', { ttlMs, signal: abort.signal }, async (held) => {
        resolve(held);
        await whenAborted(held.signal);
      });
      return { started, ended };
    };
    const first = start(second, SHORT);
    const { token, signal } = await first.started;
    const others = [start(leader, LONG), start(third, LONG)];
    await whenWanted(leader, 3);
    cluster.hub.isolate(second.node.address);
    const paused = second.time.whenSet(1000);
    second.time.tick(SHORT.ttlMs);
    assert.ok(signal.aborted);
    leader.time.tick(SHORT.ttlMs + 1000);
    assert.ok((await Promise.race(others.map(({ started }) => started))).token > token);
    await whenWanted(leader, 2);
    cluster.hub.heal();
    await paused;
    second.time.tick(1000);
    await whenWanted(leader, 3);
    abort.abort();
    await Promise.all([first, ...others].map(({ ended }) => ended));
    await whenWanted(leader, 0);
  });

  test('runs a registered task only while other nodes can see its key', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, second] = await cluster.roles();
    const started: (() => void)[] = [];
    const whenStarted = () => new Promise<void>((resolve) => started.push(resolve));
    const [first, again] = [whenStarted(), whenStarted()];
    const signals: AbortSignal[] = [];
    const ended = second.keys.register('services/1', 'here', { ttlMs: 6000 }, async (signal) => {
      signals.push(signal);
      started.shift()?.();
      if (signals.length === 1) {
        await whenAborted(signal);
      }
    });
    await first;
    cluster.hub.isolate(second.node.address);
    const paused = second.time.whenSet(1000);
    second.time.tick(6000);
    assert.ok(signals[0]?.aborted);
    assert.equal((await leader.keys.list('services/')).length, 1);
    cluster.hub.heal();
    await paused;
    second.time.tick(1000);
    await again;
    await ended;
    assert.deepEqual(await leader.keys.list('services/'), []);
  });

  test('keeps a registered key and restores it after its lease is revoked', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, second] = await cluster.roles();
    const abort = new AbortController();
    const watched = leader.keys.watch('services/', { withPrevious: true })[Symbol.asyncIterator]();
    const next = async () => (await watched.next()).value.events[0];
    const ended = second.keys.register('services/1', 'here', { ttlMs: 6000, signal: abort.signal });
    const { type, item } = await next();
    assert.equal(type, 'put');
    // After the revocation, the holder notices the deletion and registers again after a pause.
    const paused = second.time.whenSet(1000);
    await leader.node.propose({ type: 'revoke', lease: item.lease });
    assert.equal((await next()).type, 'delete');
    await paused;
    second.time.tick(1000);
    assert.equal((await next()).type, 'put');
    abort.abort();
    await ended;
    assert.equal((await next()).type, 'delete');
  });
});

test('renews a lease held on a follower without a log entry', async (t) => {
  const cluster = await Cluster.start(t);
  const [leader, { keys, time }] = await cluster.roles();
  const { id, ttlMs } = await keys.lease(LONG);
  const { lastLogIndex } = leader.node.metrics();
  const renewed = time.whenSet(ttlMs / 3);
  leader.time.tick(ttlMs / 3);
  time.tick(ttlMs / 3);
  await renewed;
  assert.deepEqual(await Promise.all([leader.keys.leaseLeftMs(id), keys.leaseLeftMs(id)]), [ttlMs, ttlMs]);
  assert.equal(leader.node.metrics().lastLogIndex, lastLogIndex);
});
