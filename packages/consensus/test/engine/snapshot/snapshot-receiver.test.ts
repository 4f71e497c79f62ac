import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { MemFileSystem } from '../../../../testing/src/simulated/disk/mem-file-system.ts';
import { FileSnapshotStore } from '../../../src/adapters/storage/index.ts';
import { SnapshotError } from '../../../src/base/errors.ts';
import type { SnapshotHeader, SnapshotStore } from '../../../src/base/ports/snapshot-store.ts';
import type { InstallSnapshotEffect } from '../../../src/core/effect.ts';
import { logId, NO_LOG_ID } from '../../../src/core/ids.ts';
import type { Input } from '../../../src/core/input.ts';
import type { Message } from '../../../src/core/message.ts';
import { Applier } from '../../../src/engine/apply/applier.ts';
import { ApplyQueue } from '../../../src/engine/apply/apply-queue.ts';
import { LogCache } from '../../../src/engine/replication/log-cache.ts';
import { snapshotMeter } from '../../../src/engine/snapshot/disk-room.ts';
import type { SnapshotSink } from '../../../src/engine/snapshot/snapshot-inbox.ts';
import { SnapshotReceiver } from '../../../src/engine/snapshot/snapshot-receiver.ts';
import { StoreLock } from '../../../src/engine/snapshot/store-access.ts';
import { membershipOf } from '../../support/core-kit.ts';
import { fakeEnvironment } from '../../support/fake-environment.ts';
import { entries, watch } from '../../support/fake-node.ts';
import { encodeText, FakeStateMachine, LIST_CODEC_ID } from '../../support/fake-state-machine.ts';
import { FakeLogStore, FakeSnapshotStore } from '../../support/fake-stores.ts';
import { FakeTime, settle } from '../../support/fake-time.ts';
import { override } from '../../support/override.ts';
import { makeCalls } from '../../support/waiting-calls.ts';
import { UNOBSERVED, wrapState } from '../../support/wrap-state.ts';

const REFUSED: Message = { type: 'snapshot-response', term: 4, epoch: 9, matchIndex: 0 };
const BYTES = encodeText('["x","y"]');

async function makeKit(inner?: SnapshotStore) {
  const time = new FakeTime();
  const logStore = new FakeLogStore();
  await logStore.open({ nodeId: 1, clusterName: 'test', newInstanceId: 'i' });
  const snapshots = new FakeSnapshotStore(inner);
  await snapshots.open();
  const machine = new FakeStateMachine();
  const cache = new LogCache(0, 1e9);
  const posted: Input[] = [];
  const installed: number[] = [];
  const refused: string[] = [];
  const room = { bytes: 1000 };
  const wrapped = wrapState(machine);
  const applier = new Applier(
    fakeEnvironment(time),
    { ...wrapped, logStore, cache, ...UNOBSERVED },
    new ApplyQueue({ stateMachine: machine, log: { durableIndex: Number.MAX_SAFE_INTEGER } }, NO_LOG_ID),
  );
  const calls = makeCalls(time);
  const lock = new StoreLock();
  const repair = { isNeeded: false };
  const receiver = new SnapshotReceiver(fakeEnvironment(time, { config: { storageTimeoutMs: 30_000 } }), {
    stateMachine: override(machine, { restore: (...given) => wrapped.stateMachine.restore(...given) }),
    snapshotStore: snapshots,
    logStore,
    cache,
    applier,
    calls,
    lock,
    post: (input) => posted.push(input),
    onRejected: (_header, error) => refused.push(error.message),
    createMeter: (copy) => snapshotMeter({ freeBytes: async () => room.bytes }, { ...copy, reserveBytes: 0 }),
    makeRoom: async ({ sizeBytes }, receivedBytes) => (sizeBytes - receivedBytes > room.bytes ? 'no room' : null),
    onInstalled: ({ meta }) => installed.push(meta.lastLogId.index),
    mayOverwrite: () => true,
    onDifference: () => undefined,
    saveState: () => assert.fail('unexpected backup'),
    beforeReplace: async () => undefined,
    repairProblem: () => (repair.isNeeded ? null : 'no operator has asked for that'),
    onRepaired: () => undefined,
    liftFenceAt: async () => undefined,
  });
  return {
    time,
    logStore,
    snapshots,
    machine,
    cache,
    posted,
    installed,
    applier,
    calls,
    receiver,
    refused,
    room,
    lock,
    repair,
  };
}

