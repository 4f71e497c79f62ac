/** The builder with a state that is synced in place, instead of being copied, when a snapshot is due. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CheckedCodec } from '../../src/apply/checked-codec.ts';
import { ReplicatedState } from '../../src/apply/replicated-state.ts';
import { msgpackCodec } from '../../src/codec/msgpack-codec.ts';
import { logId } from '../../src/core/ids.ts';
import { SnapshotBuilder } from '../../src/snapshot/snapshot-builder.ts';
import { StoreLock } from '../../src/snapshot/store-access.ts';
import { Gate } from '../support/fake-gate.ts';
import { drive, watch } from '../support/fake-node.ts';
import { SeededRandom } from '../support/fake-ports.ts';
import { FakeStateMachine } from '../support/fake-state-machine.ts';
import { FakeSnapshotStore } from '../support/fake-stores.ts';
import { FakeTime } from '../support/fake-time.ts';

/** Like the core, the test knows the sizes of only this many recent entries. */
const KNOWN_ENTRIES = 65_536;

/** A snapshot is due after every 10 entries. */
async function makeKit({ logBytesSinceLast = 0, startIndex = 0 } = {}) {
  const time = new FakeTime();
  const machine = new FakeStateMachine();
  machine.setApplied({ ...machine.applied(), lastApplied: logId(1, startIndex) });
  const store = new FakeSnapshotStore();
  await store.open();
  const gate = new Gate<'sync' | 'log'>();
  const seen = { synced: [] as number[], built: [] as number[], failures: [] as unknown[] };
  const kit = { time, gate, ...seen, entryBytes: 10, stateBytes: 100, availableBytes: 100 };
  const builder = new SnapshotBuilder(
    {
      stateMachine: machine,
      snapshotStore: store,
      timers: time,
      random: new SeededRandom(1),
      clock: time,
      policy: { logsSinceLast: 10, logBytesSinceLast, isLogDurable: true },
      backoffMinMs: 100,
      logBytes: (after, index) => kit.entryBytes * Math.min(index - after, KNOWN_ENTRIES),
      whenAtEntryEnd: () => null,
      whenDurable: async () => void (await gate.enter('log')),
      lock: new StoreLock(),
      isStateWrong: () => false,
      onBuilt: ({ meta }) => kit.built.push(meta.lastLogId.index),
      onFailed: (error) => kit.failures.push(error),
      inPlace: {
        sync: async () => {
          await gate.enter('sync');
          return kit.stateBytes;
        },
        onSynced: ({ lastLogId }) => kit.synced.push(lastLogId.index),
        availableBytes: async () => kit.availableBytes,
      },
    },
    logId(1, startIndex),
    0,
  );
  const jumpTo = async (index: number): Promise<void> => {
    machine.setApplied({ ...machine.applied(), lastApplied: logId(1, index) });
    builder.onApplied(index);
    await time.runTurns();
  };
  const applyTo = async (lastIndex: number): Promise<void> => {
    for (let index = machine.applied().lastApplied.index + 1; index <= lastIndex; index += 1) {
      await jumpTo(index);
    }
  };
  return Object.assign(kit, { builder, machine, jumpTo, applyTo });
}

test('syncs the state without copying it when a snapshot is due', async () => {
  const kit = await makeKit();
  await kit.applyTo(35);
  assert.deepEqual([kit.synced, kit.built, kit.machine.gate.calls], [[10, 20, 30], [], []]);
});

for (const call of ['sync', 'log'] as const) {
  test(`waits for the ${call}, and does not cover entries that were applied in the meantime`, async () => {
    const kit = await makeKit();
    kit.gate.hold(call);
    await kit.applyTo(25);
    assert.deepEqual([kit.synced, kit.gate.heldCount, kit.builder.barrier], [[], 1, null]);
    kit.gate.release();
    await kit.time.runTurns();
    assert.deepEqual(kit.synced, [10]);
  });
}

test('reports a failed sync, and syncs again after the next interval', async () => {
  const kit = await makeKit();
  const error = new Error('the disk failed');
  kit.gate.failNext('sync', error);
  await kit.applyTo(20);
  assert.deepEqual([kit.synced, kit.failures], [[20], [error]]);
});

