import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { lmdbApp, type StateTransaction } from 'zlayer-consensus-lmdb';
import { startTestCluster } from 'zlayer-consensus-testing';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { MemFileSystem } from '../../../testing/src/simulated/disk/mem-file-system.ts';

const TTL_MS = 10_000;

function workers(graceMs: number | undefined, afterMs = TTL_MS) {
  const { command, define } = appBuilder(() => ({ deaths: 0, diedMs: 0, rangMs: 0 }));
  const expire = command({
    graceMs,
    run(state, _id: number, { timeMs }) {
      state.deaths += 1;
      state.diedMs = timeMs;
    },
  });
  const beat = command({
    run(_state, ids: number[], { schedule, timeMs }) {
      for (const id of ids) {
        schedule(`worker/${id}`, expire, id, { afterMs });
      }
      return timeMs;
    },
  });
  const ring = command({ run: (state, _input: null, { timeMs }) => void Object.assign(state, { rangMs: timeMs }) });
  const alarm = command({ run: (_s, atMs: number, { schedule }) => schedule('alarm', ring, null, { atMs }) });
  return define({ commands: { beat, alarm }, internalCommands: { expire, ring } });
}

async function start(
  options: { count?: number; nodes?: number; config?: object; graceMs?: number; afterMs?: number } = {},
) {
  const { count = 1, graceMs = TTL_MS, afterMs, ...settings } = options;
  const cluster = await startTestCluster({ app: workers(graceMs, afterMs), ...settings });
  await cluster.advance(1000);
  const leader = await cluster.leader();
  const { value: beatMs } = await cluster.run(leader.commands.beat([...Array(count).keys()]));
  const state = async () => cluster.state((await cluster.leader()).nodeId);
  return { cluster, leader, beatMs, state };
}

test('without an outage, a thousand timers are at most two heartbeats late', async () => {
  const { cluster, beatMs, state } = await start({ count: 1000 });
  await cluster.advance(11_000);
  const { deaths, diedMs } = await state();
  assert.ok(deaths === 1000 && diedMs - beatMs >= TTL_MS && diedMs - beatMs <= TTL_MS + 400);
});

test('a leader that stays without a quorum counts only the time with one', async () => {
  const { cluster, leader, state } = await start({ config: { electionTimeoutMaxMs: 30_000 } });
  const { currentTerm } = leader.metrics();
  await cluster.advance(3000);
  for (const id of cluster.ids.filter((each) => each !== leader.nodeId)) {
    cluster.crash(id);
  }
  await cluster.advance(20_000);
  await cluster.restart((leader.nodeId % 3) + 1);
  await cluster.advance(6500);
  assert.deepEqual([leader.metrics().currentTerm, (await state()).deaths], [currentTerm, 0]);
  await cluster.advance(2500);
  assert.equal((await state()).deaths, 1);
});

test('an election every second delays a timer by a bounded time', async () => {
  const { cluster, state } = await start();
  for (let second = 0; second < 60 && (await state()).deaths === 0; second += 1) {
    await cluster.advance(1000);
    const leader = await cluster.leader();
    await cluster.run(leader.transferLeadership((leader.nodeId % 3) + 1));
  }
  assert.equal((await state()).deaths, 1);
});

test('after a full stop, waiting timers do not block others, and all fire in the end', async () => {
  const { cluster, leader, beatMs, state } = await start({ count: 1000 });
  await cluster.run(leader.commands.alarm(beatMs + 15_000));
  for (const id of cluster.ids) {
    cluster.crash(id);
  }
  await cluster.advance(20_000);
  for (const id of cluster.ids) {
    await cluster.restart(id);
  }
  await cluster.leader();
  await cluster.advance(500);
  const { rangMs } = await state();
  assert.ok(rangMs > 0);
  await cluster.advance(9000);
  assert.equal((await state()).deaths, 0);
  // Waiting is no failure, although most timers have been postponed.
  const current = await cluster.leader();
  assert.deepEqual([current.health().reasons, current.metrics().app?.nextTimerHasGrace], [[], true]);
  await cluster.advance(2000);
  assert.equal((await state()).deaths, 1000);
});

