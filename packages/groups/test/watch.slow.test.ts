/** Watches of groups, on hosts with and without a replica, and from clients. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { BusyError, ProtocolError, type Watch } from 'zlayer-consensus';
import { appBuilder } from 'zlayer-consensus/app';
import { memoryKind } from '../src/index.ts';
import { list } from './support/kinds.ts';
import { TestHosts } from './support/test-hosts.ts';

type Hosts = TestHosts<{ list: typeof list }>;

const HIBERNATE_AFTER_MS = 1000;

/** Its query returns the number of items, and throws if that exceeds the given one. */
const counted = memoryKind({
  initialState: (): string[] => [],
  apply: (items, item: string) => items.push(item),
  query: (items, maxLength: number) => (items.length > maxLength ? assert.fail('too long') : items.length),
});

function start(): Promise<Hosts> {
  return TestHosts.start({ kinds: { list }, hostCount: 5, hibernateAfterMs: HIBERNATE_AFTER_MS });
}

/** Consumes a watch in the background. */
class Seen {
  readonly watch: Watch<string[] | undefined>;
  readonly results: string[] = [];

  constructor(watch: Watch<string[] | undefined>) {
    this.watch = watch;
    void this.#consume().catch((error) => this.results.push(`threw ${error}`));
  }

  async #consume(): Promise<void> {
    for await (const items of this.watch) {
      this.results.push(items?.join('') ?? 'absent');
    }
  }
}

function watchOn(hosts: Hosts, id: number): Seen {
  return new Seen(hosts.host(id).group('list', 'room').watchQuery(null));
}

function watchFromClient(hosts: Hosts, ids: readonly number[]): Seen {
  return new Seen(hosts.connect(ids).client.group('list', 'room').watchQuery(null));
}

function untilAllSee(hosts: Hosts, all: readonly Seen[], result: string): Promise<void> {
  return hosts.until(() => all.every(({ results }) => results.at(-1) === result), `all watchers to see ${result}`);
}

function append(hosts: Hosts, id: number, item: string): Promise<number> {
  return hosts.run(hosts.host(id).group('list', 'room').propose(item));
}

function replicaHostsOf(hosts: Hosts, id = 1): number[] {
  return (
    hosts
      .host(id)
      .parts.catalogue.find({ kind: 'list', key: 'room' })
      ?.replicas.map(({ host }) => host) ?? []
  );
}

function untilAsleep(hosts: Hosts): Promise<void> {
  return hosts.until(() => hosts.awakeCount === 0, 'the group to hibernate');
}

test('every host and a client see the creation, the writes, the deletion and the recreation of a group', async () => {
  const hosts = await start();
  const all = [...hosts.ids.map((id) => watchOn(hosts, id)), watchFromClient(hosts, [5])];
  await untilAllSee(hosts, all, 'absent');
  for (const expected of ['a', 'ab']) {
    await append(hosts, 1, expected.slice(-1));
    await untilAllSee(hosts, all, expected);
  }
  await hosts.run(hosts.host(2).delete('list', 'room'));
  await untilAllSee(hosts, all, 'absent');
  await append(hosts, 3, 'c');
  await untilAllSee(hosts, all, 'c');
  for (const { results } of all) {
    // A new group is empty for a moment before its first write.
    assert.deepEqual(
      results.filter((result) => result !== ''),
      ['absent', 'a', 'ab', 'absent', 'c'],
    );
  }
});

test('watches let a group hibernate, stay in contact without waking it, and see the write that wakes it', async () => {
  const hosts = await start();
  await append(hosts, 1, 'a');
  const all = [...hosts.ids.map((id) => watchOn(hosts, id)), watchFromClient(hosts, [4])];
  for (const expected of ['a', 'ab', 'abc']) {
    await (expected !== 'a' && append(hosts, 2, expected.slice(-1)));
    await untilAllSee(hosts, all, expected);
    await untilAsleep(hosts);
    await assert.rejects(
      hosts.until(() => hosts.awakeCount > 0, 'a wake', 30_000),
      /a wake/,
    );
    assert.deepEqual(
      all.map(({ watch }) => watch.freshness().error),
      Array(6).fill(null),
    );
  }
});