type Kit = Awaited<ReturnType<typeof makeKit>>;

/** The checksum defaults to that of `BYTES`. */
async function headerOf(id: string, index: number, checksum?: number): Promise<SnapshotHeader> {
  const store = new FakeSnapshotStore();
  await store.open();
  const membership = { logId: logId(0, 1), membership: membershipOf([1, 2]) };
  const meta = { id, lastLogId: logId(2, index), lastTimeMs: 0, membership };
  const writer = await store.create(meta, LIST_CODEC_ID);
  await writer.write(BYTES);
  const snapshot = await writer.publish();
  return {
    purpose: 'install',
    offer: { term: 3, epoch: 9, meta },
    snapshot: { ...snapshot, checksum: checksum ?? snapshot.checksum },
  };
}

/** Offers a snapshot and lets the core accept it. */
async function accepted(kit: Kit, header: SnapshotHeader): Promise<SnapshotSink> {
  const reception = kit.receiver.receive(2, header);
  const input = kit.posted.at(-1);
  assert.ok(input?.type === 'snapshot-offered');
  kit.calls.resolve(input.replyId, { accept: true });
  const result = await reception;
  assert.ok(result.accept);
  return result.sink;
}

function installEffect({ offer }: SnapshotHeader, discardLog: boolean): InstallSnapshotEffect {
  return { type: 'install-snapshot', seq: 1, meta: offer.meta, discardLog, afterDurable: [] };
}

/** Writes all bytes, and returns while `finish` is pending. */
async function streamed(kit: Kit, header: SnapshotHeader) {
  const sink = await accepted(kit, header);
  await sink.write(BYTES);
  const finished = watch(sink.finish());
  await settle();
  const input = kit.posted.at(-1);
  assert.ok(input?.type === 'snapshot-received');
  return { finished, replyId: input.replyId, sink };
}

test('consults the core before the first byte, and opens no writer for a rejected offer', async () => {
  const kit = await makeKit();
  const header = await headerOf('s', 20);
  const reception = kit.receiver.receive(2, header);
  const [input] = kit.posted;
  assert.ok(input?.type === 'snapshot-offered');
  assert.deepEqual([input.from, input.offer], [2, header.offer]);
  kit.calls.resolve(input.replyId, { accept: false, response: REFUSED });
  assert.deepEqual(await reception, { accept: false, response: REFUSED });
  assert.equal(kit.snapshots.gate.count('create'), 0);
});

for (const [what, header, chunk] of [
  ['a checksum', headerOf('s', 20, 12345), BYTES],
  ['a size', headerOf('s', 20), BYTES.subarray(1)],
] as const) {
  test(`discards a snapshot without notifying the core when ${what} does not match`, async () => {
    const kit = await makeKit();
    const sink = await accepted(kit, await header);
    await sink.write(chunk);
    await assert.rejects(sink.finish(), (error) => {
      assert.ok(error instanceof SnapshotError);
      assert.match(error.message, /corrupt/);
      return true;
    });
    assert.equal(kit.posted.filter(({ type }) => type === 'snapshot-received').length, 0);
    assert.equal(kit.snapshots.openWriters, 0);
    const again = await accepted(kit, await header);
    assert.equal(again.offsetBytes, 0);
  });
}

test('resumes an interrupted transfer at its offset', async () => {
  const kit = await makeKit();
  const header = await headerOf('s', 20);
  const sink = await accepted(kit, header);
  await sink.write(BYTES.subarray(0, 4));
  await sink.abort();
  const again = await accepted(kit, header);
  assert.equal(again.offsetBytes, 4);
  await again.write(BYTES.subarray(4));
  watch(again.finish());
  await settle();
  assert.equal(kit.posted.at(-1)?.type, 'snapshot-received');
});

