/** Watches of queries, on nodes and from clients. Runs in virtual time. */

import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { PeerRefusedError, StoppedError } from '../../src/base/errors.ts';
import { sleep } from '../../src/base/retry.ts';
import { ConsensusClient } from '../../src/client/index.ts';
import { Reader } from '../../src/node/methods/reader.ts';
import { type Watch, WatchSet } from '../../src/node/methods/watch.ts';
import { addressOf, type ClusterOptions, type KvRequest, type KvResponse, startCluster } from '../support/cluster.ts';
import { FakeTime } from '../support/fake-time.ts';

type State = ReadonlyMap<string, number | string>;
type Node = Awaited<ReturnType<typeof startCluster>>['members'][number]['node'];

const keyOf = (key: string) => (state: unknown) => (state as State).get(key) ?? null;

async function next<T>(watch: Watch<T>): Promise<T> {
  const result = await watch.next();
  assert.ok(result.done !== true, 'the watch has ended');
  return result.value;
}

/** Every node answers a query with the value of that key, and throws if the value is `'bad'`. */
async function start(t: TestContext, options: Partial<ClusterOptions> = {}, endpoints = [1, 2, 3]) {
  const cluster = await startCluster(t, { ids: [1, 2, 3], ...options });
  const runs: string[] = [];
  for (const { node, id } of cluster.members) {
    node.onQuery((state, key: string) => {
      runs.push(`${id} ${key}`);
      assert.notEqual(keyOf(key)(state), 'bad');
      return keyOf(key)(state);
    });
  }
  const network = cluster.hub.network('client:1');
  const settings = { endpoints: endpoints.map(addressOf), clusterName: 'test', network, ...cluster.ports };
  const client = new ConsensusClient<KvRequest, KvResponse>(settings);
  t.after(() => client.close());
  const put = (key: string, value: number | string, id = 1) => cluster.node(id).propose({ key, value });
  return { cluster, client, runs, put, pause: (ms: number) => sleep(cluster.ports.timers, ms) };
}

const SUBJECTS: Record<string, (node: Node, client: ConsensusClient, key: string) => Watch<unknown>> = {
  'a function on a node': (node, _client, key) => node.watch(keyOf(key)),
  'a named query on a node': (node, _client, key) => node.watchQuery(key),
  'a client': (_node, client, key) => client.watchQuery(key),
};

for (const [name, watchOn] of Object.entries(SUBJECTS)) {
  describe(`the watch of ${name}`, () => {
    test('yields the current result, and then only results that differ', async (t) => {
      const { cluster, client, put } = await start(t);
      await put('a', 1);
      const watch = watchOn(cluster.node(2), client, 'a');
      assert.equal(await next(watch), 1);
      const second = next(watch);
      await put('a', 1);
      await put('b', 7);
      await put('a', 2);
      assert.equal(await second, 2);
      assert.equal(watch.freshness().error, null);
    });

    test('gives a slow consumer only the latest result, and nothing if that equals its last', async (t) => {
      const { cluster, client, put, pause } = await start(t);
      const watch = watchOn(cluster.node(2), client, 'a');
      await next(watch);
      for (const values of [
        [1, 2, 3],
        [4, 3],
      ]) {
        for (const value of values) {
          await put('a', value);
          await pause(100);
        }
        const result = next(watch);
        await (values.length === 2 && put('a', 5));
        assert.equal(await result, values.length === 2 ? 5 : 3);
      }
    });

    test('begins with an acknowledged write, although an equal watch has an older result', async (t) => {
      const { cluster, client, put } = await start(t);
      assert.equal(await next(watchOn(cluster.node(2), client, 'a')), null);
      for (let value = 1; value <= 5; value += 1) {
        await put('a', value, 1 + (value % 3));
        assert.equal(await next(watchOn(cluster.node(2), client, 'a')), value);
      }
    });

    test('reports that it is out of contact, and for how long, and then continues', async (t) => {
      const { cluster, client, put, pause } = await start(t);
      const watch = watchOn(cluster.node(2), client, 'a');
      await next(watch);
      const second = next(watch);
      cluster.isolate(1);
      cluster.isolate(3);
      await pause(20_000);
      const { staleMs, error } = watch.freshness();
      assert.ok(error !== null && staleMs > 18_000 && staleMs < 26_000, `${staleMs} ms: ${error}`);
      cluster.heal();
      await put('a', 1);
      assert.equal(await second, 1);
      await pause(1000);
      assert.equal(watch.freshness().error, null);
    });

    test('fails like a read if it cannot get its first result', async (t) => {
      const { cluster, client } = await start(t);
      cluster.isolate(1);
      cluster.isolate(3);
      await assert.rejects(watchOn(cluster.node(2), client, 'a').next(), { retry: 'safe' });
    });

    test('ends at once when the consumer leaves, with a `next` pending', async (t) => {
      const { cluster, client } = await start(t);
      const watch = watchOn(cluster.node(2), client, 'a');
      await next(watch);
      const pending = watch.next();
      await watch.return?.();
      assert.deepEqual(await pending, { done: true, value: undefined });
    });
  });
}

