import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { StoredSnapshot } from '../../../src/base/ports/snapshot-store.ts';
import { logId } from '../../../src/core/ids.ts';
import { snapshotMeter } from '../../../src/engine/snapshot/disk-room.ts';
import { SnapshotBuilder } from '../../../src/engine/snapshot/snapshot-builder.ts';
import { StoreLock } from '../../../src/engine/snapshot/store-access.ts';
import { fakeEnvironment } from '../../support/fake-environment.ts';
import { drive, entries, unbatched, watch } from '../../support/fake-node.ts';
import { FakeStateMachine } from '../../support/fake-state-machine.ts';
import { FakeSnapshotStore } from '../../support/fake-stores.ts';
import { FakeTime } from '../../support/fake-time.ts';

const BACKOFF_MS = 100;

interface KitOptions {
  readonly logsSinceLast?: number;
  /** Every entry counts for 10 bytes. */
  readonly logBytesSinceLast?: number;
  readonly lastSnapshot?: number;
  readonly lastBytes?: number;
  readonly isLogDurable?: boolean;
}

async function makeKit(options: KitOptions = {}) {
  const time = new FakeTime();
  const machine = new FakeStateMachine();
  const store = new FakeSnapshotStore();
  await store.open();
  const kit = { time, machine, store, built: [] as StoredSnapshot[], failures: [] as unknown[], lock: new StoreLock() };
  const builder = new SnapshotBuilder(
    fakeEnvironment(time),
    {
      stateMachine: machine,
      snapshotStore: store,
      lock: kit.lock,
      policy: {
        logsSinceLast: options.logsSinceLast ?? 10,
        logBytesSinceLast: options.logBytesSinceLast ?? 0,
        isLogDurable: options.isLogDurable ?? true,
      },
      createMeter: () => snapshotMeter({}, { reserveBytes: 0 }),
      backoffMinMs: BACKOFF_MS,
      logBytes: (after, index) => 10 * (index - after),
      whenAtEntryEnd: () => null,
      whenDurable: async () => undefined,
      isSuspended: () => false,
      onBuilt: (snapshot) => kit.built.push(snapshot),
      onFailed: (error) => kit.failures.push(error),
    },
    logId(1, options.lastSnapshot ?? 0),
    options.lastBytes ?? 0,
  );
  const apply = (toIndex: number): void => {
    machine.applyEntries(entries(1, machine.applied().lastApplied.index + 1, toIndex + 1).map(unbatched));
    builder.onApplied(toIndex);
  };
  return Object.assign(kit, { builder, apply });
}

function builtIndexes({ built }: { readonly built: readonly StoredSnapshot[] }): number[] {
  return built.map(({ meta }) => meta.lastLogId.index);
}

test('builds a snapshot at every multiple of the interval', async () => {
  const kit = await makeKit();
  for (let index = 1; index <= 35; index += 1) {
    kit.apply(index);
    await kit.time.runTurns();
  }
  assert.deepEqual(builtIndexes(kit), [10, 20, 30]);
  const latest = await kit.store.inner.latest();
  assert.equal(latest?.snapshot.meta.lastLogId.index, 30);
});

test('keeps to the multiples after a restart and after an installed snapshot', async () => {
  const kit = await makeKit({ lastSnapshot: 11 });
  kit.machine.setApplied({ ...kit.machine.applied(), lastApplied: logId(1, 11) });
  kit.apply(19);
  await kit.time.runTurns();
  assert.deepEqual(builtIndexes(kit), []);
  kit.builder.onInstalled(20, 0);
  kit.apply(29);
  await kit.time.runTurns();
  assert.deepEqual(builtIndexes(kit), []);
  kit.apply(30);
  await kit.time.runTurns();
  assert.deepEqual(builtIndexes(kit), [30]);
});

for (const [trigger, options] of [
  ['interval', { logsSinceLast: 100 }],
  ['size', { logsSinceLast: 0, logBytesSinceLast: 1000 }],
] as const) {
  test(`retries a failed build after the backoff, not after every entry (${trigger} trigger)`, async () => {
    const kit = await makeKit(options);
    kit.store.gate.failNext('create', new Error('disk full'));
    for (let index = 95; index <= 112; index += 1) {
      kit.apply(index);
      await kit.time.runTurns();
    }
    assert.deepEqual([kit.failures.length, builtIndexes(kit)], [1, []]);
    await kit.time.advance(BACKOFF_MS);
    for (const index of [113, 114]) {
      kit.apply(index);
      await kit.time.runTurns();
    }
    assert.deepEqual(builtIndexes(kit), [113]);
  });
}

