import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { crc32 } from 'node:zlib';
import { BusyError } from 'zlayer-consensus';
import { type AppLimits, appBuilder, type CommandTaking, type When } from 'zlayer-consensus/app';
import { handleOf } from 'zlayer-consensus/extension';
import type { StateSnapshot } from 'zlayer-consensus/ports';
import { NO_MEMBERSHIP } from 'zlayer-consensus/ports';
import { startTestCluster } from 'zlayer-consensus-testing';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { RowIndex } from '../../src/app/row-index.ts';
import { eventsOf, failureOf, untyped } from './support.ts';

interface Firing {
  readonly key: string;
  readonly atMs: number;
  readonly lateMs: number;
}

const { command, define } = appBuilder((): Firing[] => []);

function alarms(nextTime: (key: string, afterMs: number) => number | null = () => null, limits: AppLimits = {}) {
  const ring = command({
    nextTime,
    run(firings, key: string, { timer, timeMs }) {
      firings.push({ key, atMs: timer?.atMs ?? 0, lateMs: timeMs - (timer?.atMs ?? 0) });
      if (key === 'throws') {
        throw new Error('a bug');
      }
    },
  });
  const set = command({
    run(_firings, [key, when]: [string, When], { schedule, timeMs }) {
      schedule(key, ring, key, when);
      return timeMs;
    },
  });
  const clear = command({ run: (_firings, key: string, { cancel }) => cancel(key) });
  return define({ commands: { set, clear }, internalCommands: { ring }, ...limits });
}

async function start(app = alarms(), nodes = 1) {
  const cluster = await startTestCluster({ app, nodes });
  const node = await cluster.leader();
  const set = async (key: string, when: When) => (await cluster.run(node.commands.set([key, when]))).value;
  return { cluster, node, set };
}