for (const hasReplica of [true, false]) {
  describe(`a host ${hasReplica ? 'with' : 'without'} a replica`, () => {
    const choose = (hosts: Hosts): number =>
      hosts.ids.findLast((id) => replicaHostsOf(hosts).includes(id) === hasReplica) ?? 0;

    test('reports that it is cut off while the group wakes, writes and sleeps, and then catches up', async () => {
      const hosts = await start();
      await append(hosts, 1, 'a');
      const id = choose(hosts);
      const seen = watchOn(hosts, id);
      await untilAllSee(hosts, [seen], 'a');
      await untilAsleep(hosts);
      const [heal, cutMs] = [hosts.isolate(id), hosts.nowMs];
      await append(hosts, id === 1 ? 2 : 1, 'b');
      await hosts.advance(20_000);
      await untilAsleep(hosts);
      const { staleMs, error } = seen.watch.freshness();
      assert.ok(error !== null && staleMs >= hosts.nowMs - cutMs, `${staleMs} ms: ${error}`);
      heal();
      await hosts.until(() => seen.watch.freshness().error === null, 'the watch to be in contact');
      await hosts.advance(1);
      assert.deepEqual(seen.results, ['a', 'ab']);
    });

    for (const startsWatches of [false, true]) {
      test(`loses ${startsWatches ? 'a client that keeps starting watches' : 'its client'} when it is cut off`, async () => {
        const hosts = await start();
        await append(hosts, 1, 'a');
        const id = choose(hosts);
        const { client } = hosts.connect([id, ...hosts.ids.filter((other) => other !== id)]);
        const seen = new Seen(client.group('list', 'room').watchQuery(null));
        await untilAllSee(hosts, [seen], 'a');
        await untilAsleep(hosts);
        const isHost = (other: number): boolean => hosts.ids.includes(other);
        hosts.network.add({
          applies: (from, to) => isHost(from) && isHost(to) && (from === id || to === id),
          condition: { isCut: true },
        });
        await append(hosts, id === 1 ? 2 : 1, 'b');
        for (let step = 0; step < 6; step += 1) {
          if (startsWatches) {
            new Seen(client.group('list', `other ${step}`).watchQuery(null));
          }
          await hosts.advance(3000);
        }
        assert.deepEqual(seen.results, ['a', 'ab']);
      });
    }
  });
}

test('the read of another query does not show that a watch is in contact', async (t) => {
  const hosts = await TestHosts.start({ kinds: { counted } });
  const group = hosts.host(1).group('counted', 'room');
  await hosts.run(group.propose('a'));
  const watch = group.watchQuery(8);
  await hosts.run(watch.next());
  for (const id of hosts.ids) {
    t.mock.method(hosts.host(id).parts.progress, 'poll', () => Promise.reject(new ProtocolError('no')));
  }
  await hosts.advance(5000);
  await hosts.run(group.propose('b'));
  assert.equal((await hosts.run(group.watchQuery(9).next())).value, 2);
  const { staleMs, error } = watch.freshness();
  assert.ok(error !== null && staleMs > 4000, `${staleMs} ms: ${error}`);
});

