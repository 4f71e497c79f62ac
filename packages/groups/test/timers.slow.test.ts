import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder, reject } from 'zlayer-consensus/app';
import type { HostSettings } from '../src/index.ts';
import { TestHosts } from './support/test-hosts.ts';

/** Starts hosts of an application whose timer emits an effect. `outside` is what that effect sees and does. */
async function start(hostCount = 3, settings: Omit<HostSettings, 'kinds'> = {}) {
  const outside = { isDown: false, response: Promise.resolve(), rungAtMs: [] as number[], nowMs: (): number => 0 };
  const { command, query, effect, define } = appBuilder(() => ({ count: 0 }));
  const notify = effect({
    maxAttempts: 1000,
    backoffMs: 60_000,
    maxBackoffMs: 60_000,
    timeoutMs: 3_600_000,
    async run() {
      await outside.response;
      assert.equal(outside.isDown, false);
      outside.rungAtMs.push(outside.nowMs());
    },
  });
  const ring = command({ run: (_state, _input: null, context) => void context.emit(notify, undefined) });
  const setAlarm = command({
    run: (_state, afterMs: number, context) => context.schedule('alarm', ring, null, { afterMs }),
  });
  const add = command({
    run(state, by: number) {
      if (by < 0) {
        return reject({ code: 'NEGATIVE' });
      }
      state.count += by;
      return state.count;
    },
  });
  const count = query({ run: (state) => state.count });
  const clock = define({ commands: { ring, setAlarm, add }, queries: { count }, effects: { notify } });
  const hosts = await TestHosts.start({ kinds: { clock }, hostCount, ...settings });
  outside.nowMs = () => hosts.nowMs;
  return { hosts, outside };
}

test('commands, idempotency keys and queries work alike on hosts with and without a replica', async () => {
  const { hosts } = await start(5);
  for (const host of hosts.running) {
    const { commands, queries } = host.group('clock', 'a');
    assert.deepEqual(await hosts.run(commands.add(2, { idempotencyKey: 'once' })), { ok: true, value: 2 });
    assert.equal((await hosts.run(commands.add(-1))).ok, false);
    assert.equal(await hosts.run(queries.count()), 2);
    await assert.rejects(hosts.run(Reflect.get(commands, 'missing')()), { code: 'INVALID_REQUEST' });
    await assert.rejects(hosts.run(Reflect.get(queries, 'missing')()), { code: 'INVALID_REQUEST' });
  }
});

test('a timer wakes its hibernating group on time', async () => {
  const { hosts, outside } = await start();
  await hosts.run(hosts.host(1).group('clock', 'a').commands.setAlarm(60_000));
  const dueMs = hosts.nowMs + 60_000;
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation', 11_000);
  assert.equal(await hosts.time.wait(45_000, () => hosts.awakeCount > 0), false);
  await hosts.until(() => outside.rungAtMs.length > 0, 'the timer');
  assert.ok(Math.abs((outside.rungAtMs[0] ?? 0) - dueMs) < 50);
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  assert.equal(await hosts.time.wait(30_000, () => hosts.awakeCount > 0), false);
});

for (const state of ['awake', 'hibernating']) {
  test(`a timer fires after all hosts have crashed while its group was ${state}`, async () => {
    const { hosts, outside } = await start();
    await hosts.run(hosts.host(1).group('clock', 'a').commands.add(1));
    await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
    await hosts.run(hosts.host(1).group('clock', 'a').commands.setAlarm(60_000));
    await hosts.until(() => state === 'awake' || hosts.awakeCount === 0, 'hibernation');
    for (const id of hosts.ids) {
      hosts.crash(id);
    }
    await hosts.run(Promise.all(hosts.ids.map((id) => hosts.launch(id, {}, hosts.ids))));
    await hosts.until(() => outside.rungAtMs.length > 0, 'the timer');
  });
}