describe('a timer', () => {
  test('fires once if more timers are due together than may be in flight', async () => {
    const { cluster, node, set } = await start();
    const atMs = (await set('first', { afterMs: 0 })) + 5000;
    const keys = Array.from({ length: 1100 }, (_, at) => String(at));
    await cluster.run(Promise.all(keys.map((key) => node.commands.set([key, { atMs }]))));
    await cluster.advance(6000);
    const fired = (await cluster.agreedState()).map(({ key }) => key);
    assert.deepEqual(fired.toSorted(), ['first', ...keys].toSorted());
  });

  test('is refused if it has no start, or more than one', async () => {
    const { set } = await start();
    for (const when of [{}, { atMs: 1, afterMs: 1 }, { everyMs: 1000, atMs: 1, afterMs: 1 }]) {
      await assert.rejects(set('key', Object(when)), /schedule takes one of/);
    }
  });

  test('is reported as delayed if the leader is too busy to fire it, and fires later', async (t) => {
    const { cluster, node, set } = await start();
    const delays = eventsOf(node, 'timer-delayed');
    await set('key', { afterMs: 100 });
    const propose = t.mock.method(Object.getPrototypeOf(handleOf(untyped(node))), 'propose');
    propose.mock.mockImplementationOnce(() => Promise.reject(new BusyError('maxUncommittedBytes', 'full')));
    await cluster.advance(1000);
    assert.deepEqual([delays.map(({ key }) => key), cluster.state(1).length], [['key'], 1]);
  });

  test('fires once and on time, unless it is replaced or cancelled', async () => {
    const { cluster, node, set } = await start(alarms(), 3);
    const startMs = await set('kept', { afterMs: 1000 });
    await set('replaced', { afterMs: 500 });
    await set('replaced', { atMs: startMs + 2000 });
    await set('cancelled', { afterMs: 500 });
    await set('removed', { afterMs: 500 });
    await cluster.run(node.commands.clear('cancelled'));
    assert.equal(await cluster.run(node.timers.cancel('removed')), true);
    assert.deepEqual(
      (await cluster.run(node.timers.list())).map(({ key }) => key),
      ['kept', 'replaced'],
    );
    assert.equal(node.metrics().app?.nextTimerMs, startMs + 1000);
    await cluster.advance(5000);
    const firings = await cluster.agreedState();
    assert.deepEqual(
      firings.map(({ key, atMs }) => [key, atMs - startMs]),
      [
        ['kept', 1000],
        ['replaced', 2000],
      ],
    );
    assert.ok(
      firings.every(({ lateMs }) => lateMs >= 0 && lateMs < 5),
      JSON.stringify(firings),
    );
    assert.equal(await cluster.run(node.timers.get('kept')), null);
  });

  test('fires at once in the past, and waits in the far future without writing to the log', async () => {
    const { cluster, node, set } = await start();
    await set('past', { atMs: 0 });
    await set('year', { afterMs: 365 * 86_400_000 });
    await set('never', { atMs: 8e15 });
    await cluster.advance(100);
    const { lastLogIndex } = node.metrics();
    await cluster.advance(10_000);
    assert.deepEqual([cluster.state(1).length, node.metrics().lastLogIndex], [1, lastLogIndex]);
    await cluster.advance(365 * 86_400_000);
    assert.deepEqual(
      cluster.state(1).map(({ key }) => key),
      ['past', 'year'],
    );
  });

  test('with an invalid time or key fails its command', async () => {
    const { cluster, node, set } = await start();
    const invalid = [
      { atMs: Number.NaN },
      { afterMs: 9e15 },
      { everyMs: 0 },
      { atMs: 1, afterMs: 1 },
      { everyMs: 1, recurring: true },
    ];
    for (const when of invalid) {
      assert.match((await failureOf(set('key', when))).message, /must be|takes one of/);
    }
    assert.match((await failureOf(set('k'.repeat(513), { afterMs: 1 }))).message, /1 to 512 bytes/);
    assert.match((await cluster.run(failureOf(node.commands.clear('')))).message, /1 to 512 bytes/);
  });

  test('with an interval survives in a snapshot, fires once for an outage, and keeps its phase', async () => {
    const { cluster, node, set } = await start();
    const startMs = await set('every', { everyMs: 10_000 });
    await cluster.advance(25_000);
    await cluster.run(node.raft.trigger().snapshot());
    cluster.crash(1);
    await cluster.advance(36_000);
    await cluster.restart(1);
    await cluster.until(() => cluster.state(1).length === 4);
    assert.deepEqual(
      cluster.state(1).map(({ atMs }) => atMs - startMs),
      [10_000, 20_000, 30_000, 70_000],
    );
  });

  test('with nextTime calls that once per occurrence, not on followers or in a replay', async () => {
    let calls = 0;
    const { cluster, node, set } = await start(
      alarms((_key, afterMs) => (++calls <= 3 ? afterMs + 1000 : null)),
      3,
    );
    await set('cron', { recurring: true });
    await cluster.until(() => node.metrics().app?.pendingTimers === 0);
    cluster.crash(node.nodeId);
    await cluster.restart(node.nodeId);
    assert.deepEqual([(await cluster.agreedState()).length, calls], [3, 4]);
  });

  test('is postponed while nextTime fails, without delaying others', async () => {
    let isBroken = true;
    const { cluster, node, set } = await start(alarms((_key, afterMs) => (isBroken ? afterMs : afterMs + 60_000)));
    const delays = eventsOf(node, 'timer-delayed');
    await set('cron', { recurring: true });
    await set('other', { afterMs: 10 });
    await cluster.advance(1000);
    assert.match((await cluster.run(node.timers.get('cron')))?.error ?? '', /nextTime of 'ring' must be after/);
    assert.deepEqual([delays.length, cluster.state(1).length], [1, 1]);
    isBroken = false;
    await cluster.advance(10_000);
    assert.equal((await cluster.run(node.timers.get('cron')))?.error, null);
  });

  test('fires its last occurrence although nextTime then throws, as cron-parser does after its endDate', async () => {
    let calls = 0;
    const nextTime = (_key: string, afterMs: number) => (++calls <= 2 ? afterMs + 1000 : assert.fail('out of range'));
    const { cluster, node, set } = await start(alarms(nextTime));
    await set('cron', { recurring: true });
    await cluster.advance(365 * 86_400_000);
    const timer = await cluster.run(node.timers.get('cron'));
    assert.deepEqual([cluster.state(1).length, timer?.atMs, timer?.error], [2, null, 'out of range']);
  });

  test('fires at every occurrence while the test kit advances by days', async () => {
    const { cluster, set } = await start(alarms(), 3);
    await set('hourly', { everyMs: 3_600_000 });
    await cluster.advance(72.5 * 3_600_000);
    const firings = await cluster.agreedState();
    assert.deepEqual([firings.length, firings.filter(({ lateMs }) => lateMs > 1000)], [72, []]);
  });

  test('whose command the release lacks stays pending, and fires after the upgrade', async () => {
    const app = alarms();
    const releases = [app, define({ commands: {} }), app];
    const cluster = await startTestCluster({
      app: { instantiate: (host) => (releases.shift() ?? app).instantiate(host) },
      nodes: 1,
    });
    await cluster.run(untyped(cluster.node(1)).propose({ command: 'set', input: ['key', { afterMs: 1000 }] }));
    await cluster.run(cluster.node(1).raft.trigger().snapshot());
    cluster.crash(1);
    await cluster.restart(1);
    await cluster.advance(5000);
    assert.equal((await cluster.run(cluster.node(1).timers.get('key')))?.error, "the leader has no command 'ring'");
    cluster.crash(1);
    await cluster.restart(1);
    await cluster.until(() => cluster.state(1).length === 1);
  });

  test('whose command throws has fired, and the failure is reported', async () => {
    const { cluster, node, set } = await start();
    const failures = eventsOf(node, 'request-failed');
    await set('throws', { afterMs: 1 });
    await assert.rejects(cluster.advance(2000), /command 'ring' threw Error: a bug/);
    assert.deepEqual([failures.length, cluster.state(1).length, node.metrics().app?.pendingTimers], [1, 0, 0]);
  });

  test('beyond maxTimers is refused with BUSY, while other commands work', async () => {
    const { cluster, node, set } = await start(alarms(undefined, { maxTimers: 2 }));
    await set('a', { afterMs: 60_000 });
    await set('b', { afterMs: 60_000 });
    assert.equal((await failureOf(set('c', { afterMs: 1 }))).code, 'BUSY');
    await cluster.run(node.commands.clear('a'));
    await set('c', { afterMs: 1 });
  });

  test('that schedules its successor keeps firing at maxTimers', async () => {
    const next: CommandTaking<number, Firing[]> = command({
      run(firings, number: number, { schedule }) {
        schedule(String(number), next, number + 1, { afterMs: 10 });
        firings.push({ key: String(number), atMs: 0, lateMs: 0 });
      },
    });
    const cluster = await startTestCluster({ app: define({ commands: { next }, maxTimers: 1 }), nodes: 1 });
    await cluster.run(untyped(cluster.node(1)).propose({ command: 'next', input: 1 }));
    await cluster.advance(1000);
    assert.ok(cluster.state(1).length > 10);
  });
});