test('publishes the snapshot, then restores a durable state, then purges the log', async () => {
  const kit = await makeKit();
  kit.machine.isDurable = true;
  const header = await headerOf('s', 20);
  await streamed(kit, header);
  const effect = installEffect(header, true);
  kit.receiver.prepare(effect);
  kit.machine.gate.hold('restore');
  const install = watch(kit.receiver.install(effect));
  await settle();
  assert.equal(kit.snapshots.gate.count('publish'), 1);
  assert.deepEqual([kit.machine.gate.count('restore'), kit.logStore.writes], [1, []]);
  const latest = await kit.snapshots.inner.latest();
  assert.equal(latest?.snapshot.meta.id, 's');
  kit.machine.gate.release();
  await settle();
  assert.equal(install.status(), 'fulfilled');
  assert.deepEqual(kit.logStore.writes, ['truncate 21', 'purge 20']);
  assert.deepEqual([kit.machine.state, kit.installed, kit.applier.queue.applied], [['x', 'y'], [20], logId(2, 20)]);
  assert.deepEqual([kit.cache.firstIndex, kit.snapshots.openWriters], [21, 0]);
});

test('restores an in-memory state first, and publishes nothing if that fails', async () => {
  const kit = await makeKit();
  const header = await headerOf('s', 20);
  await streamed(kit, header);
  kit.machine.gate.failNext('restore', new Error('of another kind'));
  await assert.rejects(kit.receiver.install(installEffect(header, true)), /of another kind/);
  assert.deepEqual([kit.snapshots.gate.count('publish'), kit.logStore.writes], [0, []]);
});

test('keeps the entries after the snapshot when the log matches it', async () => {
  const kit = await makeKit();
  await kit.logStore.append(entries(2, 1, 26));
  kit.cache.append(entries(2, 1, 26));
  const header = await headerOf('s', 20);
  await streamed(kit, header);
  const effect = installEffect(header, false);
  kit.receiver.prepare(effect);
  kit.applier.commit(23);
  await kit.receiver.install(effect);
  assert.deepEqual(kit.logStore.writes, ['append 1-25', 'purge 20']);
  assert.deepEqual(
    kit.machine.journal.map(({ logId: { index } }) => index),
    [21, 22, 23],
  );
});

test('waits for the apply call in progress before it replaces the state', async () => {
  const kit = await makeKit();
  kit.cache.append(entries(1, 1, 6));
  kit.machine.gate.hold('apply');
  kit.applier.commit(5);
  const header = await headerOf('s', 20);
  await streamed(kit, header);
  const effect = installEffect(header, true);
  kit.receiver.prepare(effect);
  const install = watch(kit.receiver.install(effect));
  await settle();
  assert.deepEqual([kit.machine.gate.count('restore'), kit.snapshots.gate.count('publish')], [0, 0]);
  kit.machine.gate.release();
  await settle();
  assert.equal(install.status(), 'fulfilled');
  assert.deepEqual(kit.machine.state, ['x', 'y']);
});

test('completes an installation when the connection is lost during it', async () => {
  const kit = await makeKit(new FileSnapshotStore({ directory: '/snapshots', fileSystem: new MemFileSystem() }));
  const header = await headerOf('s', 20);
  const { sink } = await streamed(kit, header);
  kit.machine.gate.hold('restore');
  const installing = kit.receiver.install(installEffect(header, true));
  await settle();
  await sink.abort();
  kit.machine.gate.release();
  await installing;
  assert.deepEqual([kit.installed, kit.machine.state], [[20], ['x', 'y']]);
});