test('groups whose effects wait for a retry hibernate, leave room for others, and wake for the retry', async () => {
  const { hosts, outside } = await start(3, { maxAwakeGroups: 4 });
  outside.isDown = true;
  for (const key of 'abcdef') {
    await hosts.run(hosts.host(1).group('clock', key).commands.ring(null));
  }
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation', 15_000);
  outside.isDown = false;
  await hosts.until(() => outside.rungAtMs.length === 6, 'the retries', 60_000);
});

test('a group stays awake while an effect runs, even if its next attempt is already scheduled', async () => {
  const { hosts, outside } = await start(1);
  outside.response = new Promise(() => undefined);
  await hosts.run(hosts.host(1).group('clock', 'a').commands.ring(null));
  // The second leader that inherits an unfinished attempt records a backoff before it runs the effect.
  for (let count = 0; count < 2; count += 1) {
    await hosts.advance(1000);
    hosts.crash(1);
    await hosts.restart(1);
    await hosts.until(() => hosts.awakeCount === 1, 'the wake');
    assert.equal(await hosts.time.wait(20_000, () => hosts.awakeCount === 0), false);
  }
});

test('a timer fires after all replicas of its group have moved', async () => {
  const { hosts, outside } = await start(6);
  const host = hosts.host(1);
  await hosts.run(host.group('clock', 'a').commands.setAlarm(40_000));
  for (const id of host.parts.catalogue.find({ kind: 'clock', key: 'a' })?.founders ?? assert.fail()) {
    await hosts.run(host.drain(id));
  }
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  assert.deepEqual(outside.rungAtMs, []);
  await hosts.until(() => outside.rungAtMs.length > 0, 'the timer');
});

test('a leader whose replica is moved lets its running effect finish first', async () => {
  const { hosts, outside } = await start(4);
  const response = Promise.withResolvers<void>();
  outside.response = response.promise;
  await hosts.run(hosts.host(1).group('clock', 'a').commands.ring(null));
  await hosts.advance(100);
  const leader = hosts.running.find(({ parts }) =>
    [...parts.replicas.awake.values()].some(({ handle }) => handle.isLeader),
  );
  const draining = hosts.host(1).drain(leader?.node.nodeId ?? assert.fail());
  await hosts.advance(3000);
  response.resolve();
  await hosts.run(draining);
  await hosts.advance(5000);
  assert.equal(outside.rungAtMs.length, 1);
});

test('a move that a later instruction supersedes during the wait for an effect changes no voters', async () => {
  const { hosts, outside } = await start(4);
  const response = Promise.withResolvers<void>();
  outside.response = response.promise;
  await hosts.run(hosts.host(1).group('clock', 'a').commands.ring(null));
  await hosts.advance(100);
  const replicas = hosts.running.flatMap(({ parts }) => [...parts.replicas.awake.values()]);
  const { handle } = replicas.find((replica) => replica.handle.isLeader) ?? assert.fail();
  void hosts
    .host(1)
    .drain(handle.env.nodeId)
    .catch(() => undefined);
  await hosts.until(() => handle.isHandingOver, 'the wait for the effect');
  const { configs, nodes } = handle.status.membership.membership;
  const marked = [...nodes].map(([id, node]) => {
    const metadata = { ...Object(node.metadata), moveIndex: 1_000_000 };
    return [id, { ...node, metadata }] as const;
  });
  await hosts.run(handle.changeMembership({ type: 'replace-all-nodes', nodes: new Map(marked) }, { timeoutMs: 1000 }));
  response.resolve();
  await hosts.until(() => !handle.isHandingOver, 'the end of the wait');
  assert.deepEqual([handle.status.membership.membership.configs, handle.isLeader], [configs, true]);
});

test('idle groups hibernate early to make room for groups with a due timer', async () => {
  const { hosts, outside } = await start(1, { maxAwakeGroups: 4, hibernateAfterMs: 3_600_000 });
  await hosts.run(Promise.all([...'abcdefgh'].map((key) => hosts.host(1).group('clock', key).commands.setAlarm(5000))));
  await hosts.until(() => outside.rungAtMs.length === 8, 'all timers', 10_000);
  assert.deepEqual(hosts.logLines, []);
});