test('a client reports that its new host reaches the replicas, but cannot read its query', async (t) => {
  const hosts = await TestHosts.start({ kinds: { counted }, hibernateAfterMs: HIBERNATE_AFTER_MS });
  const groupOn = (id: number) => hosts.host(id).group('counted', 'room');
  await hosts.run(groupOn(2).propose('a'));
  const watch = hosts.connect([1]).client.group('counted', 'room').watchQuery(9);
  await hosts.run(watch.next());
  await hosts.run(Promise.all([2, 3].map((id) => groupOn(id).watchQuery(8).next())));
  await hosts.until(() => hosts.awakeCount === 0, 'the group to hibernate');
  for (const id of [2, 3]) {
    t.mock.method(hosts.host(id).parts.router, 'route', () => Promise.reject(new BusyError('maxAwakeGroups', 'full')));
  }
  hosts.isolate(1);
  const second = watch.next();
  await hosts.advance(30_000);
  const { staleMs, error } = watch.freshness();
  assert.ok(error !== null && staleMs > 20_000, `${staleMs} ms: ${error}`);
  t.mock.restoreAll();
  await hosts.run(groupOn(2).propose('b'));
  assert.equal((await hosts.run(second)).value, 2);
});

test('watches continue while the replicas of their group move', async () => {
  const hosts = await start();
  await append(hosts, 1, 'a');
  const all = hosts.ids.map((id) => watchOn(hosts, id));
  await untilAllSee(hosts, all, 'a');
  let expected = 'a';
  for (const id of replicaHostsOf(hosts).slice(0, 2)) {
    await hosts.run(hosts.host(1).drain(id));
    await untilAsleep(hosts);
    expected += id;
    await append(hosts, 1, String(id));
    await untilAllSee(hosts, all, expected);
  }
  await hosts.advance(10_000);
  assert.deepEqual(
    all.map(({ results, watch }) => [results.length, watch.freshness().error]),
    Array(5).fill([3, null]),
  );
});

test('a query that throws ends only its own watch, and a stale watch reaches the latest result', async () => {
  const hosts = await TestHosts.start({ kinds: { counted } });
  const group = hosts.connect().client.group('counted', 'a');
  await hosts.run(group.propose('a'));
  const [short, long] = [group.watchQuery(1), group.watchQuery(9, { consistency: 'stale' })];
  await hosts.run(Promise.all([short.next(), long.next()]));
  await hosts.run(group.propose('b'));
  await assert.rejects(hosts.run(short.next()), { code: 'INVALID_REQUEST', message: /too long/ });
  for (let length = 0; length !== 2;) {
    length = (await hosts.run(long.next())).value ?? 0;
  }
});

describe('many queries of one group', () => {
  async function watchMany(count: number) {
    const hosts = await TestHosts.start({ kinds: { counted }, hostCount: 3, hibernateAfterMs: 600_000 });
    const group = hosts.host(1).group('counted', 'room');
    await hosts.run(group.propose('a'));
    const watches = Array.from({ length: count }, (_, index) => group.watchQuery(2 + index));
    const valuesOf = async () => (await Promise.all(watches.map((watch) => watch.next()))).map(({ value }) => value);
    assert.deepEqual(await hosts.run(valuesOf()), Array(count).fill(1));
    return { hosts, group, watches, valuesOf };
  }

  test('share one routed read after a change', async (t) => {
    const { hosts, group, valuesOf } = await watchMany(200);
    const route = t.mock.method(hosts.host(1).parts.router, 'route');
    await hosts.run(group.propose('b'));
    assert.deepEqual(await hosts.run(valuesOf()), Array(200).fill(2));
    assert.ok(route.mock.callCount() < 10, `${route.mock.callCount()} calls`);
  });

  test('begin with a write that the local replica has not yet applied', async () => {
    const { hosts } = await watchMany(0);
    for (const [position, id] of [1, 2, 3, 1, 2, 3].entries()) {
      const writeAndWatch = async (): Promise<unknown[]> => {
        await hosts.host(id).group('counted', 'room').propose('b');
        const groups = hosts.ids.map((each) => hosts.host(each).group('counted', 'room'));
        const watches = groups.flatMap((group) => [group.watchQuery(100), group.watchQuery(101)]);
        const results = await Promise.all(watches.map((watch) => watch.next()));
        await Promise.all(watches.map((watch) => watch.return?.()));
        return results.map(({ value }) => value);
      };
      assert.deepEqual(await hosts.run(writeAndWatch()), Array(6).fill(position + 2));
    }
  });

  test('continue when one of them throws', async () => {
    const { hosts, group, watches, valuesOf } = await watchMany(2);
    await hosts.run(group.propose('b'));
    await hosts.run(valuesOf());
    await hosts.run(group.propose('c'));
    const [failing, other] = watches;
    assert.ok(failing !== undefined && other !== undefined);
    await hosts.run(assert.rejects(failing.next(), { code: 'INVALID_REQUEST', message: /too long/ }));
    assert.equal((await hosts.run(other.next())).value, 3);
  });
});