test('does not install a transfer that is aborted with its last byte, but can resume it', async () => {
  const kit = await makeKit(new FileSnapshotStore({ directory: '/snapshots', fileSystem: new MemFileSystem() }));
  const header = await headerOf('s', 20);
  const sink = await accepted(kit, header);
  await sink.write(BYTES);
  const aborted = sink.abort();
  await assert.rejects(sink.finish(), SnapshotError);
  await aborted;
  assert.equal(kit.posted.filter(({ type }) => type === 'snapshot-received').length, 0);
  const again = await accepted(kit, header);
  assert.equal(again.offsetBytes, BYTES.byteLength);
});

test('discards a snapshot that the core no longer needs', async () => {
  const kit = await makeKit();
  const header = await headerOf('s', 20);
  const { finished, replyId } = await streamed(kit, header);
  kit.calls.respond(replyId, REFUSED);
  await settle();
  assert.deepEqual(finished.result, { status: 'fulfilled', value: REFUSED });
  assert.deepEqual([kit.snapshots.gate.count('publish'), kit.snapshots.openWriters], [0, 0]);
  assert.equal(await kit.snapshots.inner.latest(), null);
});

test('locks the store against transfers and local builds until a received snapshot is installed', async () => {
  const kit = await makeKit();
  const header = await headerOf('s', 20);
  await streamed(kit, header);
  assert.equal(kit.lock.tryAcquire(), null);
  const second = kit.receiver.receive(2, header);
  const input = kit.posted.at(-1);
  assert.ok(input?.type === 'snapshot-offered');
  kit.calls.resolve(input.replyId, { accept: true });
  await assert.rejects(second, SnapshotError);
  const effect = installEffect(header, true);
  kit.receiver.prepare(effect);
  const installing = kit.receiver.install(effect);
  assert.equal(kit.lock.tryAcquire(), null);
  await installing;
  assert.deepEqual([kit.machine.state, kit.lock.tryAcquire() !== null], [['x', 'y'], true]);
});

test('revokes the lease of a local build when a transfer begins', async () => {
  const kit = await makeKit();
  const lease = kit.lock.tryAcquire();
  assert.equal(lease?.isRevoked(), false);
  await accepted(kit, await headerOf('s', 20));
  assert.equal(lease?.isRevoked(), true);
});

test('discards a repair snapshot and releases the store if the repair is no longer needed when it arrives', async () => {
  const kit = await makeKit();
  kit.repair.isNeeded = true;
  const reception = await kit.receiver.receive(2, { ...(await headerOf('s', 20)), purpose: 'repair' });
  assert.ok(reception.accept);
  await reception.sink.write(BYTES);
  kit.repair.isNeeded = false;
  await assert.rejects(reception.sink.finish(), SnapshotError);
  assert.deepEqual([kit.posted, kit.snapshots.openWriters, kit.lock.tryAcquire() !== null], [[], 0, true]);
});

test('rejects a preempted transfer at its end, instead of failing the installation', async () => {
  const kit = await makeKit();
  const header = await headerOf('s', 20);
  const sink = await accepted(kit, header);
  await sink.write(BYTES);
  const again = await accepted(kit, header);
  await assert.rejects(sink.finish(), /preempted by another snapshot/);
  watch(again.finish());
  await settle();
  assert.equal(kit.posted.at(-1)?.type, 'snapshot-received');
  const effect = installEffect(header, true);
  kit.receiver.prepare(effect);
  await kit.receiver.install(effect);
  assert.deepEqual(kit.machine.state, ['x', 'y']);
});

