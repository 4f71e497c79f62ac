import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MemLogStore } from '../../../consensus/src/adapters/storage/memory/mem-storage.ts';
import { CorruptionError, StorageError } from '../../../consensus/src/base/errors.ts';
import { normalEntry } from '../../../consensus/src/core/entry.ts';
import { logId } from '../../../consensus/src/core/ids.ts';
import { readAll } from '../../../testing/src/conformance/log-store/context.ts';
import { sampleEntries, sampleEntry } from '../../../testing/src/conformance/sample-entries.ts';
import { publishSnapshot, sampleSnapshot } from '../../../testing/src/conformance/snapshot-store/context.ts';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { type DiskOperation, systemError } from '../../../testing/src/simulated/disk/disk-faults.ts';
import { memorySharedLogStores, SharedLog } from '../../src/log/shared-log.ts';
import { INITIAL, ManualTimers, OWNER, openReplica, SharedDisk, STOPPED_CLOCK } from './shared-disk.ts';

type Stores = ReturnType<typeof memorySharedLogStores>;

function openInMemory(stores: Stores, newInstanceId = 'store'): Promise<SharedLog> {
  const ports = { clock: STOPPED_CLOCK, timers: new ManualTimers(), onFailure: assert.ifError };
  return SharedLog.open({ ...stores, ...OWNER, ...ports, newInstanceId });
}

/** Appends one entry with this text to a closed group. */
async function appendText(log: SharedLog, group: number, text: string): Promise<void> {
  const { store, state } = await openReplica(log, group);
  await store.append([normalEntry(logId(1, state.lastLogId.index + 1), 0, Buffer.from(text))]);
  await store.close();
}

function count(disk: SharedDisk, type: string): number {
  return disk.operations.filter((operation) => operation.type === type).length;
}

test('the writes of all groups in one turn share one write, and opening and saveCommitted cause none', async () => {
  const disk = new SharedDisk({ segmentBytes: 4 * 1024 * 1024 });
  const log = await disk.open();
  disk.operations = [];
  const initial = { ...INITIAL, firstEntry: sampleEntry(0, 1) };
  const replicas = await Promise.all(Array.from({ length: 50 }, (_, group) => openReplica(log, group, initial)));
  await Promise.all(replicas.map(({ store }) => store.saveCommitted(logId(0, 1))));
  await new Promise(setImmediate);
  assert.deepEqual(disk.operations, []);
  await Promise.all(replicas.map(({ store }) => store.append([sampleEntry(1, 2)])));
  assert.equal(count(disk, 'write'), 1);

  await replicas[0]?.store.saveCommitted(logId(1, 2));
  await replicas[0]?.store.close();
  disk.crash(3);
  const { state, store } = await openReplica(await disk.open(), 0, { ...INITIAL, instanceId: 'other' });
  assert.deepEqual([state.committed, state.identity.instanceId], [logId(1, 2), INITIAL.instanceId]);
  assert.deepEqual(await readAll(store), [sampleEntry(0, 1), sampleEntry(1, 2)]);
});

test('a group that hibernates often wakes with few reads, and has no file of its own', async () => {
  const disk = new SharedDisk();
  const log = await disk.open();
  const first = await openReplica(log, 1);
  await publishSnapshot(first.snapshots, sampleSnapshot(1, 64 * 1024));
  await first.store.close();
  for (let wake = 0; wake < 100; wake += 1) {
    await appendText(log, 1, 'text');
    await log.compact();
  }
  disk.operations = [];
  assert.equal((await readAll((await openReplica(log, 1)).store, 1, 200, 1)).length, 100);
  assert.ok(count(disk, 'read') <= 10, `${count(disk, 'read')} reads`);
  assert.deepEqual(await disk.fileSystem.list('/host/snapshots'), []);
});

test('a closed group is archived after a delay', async () => {
  const disk = new SharedDisk();
  const log = await disk.open();
  await appendText(log, 1, 'hibernated');
  disk.timers.fire();
  await log.close();
  assert.equal(disk.corrupt('/host/archive', 'hibernated'), 1);
});