test("a client's only watch ends with the error of its query after a quiet period", async () => {
  const hosts = await TestHosts.start({ kinds: { counted } });
  const group = hosts.connect().client.group('counted', 'a');
  await hosts.run(group.propose('a'));
  const watch = group.watchQuery(1);
  await hosts.run(watch.next());
  await hosts.until(() => hosts.awakeCount === 0, 'the group to hibernate');
  await hosts.run(hosts.host(1).group('counted', 'a').propose('b'));
  await assert.rejects(hosts.run(watch.next()), { code: 'INVALID_REQUEST', message: /too long/ });
});

test('commands, queries, timers and effects know their group', async () => {
  const { command, query, effect, define } = appBuilder((): unknown[] => []);
  const note = command({ run: (seen, { result }: { result: unknown }) => void seen.push(result) });
  const mail = effect({ run: (_input: null, { group }) => ({ ...group }), onResult: note });
  const remind = command({
    run(seen, _input: null, context) {
      seen.push({ ...context.group });
      context.emit(mail, null);
    },
  });
  const open = command({
    run(seen, _input: undefined, context) {
      seen.push({ ...context.group });
      context.schedule('remind', remind, null, { afterMs: 100 });
    },
  });
  const all = query({ run: (seen, _input: undefined, { group }) => [...seen, group] });
  const room = define({ commands: { open }, internalCommands: { note, remind }, queries: { all }, effects: { mail } });
  const plain = memoryKind({
    initialState: () => ({}),
    apply: (_state, _request: null, { group }) => group.key,
    query: (_state, _query: null, { group }) => group.kind,
  });
  const hosts = await TestHosts.start({ kinds: { room, plain } });
  const { commands, queries } = hosts.host(1).group('room', 'lobby');
  await hosts.run(commands.open());
  const watch = queries.all.watch();
  let seen: unknown[] = [];
  while (seen.length < 4) {
    seen = (await hosts.run(watch.next())).value ?? [];
  }
  assert.deepEqual(seen, Array(4).fill({ kind: 'room', key: 'lobby' }));
  const group = hosts.host(2).group('plain', 'x');
  assert.deepEqual([await hosts.run(group.propose(null)), await hosts.run(group.query(null))], ['x', 'plain']);
});

test('a host that shuts down ends the polls of the hosts that watch its groups', async () => {
  const hosts = await start();
  await hosts.run(hosts.host(1).group('list', 'a').propose('x'));
  const watches = hosts.running.map((host) => new Seen(host.group('list', 'a').watchQuery(null)));
  await hosts.until(() => watches.every(({ results }) => results.length > 0) && hosts.awakeCount === 0, 'hibernation');
  await hosts.advance(1000);
  // `stop` fails if a poll has left its timer.
  for (const id of hosts.ids) {
    await hosts.stop(id);
  }
});

test('a watch of a group that does not exist stays in contact, until its host is cut off', async () => {
  const hosts = await TestHosts.start({ kinds: { list } });
  const watches = hosts.ids.map((id) => watchOn(hosts, id));
  await untilAllSee(hosts, watches, 'absent');
  const areInContact = (): boolean[] => watches.map(({ watch }) => watch.freshness().error === null);
  await hosts.advance(10_000);
  assert.deepEqual(areInContact(), [true, true, true]);
  hosts.isolate(3);
  await hosts.advance(20_000);
  assert.deepEqual(areInContact(), [true, true, false]);
});