describe('on a node', () => {
  test('a watch sees a change that arrives in a snapshot', async (t) => {
    const { cluster, put, pause } = await start(t, { config: { maxInSnapshotLogToKeep: 0 } });
    const watch = cluster.node(3).watch(keyOf('a'));
    await next(watch);
    const second = next(watch);
    cluster.isolate(3);
    const { logId } = await cluster.node(1).clientWrite({ key: 'a', value: 1 });
    await put('b', 1);
    await cluster.node(1).raft.trigger().snapshot();
    await cluster.node(1).raft.trigger().purgeLog(cluster.node(1).metrics().lastApplied.index);
    await cluster
      .node(1)
      .wait()
      .metrics(({ purged }) => purged.index > logId.index);
    cluster.heal();
    assert.equal(await Promise.race([second, pause(20_000)]), 1);
    assert.deepEqual(cluster.member(3).journal, []);
  });

  test('results are compared by value, and every watcher gets its own copy', async (t) => {
    const { cluster, put } = await start(t);
    const node = cluster.node(1);
    let runCount = 0;
    node.onQuery((state) => {
      runCount += 1;
      const fields = [
        ['a', keyOf('a')(state)],
        ['list', [0]],
      ];
      return Object.fromEntries(runCount % 2 === 0 ? fields : fields.toReversed());
    });
    const [first, second] = [node.watchQuery<{ list: number[] }>(null), node.watchQuery(null)];
    (await next(first)).list.push(1);
    assert.deepEqual(await next(second), { a: null, list: [0] });
    const changed = next(first);
    await put('b', 1);
    await put('a', 1);
    assert.deepEqual(await changed, { a: 1, list: [0] });
  });

  test('a watch rejects an instance of a class, whose changes it could not see', async (t) => {
    const { cluster } = await start(t, { ids: [1] });
    class Wrapper {
      readonly state: unknown;
      constructor(state: unknown) {
        this.state = state;
      }
    }
    const watch = cluster.node(1).watch((state) => ({ wrappers: [new Wrapper(state)] }));
    await assert.rejects(watch.next(), { name: 'TypeError', message: /instance of Wrapper/ });
  });

  test('a stale watch begins without a quorum', async (t) => {
    const { cluster } = await start(t);
    cluster.isolate(2);
    assert.equal(await next(cluster.node(2).watch(keyOf('a'), { consistency: 'stale' })), null);
  });

  test('the number of watches is limited', async (t) => {
    const { cluster } = await start(t, { ids: [1] });
    const open = (): Watch<unknown> => cluster.node(1).watchQuery('a', { consistency: 'stale' });
    const watches = Array.from({ length: 65_536 }, open);
    await Promise.all(watches.map(next));
    await assert.rejects(open().next(), { code: 'BUSY', limit: 'watches' });
    await watches[0]?.return?.();
    assert.equal(await next(open()), null);
  });
});

test('equal named queries of a node and its clients run once per change, and not at all without a watcher', async (t) => {
  const { cluster, client, runs, put, pause } = await start(t, { ids: [1] }, [1]);
  const watches = [1, 2, 3].flatMap(() => [cluster.node(1).watchQuery('a'), client.watchQuery('a')]);
  await Promise.all(watches.map(next));
  for (const value of [1, 2]) {
    await put('a', value);
    assert.deepEqual(await Promise.all(watches.map(next)), Array(6).fill(value));
    await pause(30_000);
  }
  await Promise.all(watches.map((watch) => watch.return?.()));
  // The node keeps a client's query current for an election timeout, in case the client polls again.
  await pause(10_000);
  await put('a', 3);
  await pause(100);
  assert.deepEqual(runs, ['1 a', '1 a', '1 a']);
});

