/** The rules for idempotency keys before and from cluster version 7, and their room at its real size. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runOnce } from '../../src/app/idempotency.ts';
import type { MemoryLimits } from '../../src/app/key-memory.ts';
import { KeyRoom } from '../../src/app/key-room.ts';
import { memoryStore } from '../../src/app/memory-store.ts';
import type { Idempotency, KeyLimits } from '../../src/app/requests.ts';
import { KEYS, KEYS_BY_AGE, type Tables } from '../../src/app/tables.ts';
import type { Clock } from '../../src/base/ports/clock.ts';
import { systemTimers } from '../../src/base/system/system-ports.ts';
import { Journal } from '../../src/journal/journal.ts';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
const OLD_LIMITS = { retentionMs: DAY_MS, maxKeys: 100_000 };

/** Opens a store and its room without a node. The test sets `log`, and the stores of one process share `clock`. */
async function openReplica(limits: MemoryLimits = {}, clock: Clock = { nowMs: () => 0, wallMs: () => 0 }) {
  const logic = { apply: () => undefined, validate: () => undefined, versions: undefined, migrations: {} };
  const parts = { journal: new Journal(assert.fail), executor: Object({ runner: { quota: null } }) };
  const store = memoryStore(() => ({}), logic, { ...limits, clock, timers: systemTimers }, parts);
  // Safe: a state in memory does not read the identity.
  await store.stateMachine.open(undefined as never);
  // Safe: the tables of a store in memory are writable.
  const tables = store.readTables((given) => given as Tables);
  const log = { term: 1, index: 0, timeMs: 0, clusterVersion: 7 };
  const handle = { env: { clock }, status: log, appliedLogId: log, logTimeMs: () => log.timeMs };
  // Safe: the handle has all members that `admit` reads.
  const room = new KeyRoom(handle as never, store, { limits: { maxTimers: 1, maxEffects: 1 }, commands: new Map() });
  /** Returns whether the command has run. */
  const apply = (key: string, given: KeyLimits & Partial<Idempotency>): boolean => {
    log.index += 1;
    const context = { logId: log, timeMs: log.timeMs, version: 1, nonce: 0 };
    let hasRun = false;
    runOnce(tables, { key, fingerprint: '', ...given }, context, () => (hasRun = true), log.clusterVersion);
    return hasRun;
  };
  const call = (key: string): boolean => apply(key, { ...room.admit(key), evictsByAge: true });
  const fill = (prefix: string): number => {
    let count = 0;
    assert.throws(
      () => {
        for (; count < 5000; count += 1) {
          call(`${prefix}/${String(count).padStart(4)}`);
        }
      },
      { code: 'BUSY' },
    );
    return count;
  };
  return { store, tables, log, room, apply, call, fill };
}

test('before cluster version 7, a request is applied as by release 0.9.0, which ignores its room', async () => {
  const { tables, log, apply } = await openReplica();
  log.clusterVersion = 6;
  const limits = { retentionMs: DAY_MS, maxKeys: 2, room: { keys: 9, keptMs: HOUR_MS }, evictsByAge: true } as const;
  assert.deepEqual(
    [...'abcba'].map((key) => {
      log.timeMs += 1;
      return apply(key, limits);
    }),
    [true, true, true, false, true],
  );
  Object.assign(log, { term: 2, timeMs: 2 * DAY_MS });
  assert.equal(apply('a', limits), true);
  assert.deepEqual([...tables.names()], [KEYS_BY_AGE]);
  assert.deepEqual(tables.get(KEYS_BY_AGE, 'a')?.expiresMs, 3 * DAY_MS);
});

for (const [table, limits] of [
  [KEYS, OLD_LIMITS],
  [KEYS_BY_AGE, { ...OLD_LIMITS, evictsByAge: true }],
] as const) {
  test(`keys that release 0.9.0 has stored in '${table}' survive a leap at the first call of version 7`, async () => {
    const { tables, log, apply, call } = await openReplica();
    log.clusterVersion = 6;
    apply('c/early', limits);
    log.timeMs = 23.9 * HOUR_MS;
    apply('c/late', limits);
    assert.equal(tables.size(table), 2);
    Object.assign(log, { clusterVersion: 7, term: 2, timeMs: 9 * DAY_MS });
    assert.deepEqual(['c/new', 'c/late', 'c/early'].map(call), [true, false, true]);
  });

  test(`keys that release 0.9.0 has stored in '${table}' take room, and yield it after an hour`, async () => {
    const { tables, log, apply, fill } = await openReplica({ heapLimitBytes: 8 * 40 * 269 });
    log.clusterVersion = 6;
    for (let count = 0; count < 30; count += 1) {
      apply(`a/${String(count).padStart(4)}`, limits);
    }
    Object.assign(log, { clusterVersion: 7, timeMs: HOUR_MS / 2 });
    assert.equal(fill('b'), 10);
    log.timeMs = HOUR_MS;
    assert.deepEqual([fill('c'), tables.size(KEYS) + tables.size(KEYS_BY_AGE)], [30, 40]);
  });
}

test('a request from a node that has not seen the young keys does not evict them', async () => {
  const { apply, call, fill } = await openReplica({ heapLimitBytes: 100_000 });
  fill('a');
  apply('b/0', { retentionMs: DAY_MS, maxKeys: 1, room: { keys: 1, keptMs: HOUR_MS }, evictsByAge: true });
  assert.equal(call('a/   0'), false);
});

test('the room has at most a million keys, including those in flight', async () => {
  const { store, room, call, log } = await openReplica({ heapLimitBytes: 2 ** 40 });
  const stored = { count: 999_998, bytes: 0 };
  Object.defineProperties(store.keyMemory, { total: { value: stored }, storedAfter: { value: () => stored } });
  call('c/stored');
  log.timeMs += 1;
  assert.deepEqual(room.admit('c/a').room, { keys: 1_000_000, keptMs: HOUR_MS });
  room.admit('c/b');
  assert.throws(() => room.admit('c/c'), { code: 'BUSY' });
});

test('the replicas of a process share its heap, each gets a part, and a closed one returns its part', async () => {
  const clock = { nowMs: () => 0, wallMs: () => 0 };
  const open = () => openReplica({ heapLimitBytes: 8 * 40 * 269 }, clock);
  const [first, second, third, fourth] = [await open(), await open(), await open(), await open()];
  assert.deepEqual(
    [first, second, third, fourth].map(({ fill }) => fill('a')),
    [40, 40, 10, 10],
  );
  await first.store.stateMachine.close();
  assert.equal(third.fill('b'), 20);
  second.log.timeMs = HOUR_MS;
  for (const key of ['c/1', 'c/2', 'c/3', 'c/4', 'c/5']) {
    second.call(key);
  }
  assert.ok(second.tables.size(KEYS_BY_AGE) < 10, 'the old keys do not yield to the young keys of other replicas');
});
