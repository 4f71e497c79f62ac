/** Without `maxKeys`, neither load nor a leap of the clock shortens the life of an idempotency key. */
import assert from 'node:assert/strict';
import { describe, mock, test } from 'node:test';
import { type AppLimits, appBuilder } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';
import type { MemoryLimits } from '../../src/app/key-memory.ts';
import { failureOf } from './support.ts';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;

/** A key of `call` takes 256 bytes and twice the 12 characters of `count/` and its name. Its outcome takes one. */
const KEY_BYTES = 281;
const ROOM_KEYS = 40;
const SMALL_HEAP = { heapLimitBytes: 8 * ROOM_KEYS * KEY_BYTES };

function release(limits: AppLimits) {
  const { command, define } = appBuilder(() => new Map<string, number>());
  const count = command({ run: (counts, key: string) => counts.set(key, (counts.get(key) ?? 0) + 1).get(key) });
  return define({
    commands: { count, text: command({ run: (_counts, length: number) => 'x'.repeat(length) }) },
    ...limits,
  });
}

async function start(limits: AppLimits = {}, memory: MemoryLimits = SMALL_HEAP, nodes = 3) {
  const settings = { app: release(limits), memory };
  const app: typeof settings.app = {
    ...settings.app,
    instantiate: (host) => settings.app.instantiate({ ...host, ...settings.memory }),
  };
  const cluster = await startTestCluster({ app, nodes });
  /** Resolves with the number of times that the key has been applied, or with the code of the error. */
  const send = (key: string, id = 1): Promise<unknown> =>
    cluster
      .node(id)
      .commands.count(key, { idempotencyKey: key.padEnd(6) })
      .then(
        ({ value }) => value,
        ({ code }) => code,
      );
  const call = (key: string, id = 1) => cluster.run(send(key, id));
  return {
    cluster,
    settings,
    send,
    call,
    /** Calls with new keys until one is refused, and returns the number of the others. */
    async fill(prefix: string, id = 1, countMax = 200): Promise<number> {
      let count = 0;
      while (count < countMax && (await call(`${prefix}${count}`, id)) === 1) {
        await cluster.advance(1);
        count += 1;
      }
      return count;
    },
    warnings: () =>
      cluster.ids.flatMap((id) =>
        cluster
          .node(id)
          .health()
          .reasons.map(({ code }) => code),
      ),
    async restartAll(clockOffsetMs = 0): Promise<void> {
      await cluster.agreedState();
      for (const id of cluster.ids) {
        cluster.crash(id);
        cluster.setClockOffset(id, clockOffsetMs);
      }
      await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
      await cluster.agreedState();
    },
  };
}