for (const [tookMs, backoffMs] of [
  [1, BACKOFF_MS],
  [1000, 4000],
] as const) {
  test(`backs off for ${backoffMs} ms after a build for a peer fails in ${tookMs} ms`, async () => {
    const kit = await makeKit();
    const corrupt = new Error('a row is corrupt');
    kit.apply(5);
    kit.machine.gate.hold('snapshot');
    kit.machine.gate.failNext('chunk', corrupt);
    const first = watch(kit.builder.rebuild());
    await kit.time.advance(tookMs);
    kit.machine.gate.release();
    await kit.time.runTurns();
    assert.deepEqual(first.result, { status: 'rejected', reason: corrupt });
    await kit.time.advance(backoffMs - 1);
    await assert.rejects(kit.builder.rebuild(), corrupt);
    assert.deepEqual([kit.machine.gate.count('snapshot'), kit.failures], [1, [corrupt]]);
    await kit.time.advance(1);
    assert.equal((await drive(kit.time, kit.builder.rebuild()))?.meta.lastLogId.index, 5);
  });
}

test('builds on demand during the backoff after a failure', async () => {
  const kit = await makeKit();
  kit.apply(5);
  const fail = async (): Promise<void> => {
    kit.machine.gate.failNext('snapshot');
    await assert.rejects(drive(kit.time, kit.builder.rebuild()), /injected/);
  };
  await fail();
  await drive(kit.time, kit.builder.build());
  assert.deepEqual(builtIndexes(kit), [5]);
});

test('builds a snapshot when a log in memory reaches both the size threshold and the size of the last snapshot', async () => {
  const kit = await makeKit({ logsSinceLast: 1000, logBytesSinceLast: 200, lastBytes: 300, isLogDurable: false });
  const applyUpTo = async (last: number): Promise<void> => {
    for (let index = kit.machine.applied().lastApplied.index + 1; index <= last; index += 1) {
      kit.apply(index);
      await kit.time.runTurns();
    }
  };
  await applyUpTo(29);
  assert.deepEqual(builtIndexes(kit), []);
  await applyUpTo(49);
  assert.deepEqual(builtIndexes(kit), [30]);
  // A snapshot of 500 bytes arrives from the leader.
  kit.builder.onInstalled(49, 500);
  await applyUpTo(98);
  assert.deepEqual(builtIndexes(kit), [30]);
  await applyUpTo(99);
  assert.deepEqual(builtIndexes(kit), [30, 99]);
});

test('skips intervals until the log is as large as the state', async () => {
  // 400 kB of log in each interval.
  const kit = await makeKit({ logsSinceLast: 40_000, lastBytes: 1_500_000 });
  const applyTo = async (...indexes: readonly number[]): Promise<void> => {
    for (const index of indexes) {
      kit.apply(index);
      await kit.time.runTurns();
    }
  };
  await applyTo(40_000, 80_000, 120_000);
  assert.deepEqual(builtIndexes(kit), []);
  kit.store.gate.failNext('create', new Error('no room'));
  await applyTo(160_000, 163_999);
  assert.deepEqual([builtIndexes(kit), kit.failures.length], [[], 1]);
  await kit.time.advance(BACKOFF_MS);
  await applyTo(164_000);
  assert.deepEqual(builtIndexes(kit), [164_000], 'the failed build is retried after the backoff');
});

/** Returns the intervals, numbered from `first`, that end with a snapshot when they end at the given log times. */
async function pacedOf(timesMs: readonly number[], options: KitOptions = {}, first = 1): Promise<number[]> {
  const { logsSinceLast = 10_000 } = options;
  const kit = await makeKit({ logsSinceLast, lastSnapshot: (first - 1) * logsSinceLast, ...options });
  for (const [at, lastTimeMs] of timesMs.entries()) {
    const index = (first + at) * logsSinceLast;
    kit.machine.setApplied({ ...kit.machine.applied(), lastApplied: logId(1, index), lastTimeMs });
    kit.builder.onApplied(index);
    await kit.time.runTurns();
  }
  return builtIndexes(kit).map((index) => index / logsSinceLast);
}

const BUSY_MS = [100, 400, 900, 1100, 1500, 1999, 2000, 9000];

test('builds one snapshot per second of log time, at the same indexes after a restart', async () => {
  assert.deepEqual(await pacedOf(BUSY_MS), [1, 4, 7, 8]);
  assert.deepEqual(await pacedOf(BUSY_MS.slice(2), {}, 3), [3, 4, 7, 8]);
});

test('does not limit the rate for short intervals or an in-memory log', async () => {
  assert.deepEqual(await pacedOf(BUSY_MS, { logsSinceLast: 9999 }), [1, 2, 3, 4, 5, 6, 7, 8]);
  assert.deepEqual(await pacedOf(BUSY_MS, { isLogDurable: false }), [1, 2, 3, 4, 5, 6, 7, 8]);
});

test('still builds snapshots while log time stalls', async () => {
  assert.deepEqual(await pacedOf(new Array(70).fill(5000)), [1, 32, 64]);
});

test('builds only on demand when the interval is 0', async () => {
  const kit = await makeKit({ logsSinceLast: 0 });
  kit.apply(100);
  await kit.time.runTurns();
  assert.deepEqual(builtIndexes(kit), []);
  const built = await drive(kit.time, kit.builder.build());
  assert.equal(built?.meta.lastLogId.index, 100);
  assert.equal(await drive(kit.time, kit.builder.build()), null);
});

