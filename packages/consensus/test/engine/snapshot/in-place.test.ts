/** A durable state that is flushed to compact the log, and copied only on demand. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { NO_LOG_ID } from '../../../src/core/ids.ts';
import { snapshotMeter } from '../../../src/engine/snapshot/disk-room.ts';
import { SnapshotBuilder } from '../../../src/engine/snapshot/snapshot-builder.ts';
import { StoreLock } from '../../../src/engine/snapshot/store-access.ts';
import { type Cluster, startCluster } from '../../support/cluster.ts';
import { fakeEnvironment } from '../../support/fake-environment.ts';
import { entries, unbatched } from '../../support/fake-node.ts';
import { FakeStateMachine } from '../../support/fake-state-machine.ts';
import { FakeSnapshotStore } from '../../support/fake-stores.ts';
import { FakeTime } from '../../support/fake-time.ts';

/** A builder whose flush of entry 10 is in progress. */
async function flushing() {
  const [time, machine, store, lock] = [
    new FakeTime(),
    new FakeStateMachine(),
    new FakeSnapshotStore(),
    new StoreLock(),
  ];
  await store.open();
  const kit = { time, lock, flush: Promise.withResolvers<void>(), flushed: [] as number[], failures: [] as unknown[] };
  const builder = new SnapshotBuilder(
    fakeEnvironment(time),
    {
      inPlace: {
        state: { flush: () => kit.flush.promise, sizeBytes: () => 100 },
        onFlushed: ({ lastLogId }) => kit.flushed.push(lastLogId.index),
        fail: (error) => kit.failures.push(error),
      },
      stateMachine: machine,
      snapshotStore: store,
      lock,
      policy: { logsSinceLast: 10, logBytesSinceLast: 0, isLogDurable: true },
      createMeter: () => snapshotMeter({}, { reserveBytes: 0 }),
      backoffMinMs: 0,
      logBytes: () => 0,
      whenAtEntryEnd: () => null,
      whenDurable: async () => undefined,
      isSuspended: () => false,
      onBuilt: () => undefined,
      onFailed: assert.ifError,
    },
    NO_LOG_ID,
    0,
  );
  const apply = (toIndex: number): void => {
    machine.applyEntries(entries(1, machine.applied().lastApplied.index + 1, toIndex + 1).map(unbatched));
    builder.onApplied(toIndex);
  };
  apply(10);
  await time.runTurns();
  return { ...kit, builder, apply };
}

test('a flush holds no applies, and covers only the entries before it, once it has ended', async () => {
  const { time, builder, apply, flush, flushed } = await flushing();
  apply(15);
  assert.deepEqual([builder.barrier, builder.snapshotIndex, flushed], [null, 0, []]);
  flush.resolve();
  await time.runTurns();
  assert.deepEqual([builder.snapshotIndex, flushed], [10, [10]]);
});

test('a failed flush stops the node', async () => {
  const { time, flush, flushed, failures } = await flushing();
  flush.reject('disk');
  await time.runTurns();
  assert.deepEqual([flushed, failures], [[], ['disk']]);
});

for (const outcome of ['resolve', 'reject'] as const) {
  test(`a flush that ${outcome}s during or after the replacement of the state has no effect`, async () => {
    const [during, after] = [await flushing(), await flushing()];
    during.lock.tryAcquire()?.pin();
    after.builder.onInstalled(5, 100);
    for (const { time, flush, flushed, failures } of [during, after]) {
      flush[outcome]();
      await time.runTurns();
      assert.deepEqual([flushed, failures], [[], []]);
    }
  });
}

/** The states and stores only claim to be durable, which is enough as long as no node restarts. */
function startInPlace(
  t: TestContext,
  freeBytes = (): number => Number.POSITIVE_INFINITY,
  remove?: (id: string) => Promise<void>,
): Promise<Cluster> {
  return startCluster(t, {
    ids: [1, 2, 3],
    config: { snapshotLogsSinceLast: 10, maxInSnapshotLogToKeep: 0, minFreeDiskBytes: 0 },
    adapt(parts) {
      const { stateMachine, snapshotStore, logStore } = parts;
      const open = stateMachine.open.bind(stateMachine);
      const applied = new FakeStateMachine().applied();
      Object.assign(logStore, { isDurable: true });
      Object.assign(snapshotStore, { isDurable: true, freeBytes: async () => freeBytes(), remove });
      Object.assign(stateMachine, {
        isDurable: true,
        open: (...given: Parameters<typeof open>) => open(...given).then(() => applied),
        inPlaceSnapshot: { flush: async () => undefined, sizeBytes: () => 1000 },
      });
      return parts;
    },
  });
}

async function write(cluster: Cluster, count: number): Promise<number> {
  for (let value = 0; value < count; value += 1) {
    await cluster.node(1).propose({ key: 'a', value });
  }
  return cluster.node(1).metrics().lastApplied.index;
}

async function storedIndex(cluster: Cluster, id: number): Promise<number | undefined> {
  const reader = await cluster.node(id).raft.getSnapshot();
  await reader?.close();
  return reader?.snapshot.meta.lastLogId.index;
}

test('the log is purged without a snapshot, and an operator still gets one at the flushed index', async (t) => {
  const cluster = await startInPlace(t);
  await write(cluster, 20 - cluster.node(1).metrics().lastApplied.index);
  await cluster
    .node(1)
    .wait()
    .metrics(({ purged }) => purged.index === 20, 'the purge');
  assert.equal(await storedIndex(cluster, 1), undefined);
  assert.equal((await cluster.node(1).raft.trigger().snapshot())?.meta.lastLogId.index, 20);
});

test('a peer gets a new copy if the stored one ends before the last flush', async (t) => {
  const cluster = await startInPlace(t);
  await write(cluster, 3);
  await cluster.node(1).raft.trigger().snapshot();
  cluster.isolate(3);
  const index = await write(cluster, 30);
  cluster.heal();
  await cluster.applied(index);
  assert.deepEqual([await storedIndex(cluster, 2), await storedIndex(cluster, 3)], [undefined, index]);
});

test('a copy that would fill the disk is refused, and the node keeps running', async (t) => {
  let freeBytes = 999;
  const cluster = await startInPlace(t, () => freeBytes);
  await write(cluster, 3);
  await assert.rejects(cluster.node(1).raft.trigger().snapshot(), { code: 'SNAPSHOT', message: /free up disk space/ });
  freeBytes = 1000;
  assert.notEqual(await cluster.node(1).raft.trigger().snapshot(), null);
});

test('the stored copy is deleted before the next one is made only if the disk has no room for both', async (t) => {
  let freeBytes = 1000;
  const remove = t.mock.fn(async () => {
    freeBytes += 1;
  });
  const cluster = await startInPlace(t, () => freeBytes, remove);
  const removalsAfterCopy = async (): Promise<number> => {
    await write(cluster, 1);
    await cluster.node(1).raft.trigger().snapshot();
    return remove.mock.callCount();
  };
  assert.deepEqual([await removalsAfterCopy(), await removalsAfterCopy()], [0, 0]);
  freeBytes = 999;
  assert.equal(await removalsAfterCopy(), 1);
});