test('disk use and write amplification stay bounded under steady load', async () => {
  const disk = new SharedDisk({ checkpointBytes: 32 * 1024, segmentBytes: 32 * 1024 });
  const log = await disk.open();
  await appendText(log, 0, 'cold'.repeat(10_000));
  const { store } = await openReplica(log, 1);
  disk.operations = [];
  for (let index = 1; index <= 4000; index += 10) {
    await store.append(sampleEntries(1, index, index + 10, 1000));
    await store.purge(logId(1, Math.max(0, index - 100)));
    assert.ok(disk.fileSystem.usedBytes < 1_500_000, `${disk.fileSystem.usedBytes} bytes at entry ${index}`);
  }
  const writtenBytes = disk.operations.reduce((sum, { type, bytes }) => sum + (type === 'write' ? bytes : 0), 0);
  assert.ok(writtenBytes < 5 * 4_000_000, `${writtenBytes} bytes written`);
  assert.equal(await log.scrub(0), true);
});

test('idle groups stay readable while a slow machine cleans the archive', async () => {
  // Each reading of this clock ends the current time slice, so that the cleaning yields after every block.
  let nowMs = 0;
  const clock = { ...STOPPED_CLOCK, nowMs: () => (nowMs += 100) };
  const log = await new SharedDisk({ checkpointBytes: 4096, segmentBytes: 16 * 1024, clock }).open();
  const idle = [1, 2, 3, 4, 5, 6, 7, 8];
  await Promise.all(idle.map((group) => appendText(log, group, 'idle')));
  const { store } = await openReplica(log, 0);
  for (let index = 1; index <= 40; index += 1) {
    await store.append([sampleEntry(1, index, 2000)]);
    await store.purge(logId(1, Math.max(0, index - 3)));
    assert.deepEqual(new Set(await Promise.all(idle.map((group) => log.scrub(group)))), new Set([true]));
  }
});

test('writes continue when the metadata of new groups alone exceeds the initial limit of the journal', async () => {
  const log = await new SharedDisk({ checkpointBytes: 1024 }).open();
  for (let group = 0; group < 100; group += 1) {
    await appendText(log, group, 'text');
  }
  await log.close();
});

test('writes wait while the archive cannot keep up, and continue afterwards', async () => {
  const disk = new SharedDisk({ checkpointBytes: 4096 });
  const log = await disk.open();
  const { store } = await openReplica(log, 1);
  const gate = Promise.withResolvers<null>();
  disk.archiveGate = gate.promise;
  await store.append([sampleEntry(1, 1, 8000)]);
  let isAcknowledged = false;
  const appending = store.append([sampleEntry(1, 2, 20_000)]).then(() => {
    isAcknowledged = true;
  });
  for (let turn = 0; turn < 20; turn += 1) {
    await new Promise(setImmediate);
  }
  assert.equal(isAcknowledged, false);
  gate.resolve(null);
  await appending;
});

test('corruption in the archive affects only its group, which never opens as empty', async () => {
  const disk = new SharedDisk({ checkpointBytes: 1024, segmentBytes: 4096 });
  const log = await disk.open();
  await Promise.all([appendText(log, 1, 'intact'), appendText(log, 2, 'damaged'), appendText(log, 3, 'intact')]);
  await appendText(log, 4, 'obsolete'.repeat(5000));
  await log.compact();
  assert.equal(disk.corrupt('/host/archive', 'damaged'), 1);
  assert.deepEqual([await log.scrub(1), await log.scrub(2), log.summary(2)?.isCorrupt], [true, false, true]);
  await assert.rejects(openReplica(log, 2), { code: 'CORRUPTION' });

  // Cleaning passes over the corrupt block, and remembers it.
  await log.erase(4);
  await log.compact();
  await log.close();
  const next = await disk.open();
  assert.deepEqual([next.summary(2)?.isCorrupt, await next.scrub(1), await next.scrub(3)], [true, true, true]);
  await assert.rejects(openReplica(next, 2), { code: 'CORRUPTION' });
  await next.erase(2);
  assert.equal((await openReplica(next, 2)).state.lastLogId.index, 0);
  assert.deepEqual(disk.failures, []);
});