test('a snapshot of many timers does not pause commands, and is not changed by them', async () => {
  const applied = { lastApplied: { term: 1, index: 1 }, lastTimeMs: 0, membership: NO_MEMBERSHIP };
  const context = { logId: applied.lastApplied, timeMs: 0, version: 1, nonce: 0 };
  const ring = command({ run: () => undefined });
  const fill = command({
    run(_firings, [count, atMs]: [number, number], { schedule, cancel }) {
      for (let number = 0; number < count; number += 1) {
        schedule(String(number), ring, undefined, { atMs });
      }
      cancel(String(atMs));
    },
  });
  const { stateMachine } = define({ commands: { fill, ring } }).instantiate();
  await stateMachine.open({ nodeId: 1, clusterId: null, instanceId: 'test', clusterName: 'test' });
  const apply = (input: [number, number]) => {
    const queue = [{ request: { command: 'fill', input }, context }];
    const respond = (response: unknown) => assert.equal(response, undefined);
    return stateMachine.apply({
      next: () => queue.pop() ?? null,
      respond,
      applied,
      clusterVersion: 7,
      changedRecords: () => [],
      reportDifference: assert.fail,
    });
  };
  const checksumOf = async (snapshot: StateSnapshot) => {
    let crc = 0;
    for await (const chunk of snapshot.chunks()) {
      crc = crc32(chunk, crc);
    }
    return crc;
  };
  // More rows than a snapshot would copy without pausing.
  await apply([51_000, 1]);
  const [before, during] = [
    await checksumOf(await stateMachine.snapshot(applied)),
    await stateMachine.snapshot(applied),
  ];
  assert.deepEqual([during.pauseReason, apply([100, 200])], [undefined, undefined]);
  assert.deepEqual(await checksumOf(during), before);
  assert.notDeepEqual(await checksumOf(await stateMachine.snapshot(applied)), before);
});

test('the row index stays sorted through insertions and removals', () => {
  const random = new SeededRandom('row-index');
  const index = new RowIndex();
  const rows = Array.from({ length: 5000 }, (_, key) => ({ key: String(key), dueMs: random.below(500) }));
  for (const row of rows) {
    index.add(row);
  }
  const isRemoved = ({ key, dueMs }: (typeof rows)[number]) => dueMs < 150 || Number(key) % 3 === 0;
  for (const row of rows.filter(isRemoved)) {
    index.remove(row);
  }
  const kept = rows.filter((row) => !isRemoved(row)).sort((a, b) => a.dueMs - b.dueMs || (a.key < b.key ? -1 : 1));
  assert.deepEqual([...index], kept);
});