test('the queries of one time slice share one wait for the state', async (t) => {
  const { cluster, put, pause } = await start(t, { ids: [1] });
  const watches = Array.from({ length: 500 }, () => cluster.node(1).watch(keyOf('a')));
  await Promise.all(watches.map(next));
  await pause(1000);
  const read = t.mock.method(Reader.prototype, 'read');
  await put('a', 1);
  assert.deepEqual(await Promise.all(watches.map(next)), Array(500).fill(1));
  assert.ok(read.mock.callCount() < 10, `${read.mock.callCount()} reads`);
});

test("an event for one of a client's watches costs no wait and no health check for each of the others", async (t) => {
  const { cluster, client, put, pause } = await start(t, { ids: [1] }, [1]);
  const changing = client.watchQuery('a');
  const others = Array.from({ length: 500 }, (_, index) => client.watchQuery(`other ${index}`));
  await Promise.all([changing, ...others].map(next));
  await pause(1000);
  const waits = t.mock.method(WatchSet.prototype, 'whenInBudget');
  const checks = t.mock.method(cluster.node(1).raft.runtime.health, 'read');
  for (const value of [1, 2]) {
    await put('a', value);
    assert.equal(await next(changing), value);
  }
  assert.ok(waits.mock.callCount() < 50, `${waits.mock.callCount()} waits`);
  assert.ok(checks.mock.callCount() < 50, `${checks.mock.callCount()} health checks`);
});

test('a result that cannot be compared ends only its own watch', async (t) => {
  const { cluster, put } = await start(t);
  const { publish } = WatchSet.prototype;
  const incomparable = Object.defineProperty({}, 'field', {
    enumerable: true,
    get: () => assert.fail('no comparison'),
  });
  const [broken, other] = [cluster.node(1).watch(() => ({ field: 1 })), cluster.node(1).watchQuery('a')];
  await Promise.all([next(broken), next(other)]);
  t.mock.method(WatchSet.prototype, 'publish', function (this: WatchSet<unknown>, ...args: Parameters<typeof publish>) {
    publish.call(this, args[0], args[1], typeof args[2] === 'object' ? incomparable : args[2]);
  });
  await put('a', 1);
  await assert.rejects(broken.next(), /no comparison/);
  assert.equal(await next(other), 1);
});

describe('with slow queries under steady writes', () => {
  const QUERY_MS = 40;
  const KEYS = [...'abcdefghijklmnopqrst'];

  /** Each of the client's watches changes with every write, and takes `QUERY_MS` to evaluate. */
  async function watchAll(t: TestContext) {
    const { cluster, client, put, pause } = await start(t, { ids: [1] }, [1]);
    const { read } = Reader.prototype;
    // A slow query uses up the time slice, and each slice begins with a stale read.
    t.mock.getter(WatchSet.prototype, 'isOverBudget', () => true);
    t.mock.method(Reader.prototype, 'read', async function (this: Reader, ...args: Parameters<typeof read>) {
      await pause(args[1].consistency === 'stale' ? QUERY_MS : 0);
      return await read.apply(this, args);
    });
    const watches = KEYS.map((key) => client.watchQuery(key));
    const counts = KEYS.map(() => 0);
    await Promise.all(watches.map(next));
    for (const [position, watch] of watches.entries()) {
      void (async () => {
        for await (const _ of watch) {
          counts[position] = (counts[position] ?? 0) + 1;
        }
      })();
    }
    const staleMs: number[] = [];
    for (let value = 1; value <= 200; value += 1) {
      await Promise.all(KEYS.map((key) => put(key, value)));
      await pause(QUERY_MS);
      staleMs.push(watches.at(-1)?.freshness().staleMs ?? 0);
    }
    return { cluster, counts, staleMs, watches };
  }

  test('every watch of a client gets its turn', async (t) => {
    const { counts } = await watchAll(t);
    assert.ok(Math.min(...counts) >= 4 && Math.max(...counts) - Math.min(...counts) <= 1, String(counts));
  });

  test('a watch that waits for its turn reports that it is stale, without an error', async (t) => {
    const { staleMs, watches } = await watchAll(t);
    assert.ok(Math.max(...staleMs) > (KEYS.length - 2) * QUERY_MS, String(staleMs));
    assert.equal(watches.at(-1)?.freshness().error, null);
  });
});

test('a query that throws ends only its own watches', async (t) => {
  const { cluster, client, put } = await start(t);
  const [local, remote, other] = [cluster.node(1).watchQuery('a'), client.watchQuery('a'), client.watchQuery('b')];
  await Promise.all([local, remote, other].map(next));
  await put('a', 'bad');
  await assert.rejects(local.next(), { name: 'AssertionError' });
  await assert.rejects(remote.next(), { code: 'INVALID_REQUEST', message: /AssertionError/ });
  await put('b', 1);
  assert.equal(await next(other), 1);
});