describe('a room that is full of young keys', () => {
  test('refuses a new key on every node, names both options, and still answers retries and other calls', async () => {
    const { cluster, fill, call } = await start();
    assert.equal(await fill('a'), ROOM_KEYS);
    await cluster.advance(59 * MINUTE_MS);
    for (const id of cluster.ids) {
      const { commands } = cluster.node(id);
      const error = await cluster.run(failureOf(commands.count('new', { idempotencyKey: 'new' })));
      assert.deepEqual([error.code, Object(error).limit], ['BUSY', 'maxKeys']);
      assert.match(error.message, /keyRetentionMs.*maxKeys/);
      assert.equal(await call('a0', id), 1);
      assert.equal((await cluster.run(commands.count('unkeyed'))).value, id);
    }
    assert.equal((await cluster.agreedState()).has('new'), false);
  });

  test('answers a retry on a node that has not applied the first call yet', async () => {
    const { cluster, fill, call, send } = await start();
    const { nodeId } = await cluster.leader();
    const lagging = (nodeId % 3) + 1;
    await fill('a', nodeId, ROOM_KEYS - 1);
    await cluster.agreedState();
    cluster.partition([lagging]);
    await call('last', nodeId);
    const calls = Promise.all([send('other', lagging), send('last', lagging)]);
    cluster.heal();
    assert.deepEqual(await cluster.run(calls), [1, 1]);
  });

  test('is counted alike after a restart and after a snapshot', async () => {
    const { cluster, fill, restartAll } = await start();
    await fill('a', 1, 10);
    await restartAll();
    await fill('b', 1, 10);
    await cluster.run(Promise.all(cluster.ids.map((id) => cluster.node(id).raft.trigger().snapshot())));
    await restartAll();
    await fill('c', 1, 10);
    cluster.crash(3, { losesData: true });
    await cluster.restart(3);
    await cluster.agreedState();
    assert.equal(await fill('d', 3), ROOM_KEYS - 30);
  });

  test('counts the calls in flight by the size of their outcomes', async () => {
    const { cluster, send } = await start();
    const outcomes = await cluster.run(Promise.all(Array.from({ length: 200 }, (_, at) => send(`a${at}`))));
    const admitted = outcomes.filter((outcome) => outcome === 1).length;
    assert.ok(admitted >= ROOM_KEYS && admitted <= 1.1 * ROOM_KEYS, `${admitted} were admitted`);

    const large = await start();
    const text = (idempotencyKey: string) => large.cluster.node(1).commands.text(3000, { idempotencyKey });
    await large.fill('a', 1, 10);
    await large.cluster.run(text('first'));
    const settled = await large.cluster.run(Promise.allSettled([...'abcdefgh'].map(text)));
    assert.equal(settled.filter(({ status }) => status === 'fulfilled').length, 2);
  });

  test('does not count calls that have failed', async () => {
    const { cluster, send, fill } = await start();
    cluster.partition([1]);
    await cluster.run(Promise.all(Array.from({ length: 100 }, (_, at) => send(`x${at}`))));
    cluster.heal();
    const applied = (await cluster.agreedState()).size;
    assert.equal(applied + (await fill('a')), ROOM_KEYS);
  });

  test('has room again after a release has lowered keyRetentionMs', async () => {
    const { cluster, settings, fill, restartAll } = await start({ keyRetentionMs: 24 * HOUR_MS });
    await fill('a');
    await cluster.advance(23 * HOUR_MS);
    assert.equal(await fill('b'), 0);
    settings.app = release({ keyRetentionMs: HOUR_MS });
    await restartAll();
    assert.equal(await fill('b'), ROOM_KEYS);
  });

  test('has room again an hour later, although the term has changed and no key was admitted', async () => {
    const { cluster, fill, restartAll } = await start({}, SMALL_HEAP, 1);
    await fill('a');
    await restartAll();
    await cluster.advance(59 * MINUTE_MS);
    assert.equal(await fill('b'), 0);
    await cluster.advance(MINUTE_MS);
    assert.equal(await fill('c'), ROOM_KEYS);
  });

  test('rehearses no command for the request that lets its keys age', async () => {
    const first = mock.fn(() => 0);
    const { command, define } = appBuilder(() => ({}));
    const app = define({ commands: { first: command({ run: first }), count: command({ run: () => 1 }) } });
    const { cluster, settings, fill, restartAll } = await start({}, SMALL_HEAP, 1);
    Object.assign(settings, { app });
    await restartAll();
    await fill('a');
    await restartAll();
    await cluster.advance(1000);
    assert.equal(first.mock.callCount(), 0);
  });

  test("follows a group's maxBytes, also if that is raised", async () => {
    let maxBytes = 4 * 10 * KEY_BYTES;
    const { fill } = await start({}, { maxBytes: () => maxBytes }, 1);
    assert.equal(await fill('a'), 10);
    maxBytes *= 3;
    assert.equal(await fill('b'), 20);
  });
});

test('the health warning comes before the first refusal, leaves the nodes ready, and ends as the keys age', async () => {
  const { cluster, fill, warnings } = await start();
  await fill('a', 1, 0.7 * ROOM_KEYS);
  await cluster.advance(1000);
  assert.deepEqual(warnings(), []);
  await fill('b', 1, 0.05 * ROOM_KEYS);
  await cluster.advance(1000);
  assert.deepEqual(warnings(), new Array(3).fill('KEYS_NEARLY_FULL'));
  assert.equal(cluster.node(1).health().ready, true);
  await cluster.advance(HOUR_MS);
  await cluster.until(() => warnings().length === 0);
});