test('lets a second call join the build in progress', async () => {
  const kit = await makeKit();
  kit.machine.gate.hold('chunk');
  kit.apply(10);
  await kit.time.runTurns();
  const joined = kit.builder.build();
  kit.apply(20);
  await kit.time.runTurns();
  assert.equal(kit.machine.gate.count('snapshot'), 1);
  kit.machine.gate.release();
  assert.equal((await drive(kit.time, joined))?.meta.lastLogId.index, 10);
  assert.deepEqual(builtIndexes(kit), [10]);
});

test('yields to the event loop between chunks', async () => {
  const kit = await makeKit();
  kit.apply(40);
  let turns = 0;
  while (builtIndexes(kit).length === 0 && turns < 100) {
    await kit.time.runTurn();
    turns += 1;
  }
  assert.ok(turns >= 10, `built within ${turns} turns`);
  assert.equal(kit.machine.openViews, 0);
  assert.equal(kit.store.openWriters, 0);
});

for (const call of ['create', 'write', 'publish'] as const) {
  test(`cleans up, reports the failure and retries when the store fails at ${call}`, async () => {
    const kit = await makeKit();
    const broken = new Error('full');
    kit.store.gate.failNext(call, broken);
    kit.apply(10);
    await kit.time.runTurns();
    assert.deepEqual([kit.failures, kit.built], [[broken], []]);
    assert.deepEqual([kit.machine.openViews, kit.store.openWriters], [0, 0]);
    assert.equal(await kit.store.inner.latest(), null);
    await kit.time.advance(BACKOFF_MS);
    kit.apply(11);
    await kit.time.runTurns();
    assert.deepEqual(builtIndexes(kit), [11]);
  });
}

for (const call of ['snapshot', 'chunk'] as const) {
  test(`cleans up and reports the failure when the state machine fails at ${call}`, async () => {
    const kit = await makeKit();
    kit.machine.gate.failNext(call);
    kit.apply(10);
    await kit.time.runTurns();
    assert.equal(kit.failures.length, 1);
    assert.deepEqual([kit.machine.openViews, kit.store.openWriters, kit.built], [0, 0, []]);
    await assert.rejects(async () => {
      kit.machine.gate.failNext(call);
      await drive(kit.time, kit.builder.build());
    }, /injected/);
  });
}

test('abandons the build at its next chunk and cleans up after stop', async () => {
  const kit = await makeKit();
  kit.machine.gate.hold('chunk');
  kit.apply(40);
  await kit.time.runTurns();
  const stopped = watch(kit.builder.stop());
  await kit.time.runTurns();
  assert.equal(stopped.status(), 'pending');
  kit.machine.gate.releaseOne();
  await kit.time.runTurns();
  assert.equal(stopped.status(), 'fulfilled');
  assert.deepEqual([kit.built, kit.failures, kit.store.gate.count('publish')], [[], [], 0]);
  assert.deepEqual([kit.machine.openViews, kit.store.openWriters], [0, 0]);
});

test('writes nothing while a snapshot from the leader is waiting to be installed', async () => {
  const kit = await makeKit();
  kit.lock.tryAcquire()?.pin();
  kit.apply(10);
  await kit.time.runTurns();
  assert.equal(kit.store.gate.count('create'), 0);
  assert.deepEqual([kit.machine.openViews, kit.failures], [0, []]);
});

test('reports no failure when a snapshot from the leader preempts the build', async () => {
  const kit = await makeKit();
  kit.machine.gate.hold('chunk');
  kit.apply(10);
  await kit.time.runTurns();
  const { lastTimeMs, membership } = kit.machine.applied();
  const writer = await kit.store.create({ id: 'leader', lastLogId: logId(1, 50), lastTimeMs, membership }, 'any');
  kit.lock.tryAcquire();
  kit.machine.gate.releaseOne();
  await kit.time.runTurns();
  await writer.close({ keep: false });
  assert.deepEqual([kit.builder.isBuilding, kit.built, kit.failures], [false, [], []]);
  assert.deepEqual([kit.machine.openViews, kit.store.openWriters], [0, 0]);
});

test('gives two snapshots at the same index different IDs', async () => {
  const kit = await makeKit();
  kit.apply(5);
  await drive(kit.time, kit.builder.build());
  await drive(kit.time, kit.builder.rebuild());
  assert.deepEqual(builtIndexes(kit), [5, 5]);
  assert.equal(new Set(kit.built.map(({ meta }) => meta.id)).size, 2);
});

test('rebuilds an unusable snapshot although nothing was applied since', async () => {
  const kit = await makeKit();
  kit.apply(5);
  await drive(kit.time, kit.builder.build());
  assert.equal(await drive(kit.time, kit.builder.build()), null);
  assert.equal((await drive(kit.time, kit.builder.rebuild()))?.meta.lastLogId.index, 5);
  assert.deepEqual(builtIndexes(kit), [5, 5]);
});