test('a jump of all clocks does not count as silence', async () => {
  const { cluster, state } = await start();
  for (const id of cluster.ids) {
    cluster.setClockOffset(id, 3_600_000);
  }
  await cluster.advance(8000);
  assert.equal((await state()).deaths, 0);
  await cluster.advance(8000);
  assert.equal((await state()).deaths, 1);
});

test('time that the test kit skips counts', async () => {
  const { cluster, beatMs, state } = await start({ graceMs: 300_000, afterMs: 300_000 });
  await cluster.advance(3_600_000);
  assert.ok(Math.abs((await state()).diedMs - beatMs - 300_000) < 1000);
});

test('adding graceMs needs no version', async () => {
  const cluster = await startTestCluster({ app: workers(undefined) });
  await cluster.run(cluster.node(1).commands.beat([1]));
  await cluster.upgrade({ app: workers(TTL_MS) }, (node) => cluster.run(node.commands.beat([1])));
  await cluster.advance(11_000);
  assert.equal((await cluster.agreedState()).deaths, 1);
});

test('time in which the leader rejects writes for its load does not count', async () => {
  const { cluster, leader, state } = await start({ config: { maxUncommittedBytes: 65_536, maxRequestBytes: 4096 } });
  for (let step = 0; step < 40; step += 1) {
    const calls = Array.from({ length: 600 }, () => leader.commands.beat([]));
    const outcomes = await cluster.run(Promise.allSettled(calls));
    assert.ok(outcomes.some((outcome) => outcome.status === 'rejected' && outcome.reason.code === 'BUSY'));
    await cluster.advance(400);
  }
  await cluster.advance(8000);
  assert.equal((await state()).deaths, 0);
  await cluster.advance(4000);
  assert.equal((await state()).deaths, 1);
});

test('timers whose grace an overload has nearly ended do not block others', async () => {
  const config = { maxUncommittedBytes: 65_536, maxRequestBytes: 4096 };
  const { cluster, leader, beatMs, state } = await start({ count: 200, config });
  await cluster.run(leader.commands.alarm(beatMs + TTL_MS + 500));
  await cluster.advance(TTL_MS - 400);
  for (let step = 0; step < 6; step += 1) {
    await cluster.run(Promise.allSettled(Array.from({ length: 600 }, () => leader.commands.beat([]))));
    await cluster.advance(400);
  }
  const { deaths, rangMs } = await state();
  assert.deepEqual([deaths, rangMs > 0], [0, true]);
});

test('time in which the disks are full does not count', async (t) => {
  const { cluster, leader, state } = await start({ config: { minFreeDiskBytes: 1000 } });
  const full = t.mock.method(MemFileSystem.prototype, 'freeBytes', async () => 0);
  await cluster.advance(20_000);
  await assert.rejects(cluster.run(leader.commands.beat([])), { code: 'NO_SPACE' });
  full.mock.restore();
  await cluster.advance(7000);
  assert.equal((await state()).deaths, 0);
  await cluster.advance(5000);
  assert.equal((await state()).deaths, 1);
});

test('in LMDB, each occurrence of a recurring timer has its own grace', async (t) => {
  const { command, define } = appBuilder<StateTransaction>();
  const check = command({ graceMs: 5000, run: () => undefined });
  const arm = command({
    run: (_rows, _input, { schedule }) => schedule('check', check, undefined, { everyMs: TTL_MS }),
  });
  const app = define({ commands: { arm }, internalCommands: { check } });
  const folder = temporaryDirectory();
  const cluster = await startTestCluster({ app: (name) => lmdbApp(app, { directory: join(folder, name) }), nodes: 1 });
  t.after(() => cluster.close());
  const dueMs = async () => (await cluster.run(cluster.node(1).timers.get('check')))?.atMs ?? 0;
  await cluster.run(cluster.node(1).commands.arm());
  const firstMs = await dueMs();
  await cluster.advance(TTL_MS + 500);
  assert.equal(await dueMs(), firstMs + TTL_MS);
  cluster.crash(1);
  await cluster.advance(12_000);
  await cluster.restart(1);
  await cluster.leader();
  await cluster.advance(4000);
  assert.equal(await dueMs(), firstMs + TTL_MS);
  await cluster.advance(1500);
  assert.equal(await dueMs(), firstMs + 2 * TTL_MS);
});