test('a large snapshot is scrubbed, must not be missing, and is removed with its group', async () => {
  const disk = new SharedDisk();
  const log = await disk.open();
  const { store, snapshots } = await openReplica(log, 1);
  await publishSnapshot(snapshots, sampleSnapshot(1, 64 * 1024 + 1));
  await store.close();
  assert.equal(await log.scrub(1), true);
  disk.fileSystem.flipBit(disk.fileSystem.filePaths().find((path) => path.endsWith('.snapshot')) ?? '', 8 * 30_000);
  assert.equal(await log.scrub(1), false);
  await log.close();
  const next = await disk.open();
  await assert.rejects(openReplica(next, 1), { code: 'CORRUPTION' });
  await next.erase(1);
  assert.deepEqual(await disk.fileSystem.list('/host/snapshots'), []);
});

test('the file of a large snapshot is gone once its writer has discarded it', async () => {
  const disk = new SharedDisk();
  const { snapshots } = await openReplica(await disk.open(), 1);
  const { meta, bytes } = sampleSnapshot(1, 64 * 1024 + 1);
  const writer = await snapshots.create(meta, 'codec');
  await writer.write(bytes);
  const files = () => disk.fileSystem.filePaths().filter((path) => path.startsWith('/host/snapshots/'));
  assert.notDeepEqual(files(), []);
  await writer.close({ keep: false });
  assert.deepEqual(files(), []);
});

test('an archive that has lost its end loses only the groups that were there', async () => {
  const stores = memorySharedLogStores();
  const log = await openInMemory(stores);
  await appendText(log, 1, 'kept');
  await log.compact();
  const end = (await readAll(stores.archive)).length + 1;
  await appendText(log, 2, 'lost');
  await log.compact();
  await stores.archive.truncate(end);
  await log.close();
  const next = await openInMemory(stores);
  await appendText(next, 3, 'next');
  await next.compact();
  assert.deepEqual(
    [1, 2, 3].map((group) => next.summary(group)?.isCorrupt),
    [false, true, false],
  );
});

test('refuses a missing, foreign or swapped store, and changes nothing', async () => {
  const [stores, other] = [memorySharedLogStores(), memorySharedLogStores()];
  await (await openInMemory(other, 'other')).close();
  const log = await openInMemory(stores);
  await appendText(log, 1, 'text');
  await log.compact();
  await log.close();
  await assert.rejects(openInMemory({ ...stores, archive: new MemLogStore() }), { code: 'CORRUPTION' });
  await assert.rejects(openInMemory({ ...stores, log: new MemLogStore() }), { code: 'CORRUPTION' });
  await assert.rejects(openInMemory({ ...stores, archive: other.archive }), { code: 'IDENTITY' });
  await assert.rejects(openInMemory({ ...stores, log: stores.archive, archive: stores.log }), { code: 'IDENTITY' });
  assert.equal(await (await openInMemory(stores)).scrub(1), true);
});

test('a group is open only once, and its invalid write affects no other group', async () => {
  const log = await openInMemory(memorySharedLogStores());
  const { store } = await openReplica(log, 1);
  await assert.rejects(openReplica(log, 1), { code: 'STORAGE' });
  await assert.rejects(log.erase(1), { code: 'STORAGE' });
  await assert.rejects(log.setWakeTime(1, Number.NaN), RangeError);
  await assert.rejects(store.append([sampleEntry(1, 5)]), { code: 'STORAGE' });
  await assert.rejects(store.append([sampleEntry(1, 1)]), { code: 'STORAGE' });
  await appendText(log, 2, 'text');
  assert.deepEqual([...log.groups()], [1, 2]);
});