describe('a client', () => {
  test('leaves a node that is cut off from the others', async (t) => {
    const { cluster, client, put } = await start(t);
    const watch = client.watchQuery('a');
    await next(watch);
    for (const other of [2, 3]) {
      cluster.cut(1, other);
      cluster.cut(other, 1);
    }
    await put('a', 1, (await cluster.elected([2, 3])).id);
    assert.equal(await next(watch), 1);
  });

  test('does not go back when it continues on a node that lags', async (t) => {
    const { cluster, client, put, pause } = await start(t, {}, [1, 3]);
    const watch = client.watchQuery('a');
    await next(watch);
    cluster.cut(1, 3);
    await put('a', 1);
    assert.equal(await next(watch), 1);
    const third = next(watch);
    // Node 3 has not noticed yet that it is behind.
    await cluster.node(1).raft.shutdown();
    await pause(100);
    await put('a', 2, 2);
    assert.equal(await third, 2);
  });

  test('leaves a node whose read the leader refuses, as it does after a removal', async (t) => {
    const { client, put } = await start(t);
    await put('a', 1);
    const refusal = new PeerRefusedError('node', 'node 1 is not a member of this cluster');
    t.mock.method(Reader.prototype, 'read', () => Promise.reject(refusal), { times: 1 });
    assert.equal(await next(client.watchQuery('a')), 1);
  });

  test('waits for a node that has no room for its read', async (t) => {
    const { cluster, client, put, pause } = await start(t, { config: { maxPendingReads: 1 } }, [1, 3]);
    const watch = client.watchQuery('a');
    await next(watch);
    cluster.isolate(2);
    cluster.cut(3, 1);
    const read = cluster.node(3).read(keyOf('a'), { timeoutMs: 60_000 });
    await cluster.node(1).raft.shutdown();
    const second = next(watch);
    await pause(20_000);
    cluster.heal();
    await Promise.all([read, put('a', 1, 2)]);
    assert.equal(await second, 1);
  });

  test('watches a limited number of different queries of a limited size', async (t) => {
    const { client } = await start(t, { ids: [1] }, [1]);
    await Promise.all(Array.from({ length: 1024 }, (_, index) => next(client.watchQuery(`key ${index}`))));
    await assert.rejects(client.watchQuery('another').next(), { code: 'BUSY', limit: 'watches' });
    assert.equal(await next(client.watchQuery('key 7')), null);
    assert.throws(() => client.watchQuery('x'.repeat(20_000)), { code: 'PAYLOAD_TOO_LARGE' });
  });

  test('receives results that together exceed one response', async (t) => {
    const { client, put } = await start(t, { ids: [1] }, [1]);
    const keys = ['a', 'b', 'c', 'd'];
    for (const key of keys) {
      await put(key, key.repeat(1_500_000));
    }
    const results = await Promise.all(keys.map((key) => next(client.watchQuery<string>(key))));
    assert.deepEqual(
      results.map((text) => `${text[0]} ${text.length}`),
      keys.map((key) => `${key} 1500000`),
    );
  });
});

test('a client that only watches follows the membership, and survives the loss of its only endpoint', async (t) => {
  const { cluster, client, put, pause } = await start(t, { ids: [1] }, [1]);
  const watch = client.watchQuery('a');
  await next(watch);
  const changed = next(watch);
  for (const id of [2, 3]) {
    (await cluster.startNode(id, { isNew: true })).onQuery((state, key: string) => keyOf(key)(state));
    await cluster.node(1).addVoter(id, addressOf(id));
  }
  // A poll without a change lasts 5 s.
  await pause(6000);
  await cluster.stop(1);
  await put('a', 1, 2);
  assert.equal(await Promise.race([changed, pause(60_000)]), 1);
  await client.propose({ key: 'a', value: 2 });
});

test('a closed set leaves no timer for the pause after a slow query', async () => {
  const time = new FakeTime();
  const unused = (): never => assert.fail();
  const set = new WatchSet({
    clock: time,
    timers: time,
    lingerMs: 0,
    onJoin: unused,
    onDrop: unused,
    freshnessOf: unused,
  });
  void set.pauseAfter(time.nowMs() - 100);
  await time.advance(1);
  assert.equal(time.timerCount, 1);
  set.close(new StoppedError(1));
  await time.advance(1);
  assert.equal(time.timerCount, 0);
});