test('a steady rate below the limit is never refused or warned of, and only the oldest keys are dropped', async () => {
  const { cluster, call, warnings } = await start();
  for (let at = 0; at < 2 * ROOM_KEYS; at += 1) {
    assert.equal(await call(`a${at}`, 1 + (at % 3)), 1);
    await cluster.advance(HOUR_MS / (ROOM_KEYS / 2));
    assert.deepEqual(warnings(), []);
  }
  assert.deepEqual([await call(`a${ROOM_KEYS}`), await call(`a${ROOM_KEYS - 1}`)], [1, 2]);
  await cluster.agreedState();
});

test('a key is kept for a day while there is room', async () => {
  const { cluster, call, fill } = await start({}, SMALL_HEAP, 1);
  await call('first');
  await cluster.advance(24 * HOUR_MS - MINUTE_MS);
  await fill('a', 1, ROOM_KEYS - 1);
  assert.equal(await call('first'), 1);
  await cluster.advance(MINUTE_MS);
  assert.equal(await call('first'), 2);
});

test('expired keys do not count, also after a release has raised keyRetentionMs', async () => {
  const { cluster, settings, fill, call, restartAll } = await start({ keyRetentionMs: MINUTE_MS }, SMALL_HEAP, 1);
  await fill('a');
  await cluster.advance(MINUTE_MS);
  assert.equal(await fill('b'), ROOM_KEYS);
  settings.app = release({ keyRetentionMs: HOUR_MS });
  await restartAll();
  await call('b0');
  await cluster.advance(MINUTE_MS);
  assert.equal(await fill('c'), ROOM_KEYS);
});

test('a large outcome displaces as many old keys as it needs, and no young one', async () => {
  const { cluster, fill, call } = await start({}, SMALL_HEAP, 1);
  await fill('a');
  await cluster.advance(HOUR_MS);
  await cluster.run(cluster.node(1).commands.text(20 * KEY_BYTES, { idempotencyKey: 'large' }));
  await fill('b', 1, 3);
  assert.deepEqual([await call('a39'), await call('b0'), await call('a18')], [1, 1, 2]);
});

test('nodes with different heaps keep the same keys, and a small one evicts no young key', async () => {
  const { cluster, settings, fill, call } = await start({}, {});
  settings.memory = SMALL_HEAP;
  cluster.crash(3);
  await cluster.restart(3);
  await fill('a', 1, 10);
  await cluster.advance(HOUR_MS);
  await cluster.agreedState();
  cluster.partition([3]);
  assert.equal(await fill('b', 1, 2 * ROOM_KEYS), 2 * ROOM_KEYS);
  cluster.heal();
  await cluster.agreedState();
  assert.deepEqual([await call('new', 3), await call('b0', 3), await call('a0', 2)], ['BUSY', 1, 1]);
  await cluster.agreedState();
});

test('with maxKeys, the oldest keys are dropped whatever their age, and none is refused', async () => {
  const { fill, call, warnings } = await start({ maxKeys: 2 * ROOM_KEYS }, SMALL_HEAP, 1);
  assert.equal(await fill('a', 1, 2 * ROOM_KEYS + 1), 2 * ROOM_KEYS + 1);
  assert.deepEqual([await call('a1'), await call('a0'), warnings()], [1, 2, []]);
});

describe('a leap of the clock at a start', () => {
  const LEAP_MS = 48 * HOUR_MS;

  for (const nodes of [1, 3]) {
    for (const limits of [{}, { keyRetentionMs: MINUTE_MS }, { maxKeys: 100 }]) {
      test(`expires no young key of ${nodes} nodes with the limits ${JSON.stringify(limits)}`, async () => {
        const { cluster, call, fill, restartAll } = await start(limits, SMALL_HEAP, nodes);
        await call('first');
        await restartAll(LEAP_MS);
        await fill('a', 1, 3);
        assert.equal(await call('first'), 1);
        await cluster.advance(limits.keyRetentionMs ?? 24 * HOUR_MS);
        assert.equal(await call('first'), 2);
      });
    }
  }

  test('does not let new keys displace young ones', async () => {
    const { call, fill, restartAll } = await start({}, SMALL_HEAP, 1);
    await fill('a', 1, 10);
    await restartAll(LEAP_MS);
    assert.deepEqual([await fill('b'), await call('a0')], [ROOM_KEYS - 10, 1]);
  });
});