test('waits for the sync on stop, and does not report it', async () => {
  const kit = await makeKit();
  kit.gate.hold('sync');
  await kit.applyTo(10);
  const stopped = watch(kit.builder.stop());
  await kit.time.runTurns();
  assert.equal(stopped.status(), 'pending');
  kit.gate.release();
  await kit.time.runTurns();
  assert.deepEqual([stopped.status(), kit.synced], ['fulfilled', []]);
});

test('compacts the log of a large state no more often than snapshots would', async () => {
  const kit = await makeKit();
  kit.entryBytes = 100_000;
  kit.stateBytes = 4_000_000;
  await kit.applyTo(90);
  assert.deepEqual(kit.synced, [10, 40, 80]);
});

test('builds an on-demand snapshot at the synced index, even during the sync', async () => {
  const kit = await makeKit();
  kit.gate.hold('log');
  await kit.applyTo(10);
  const building = kit.builder.build();
  kit.gate.release();
  assert.equal((await drive(kit.time, building))?.meta.lastLogId.index, 10);
  assert.equal(await drive(kit.time, kit.builder.build()), null);
});

test('builds an on-demand snapshot after a restart with a compacted log and no snapshot', async () => {
  const kit = await makeKit({ startIndex: 12 });
  assert.equal((await drive(kit.time, kit.builder.build()))?.meta.lastLogId.index, 12);
});

test('retains the log after an on-demand snapshot until it is large', async () => {
  const kit = await makeKit({ logBytesSinceLast: 500 });
  await kit.applyTo(19);
  await drive(kit.time, kit.builder.build());
  await kit.applyTo(68);
  assert.deepEqual([kit.synced, kit.built], [[10], [19]]);
  await kit.applyTo(80);
  assert.deepEqual(kit.synced, [10, 69, 70, 80]);
});

test('delays compaction by twice the log written during an on-demand snapshot', async () => {
  const kit = await makeKit({ logBytesSinceLast: 500 });
  await kit.applyTo(9);
  kit.gate.hold('log');
  const building = kit.builder.build();
  await kit.time.runTurns();
  await kit.applyTo(100);
  kit.gate.release();
  assert.equal((await drive(kit.time, building))?.meta.lastLogId.index, 9);
  // Twice the 91 entries of the build, plus the 50 of the threshold.
  await kit.applyTo(240);
  assert.deepEqual(kit.synced, []);
  await kit.applyTo(241);
  assert.deepEqual(kit.synced, [241]);
});

for (const [what, entryBytes, lastIndex] of [
  ['too many to know the size of each', 10, 200_010],
  ['of unknown size', 0, 10_240_010],
] as const) {
  test(`eventually compacts the retained log when its entries are ${what}`, async () => {
    const kit = await makeKit({ logBytesSinceLast: 2_000_000 });
    kit.entryBytes = entryBytes;
    await kit.applyTo(5);
    await drive(kit.time, kit.builder.build());
    await kit.jumpTo(lastIndex - 10);
    await kit.jumpTo(lastIndex);
    assert.deepEqual(kit.synced, [lastIndex]);
  });
}

test('rejects a snapshot that would fill the disk before writing, and still compacts the log', async () => {
  const kit = await makeKit({ logBytesSinceLast: 500 });
  kit.availableBytes = kit.stateBytes - 1;
  await kit.applyTo(5);
  await assert.rejects(drive(kit.time, kit.builder.build()), {
    code: 'SNAPSHOT',
    message: /100 bytes.*free up disk space/,
  });
  await kit.applyTo(10);
  assert.deepEqual([kit.synced, kit.machine.gate.calls], [[10], []]);
});

test('keeps syncing during the backoff after a failed build for a peer', async () => {
  const kit = await makeKit();
  kit.availableBytes = 0;
  await kit.applyTo(5);
  await assert.rejects(drive(kit.time, kit.builder.rebuild()), { code: 'SNAPSHOT' });
  await kit.applyTo(20);
  assert.deepEqual([kit.synced, kit.builder.isFailing], [[10, 20], true]);
});

test('ignores syncInPlace for a state that is not durable', () => {
  const codec = new CheckedCodec(msgpackCodec<unknown, unknown>(), {}, 1000);
  const isSynced = (isDurable: boolean): boolean => {
    const inner = Object.assign(new FakeStateMachine(), { isDurable, syncInPlace: async () => 0 });
    return new ReplicatedState(inner, codec).syncInPlace !== undefined;
  };
  assert.deepEqual([isSynced(false), isSynced(true)], [false, true]);
});