describe('a snapshot that this node cannot use', () => {
  /** Offers a snapshot, which the core accepts. Resolves with the sink or the error. */
  async function offer(kit: Kit, header: SnapshotHeader): Promise<unknown> {
    return await accepted(kit, header).catch((error: unknown) => error);
  }

  test('is rejected before its first byte for an unknown format, an invalid membership or conflicting IDs', async () => {
    const good = await headerOf('s', 20);
    const { offer: given, snapshot } = good;
    const membership = { logId: logId(0, 1), membership: membershipOf([[1], []]) };
    const bad: [SnapshotHeader, RegExp][] = [
      [{ ...good, snapshot: { ...snapshot, codecId: 'list/2' } }, /in format 'list\/2', and this node reads 'list\/1'/],
      [{ ...good, offer: { ...given, meta: { ...given.meta, membership } } }, /membership is invalid/],
      [{ ...good, snapshot: { ...snapshot, meta: { ...given.meta, id: 'other' } } }, /also gives the ID other/],
    ];
    for (const [header, problem] of bad) {
      const kit = await makeKit();
      Object.assign(kit.machine, { snapshotFormats: [LIST_CODEC_ID] });
      const error = await offer(kit, header);
      assert.ok(error instanceof SnapshotError);
      assert.match(error.message, problem);
      assert.deepEqual(kit.refused, [error.message]);
      assert.equal(kit.snapshots.gate.count('create'), 0);
    }
  });

  test('is rejected when verification fails, and immediately when it is offered again', async () => {
    const kit = await makeKit();
    const verify = (): Promise<void> => Promise.reject(new Error('a field of the next release'));
    Object.assign(kit.machine, { verify });
    const header = await headerOf('s', 20);
    const sink = await accepted(kit, header);
    await sink.write(BYTES);
    await assert.rejects(sink.finish(), /was rejected: a field of the next release/);
    assert.equal(kit.posted.filter(({ type }) => type === 'snapshot-received').length, 0);
    assert.deepEqual([kit.snapshots.openWriters, await kit.snapshots.inner.latest()], [0, null]);
    assert.ok((await offer(kit, header)) instanceof SnapshotError);
    assert.deepEqual([kit.snapshots.gate.count('create'), kit.refused.length], [1, 1]);
  });

  test('is not reported as unreadable if the node stops during verification', async () => {
    const kit = await makeKit();
    const verify = (): Promise<void> => kit.receiver.stop().then(() => assert.fail('the store is closed'));
    Object.assign(kit.machine, { verify });
    const sink = await accepted(kit, await headerOf('s', 20));
    await sink.write(BYTES);
    await assert.rejects(sink.finish(), /the node is stopping/);
    assert.deepEqual([kit.refused, kit.snapshots.openWriters], [[], 0]);
  });

  test('is rejected while the disk has no space for its remaining bytes', async () => {
    const kit = await makeKit();
    const header = await headerOf('s', 20);
    const sink = await accepted(kit, header);
    await sink.write(BYTES.subarray(0, 4));
    await sink.abort();
    kit.room.bytes = BYTES.byteLength - 5;
    const error = await offer(kit, header);
    assert.ok(error instanceof SnapshotError);
    assert.match(error.message, /was rejected: no room/);
    assert.deepEqual(kit.refused, [error.message]);
    kit.room.bytes += 1;
    assert.equal((await accepted(kit, header)).offsetBytes, 4);
  });

  test('is rejected and removed if the disk fills during its transfer', async () => {
    const kit = await makeKit();
    kit.room.bytes = 3e6;
    const small = await headerOf('s', 20);
    const header = { ...small, snapshot: { ...small.snapshot, sizeBytes: 3e6 } };
    const sink = await accepted(kit, header);
    await sink.write(new Uint8Array(1e6));
    kit.room.bytes = 1.5e6;
    await assert.rejects(sink.write(new Uint8Array(1e6)), { code: 'SNAPSHOT', message: /needs 2000000 free bytes/ });
    await sink.abort();
    assert.equal(kit.refused.length, 1);
    kit.room.bytes = 3e6;
    assert.equal((await accepted(kit, header)).offsetBytes, 0);
  });

  test('holds the store lock during verification, and cannot exceed its announced size', async () => {
    const kit = await makeKit();
    const reading = Promise.withResolvers<void>();
    Object.assign(kit.machine, { verify: () => reading.promise });
    const sink = await accepted(kit, await headerOf('s', 20));
    await sink.write(BYTES);
    await assert.rejects(sink.write(BYTES), SnapshotError);
    watch(sink.finish());
    assert.equal(kit.lock.tryAcquire(), null);
    reading.resolve();
    await settle();
    assert.equal(kit.posted.at(-1)?.type, 'snapshot-received');
  });
});