test('a host warns while too many busy groups delay a timer', async () => {
  const { hosts, outside } = await start(1, { maxAwakeGroups: 4 });
  await hosts.run(hosts.host(1).group('clock', 'late').commands.setAlarm(20_000));
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  const response = Promise.withResolvers<void>();
  outside.response = response.promise;
  await hosts.run(Promise.all([...'abc'].map((key) => hosts.host(1).group('clock', key).commands.ring(null))));
  const countWarnings = () => hosts.logLines.filter((line) => line.includes('maxAwakeGroups')).length;
  await hosts.until(() => countWarnings() === 2, 'a repeated warning');
  response.resolve();
  await hosts.advance(30_000);
  assert.deepEqual([outside.rungAtMs.length, countWarnings()], [4, 2]);
});

test('groups that are due at once start one after another, and all their timers fire on time', async () => {
  const { hosts, outside } = await start(1);
  const keys = Array.from({ length: 50 }, (_, index) => String(index));
  await hosts.run(Promise.all(keys.map((key) => hosts.host(1).group('clock', key).commands.setAlarm(60_000))));
  const dueMs = hosts.nowMs + 60_000;
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  const { slots } = hosts.host(1).parts.replicas;
  const begin = slots.start.bind(slots);
  const concurrentStarts: number[] = [];
  slots.start = (...args) => {
    concurrentStarts.push(slots.starting.size + 1);
    return begin(...args);
  };
  await hosts.until(() => outside.rungAtMs.length === keys.length, 'all timers');
  assert.deepEqual(new Set(concurrentStarts), new Set([1]));
  assert.ok(Math.max(...outside.rungAtMs) - dueMs < 50);
});

test('a host warns while more timers are due than it can wake, and fires them all', async () => {
  const { hosts, outside } = await start(1);
  const keys = Array.from({ length: 200 }, (_, index) => String(index));
  await hosts.run(Promise.all(keys.map((key) => hosts.host(1).group('clock', key).commands.setAlarm(60_000))));
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  const { slots } = hosts.host(1).parts.replicas;
  const begin = slots.start.bind(slots);
  const slowStart = Promise.withResolvers<void>();
  slots.start = (...args) => begin(...args).finally(() => slowStart.promise);
  await hosts.until(() => hosts.logLines.length > 0, 'a warning');
  assert.match(hosts.logLines.join('\n'), /more are due than this host can wake/);
  slowStart.resolve();
  await hosts.until(() => outside.rungAtMs.length === keys.length, 'all timers');
});

test('a group keeps its newest idempotency keys after the retention was lowered', async () => {
  const release = (keyRetentionMs: number) => {
    const { command, define } = appBuilder(() => ({ count: 0 }));
    const add = command({ run: (state) => ++state.count });
    return { kinds: { counter: define({ commands: { add }, keyRetentionMs, maxKeys: 4 }) } };
  };
  const hosts = await TestHosts.start(release(86_400_000));
  const addEach = async (keys: string): Promise<number[]> => {
    const counts: number[] = [];
    for (const idempotencyKey of keys) {
      await hosts.advance(2);
      counts.push(
        (await hosts.run(hosts.host(1).group('counter', 'a').commands.add(undefined, { idempotencyKey }))).value,
      );
    }
    return counts;
  };
  await addEach('abcd');
  for (const id of hosts.ids) {
    hosts.crash(id, false);
  }
  await hosts.run(Promise.all(hosts.ids.map((id) => hosts.launch(id, release(60_000), hosts.ids))));
  assert.deepEqual(await addEach('efgefg'), [5, 6, 7, 5, 6, 7]);
  assert.deepEqual(await addEach('hijghij'), [8, 9, 10, 7, 8, 9, 10]);
  // The group hibernates meanwhile.
  await hosts.advance(58_000);
  assert.deepEqual(await addEach('j'), [10]);
  await hosts.advance(1000);
  assert.deepEqual(await addEach('j'), [10]);
  await hosts.advance(60_000);
  assert.deepEqual(await addEach('j'), [11]);
});