for (const during of ['a write', 'compaction'] as const) {
  test(`a full disk during ${during} stops all groups once, and loses nothing`, async () => {
    const disk = new SharedDisk();
    const log = await disk.open();
    const [one, two] = [await openReplica(log, 1), await openReplica(log, 2)];
    await one.store.append([sampleEntry(1, 1)]);
    disk.faults.failNext('full');
    const failing = during === 'compaction' ? log.compact() : two.store.append([sampleEntry(1, 1)]);
    await assert.rejects(failing, { code: 'STORAGE' });
    disk.faults.clearFaults();
    await assert.rejects(one.store.append([sampleEntry(1, 2)]), { code: 'STORAGE' });
    assert.equal(disk.failures.length, 1);
    await Promise.all([one.store.close(), two.store.close()]);
    await log.close();
    assert.deepEqual(await readAll((await openReplica(await disk.open(), 1)).store), [sampleEntry(1, 1)]);
  });
}

test('arbitrary bytes in the journal cause no other error than CORRUPTION, or STORAGE for a newer version', async () => {
  const stores = memorySharedLogStores();
  const source = await openInMemory(stores);
  const { store, snapshots } = await openReplica(source, 1);
  await store.append(sampleEntries(1, 1, 4, 1));
  await source.compact();
  await Promise.all([store.truncate(4), store.purge(logId(1, 1)), source.setWakeTime(1, 5)]);
  await Promise.all([store.append(sampleEntries(2, 4, 5, 1)), publishSnapshot(snapshots, sampleSnapshot(2, 1))]);
  const payloads = (await readAll(stores.log)).map(({ payload }) => payload);
  await source.close();

  const random = new SeededRandom(1);
  let rejectedCount = 0;
  for (let round = 0; round < 500; round += 1) {
    const changed = payloads.map((payload) => payload.slice());
    const target = random.pick(changed.filter(({ length }) => length > 1));
    target[random.below(target.length)] = random.pick([0, 1, 2, 255, random.below(256)]);
    const log = new MemLogStore();
    await log.open({ ...OWNER, newInstanceId: 'store' });
    await log.append(changed.map((payload, at) => normalEntry(logId(1, at + 1), 0, payload)));
    await log.close();
    let opened: SharedLog | null = null;
    try {
      opened = await openInMemory({ ...stores, log });
      await readAll((await openReplica(opened, 1)).store);
    } catch (error) {
      assert.ok(error instanceof ((target[0] ?? 0) > 1 ? StorageError : CorruptionError), String(error));
      rejectedCount += 1;
    }
    await opened?.close();
  }
  assert.ok(rejectedCount > 200, `${rejectedCount} were rejected`);
});

test('a group that is opened again knows the sizes of its entries, in the journal and in the archive', async () => {
  const disk = new SharedDisk({ checkpointBytes: 4096 });
  const log = await disk.open();
  for (let entries = 0; entries < 20; entries += 1) {
    await appendText(log, 1, 'x'.repeat(1000));
  }
  await log.close();
  const { sizes = [], lastLogId } = (await openReplica(await disk.open(), 1)).state;
  const totalBytes = sizes.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  assert.equal(sizes.at(-1)?.lastIndex, lastLogId.index);
  assert.ok(totalBytes >= 20_000 && totalBytes < 24_000, String(totalBytes));
});

test('a failed read does not make a scrub report corruption', async (t) => {
  const disk = new SharedDisk();
  const log = await disk.open();
  await appendText(log, 1, 'archived');
  const { store, snapshots } = await openReplica(log, 2);
  await publishSnapshot(snapshots, sampleSnapshot(1, 64 * 1024 + 1));
  await store.close();
  await log.compact();
  const { mock } = t.mock.method(disk.faults, 'before', (operation: DiskOperation) =>
    operation.type === 'read' ? { error: systemError('EIO', operation), doneBytes: 0 } : null,
  );
  for (const group of [1, 2]) {
    await assert.rejects(log.scrub(group), { code: 'STORAGE' });
  }
  mock.restore();
  assert.deepEqual([await log.scrub(1), await log.scrub(2)], [true, true]);
});
