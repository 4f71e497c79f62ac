import assert from 'node:assert/strict';
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { describe, type TestContext, test } from 'node:test';
import { until } from '../../../../test/support/until.ts';
import { checkedFileSystem } from '../../src/adapters/system/file-io.ts';
import { systemFileSystem } from '../../src/adapters/system/system-file-system.ts';
import { hasTakenOver } from '../../src/base/cluster-id.ts';
import { CorruptionError, IdentityError, PeerRefusedError, StorageError } from '../../src/base/errors.ts';
import type { FileSystem } from '../../src/base/ports/file-system.ts';
import { inspectBackup } from '../../src/offline/backup.ts';
import { inspectStorage, verifyStorage } from '../../src/offline/inspect.ts';
import { backUpNode } from '../../src/offline/node-backup.ts';
import { restoreBackup } from '../../src/offline/restore.ts';
import { addressOf } from '../support/cluster.ts';
import { compact, type KvNode, startOnDisk, Workspace, write } from './durable-cluster.ts';
import { saveSnapshotAsBackup } from './snapshot-as-backup.ts';

/** The ID and address of the restored node. */
const NEW = { nodeId: 1, address: addressOf(1) };

const DAMAGES: Readonly<Record<string, (bytes: Uint8Array) => Uint8Array>> = {
  'has a flipped bit': (bytes) => bytes.with(-30, (bytes.at(-30) ?? 0) ^ 4),
  'is truncated': (bytes) => bytes.subarray(0, -30),
};

describe('backUpNode and restoreBackup', () => {
  test('restore the state into a cluster that has the old name, and knows its predecessor', async (t) => {
    const workspace = await Workspace.prepare(t);
    const first = await workspace.single(30);
    await write(first.node, 12, 'in the snapshot');
    await compact(first.node);
    await workspace.start(2);
    await first.node.addVoter(2, addressOf(2));
    await write(first.node, 20);
    const { lastLogIndex, clusterId, instanceId } = first.node.metrics();
    const file = workspace.at('backup');
    const { header, sizeBytes } = await backUpNode(first.node, { file });
    await workspace.stop(first);
    await workspace.stop(2);
    assert.deepEqual(header.source, { nodeId: 1, instanceId, clusterId, clusterName: 'test' });
    assert.equal(sizeBytes, (await readFile(file)).byteLength);
    assert.equal(header.lastLogId.index, lastLogIndex);
    const content = await inspectBackup({ file });
    assert.deepEqual([content.header, content.sizeBytes], [header, sizeBytes]);
    assert.deepEqual(header.snapshot.meta.membership.membership.configs, [[1, 2]]);

    const restored = workspace.at('restored');
    const report = await restoreBackup({ file, directory: restored, ...NEW });
    assert.ok(hasTakenOver(report.identity.clusterId ?? '', clusterId ?? ''));
    assert.notEqual(report.identity.clusterId, clusterId);
    assert.notEqual(report.identity.instanceId, instanceId);
    assert.deepEqual((await verifyStorage({ directory: restored })).issues, []);
    const after = await inspectStorage({ directory: restored });
    assert.deepEqual(after.entries.at(-2)?.membership, after.membership.committed.membership);
    assert.equal(after.hardState.term, after.log.lastLogId.term);

    const { node, state } = await workspace.start(1, { directory: restored });
    await node.wait().state('leader');
    assert.deepEqual([state().get('k'), state().get('in the snapshot')], [20, 12]);
    await node.propose({ key: 'new', value: 1 });
  });

  test('create a cluster that rejects the old nodes and accepts new ones, including by snapshot', async (t) => {
    const workspace = await Workspace.prepare(t);
    const all = await workspace.three();
    await write(all[0].node, 30);
    await compact(all[0].node);
    await write(all[0].node, 10);
    const file = workspace.at('backup');
    await backUpNode(all[0].node, { file });
    for (const running of all) {
      await workspace.stop(running);
    }
    await restoreBackup({ file, directory: workspace.at('restored'), ...NEW });
    const { node } = await workspace.start(1, { directory: workspace.at('restored') });
    await node.wait().state('leader');

    const old = await workspace.start(2);
    await assert.rejects(node.addVoter(2, addressOf(2)), (error) => {
      return error instanceof PeerRefusedError && error.reason === 'cluster';
    });
    await workspace.stop(old);
    // The old IDs with new stores. The first thing that they receive is the restored snapshot.
    const second = await workspace.start(2, { directory: workspace.at('new-2') });
    const third = await workspace.start(3, { directory: workspace.at('new-3') });
    await node.addVoter(2, addressOf(2));
    await node.addVoter(3, addressOf(3));
    await write(node, 5);
    const { lastLogIndex } = node.metrics();
    for (const running of [second, third]) {
      await running.node.wait().appliedIndexAtLeast(lastLogIndex);
      assert.equal(running.state().get('k'), 5);
    }
    await node.transferLeadership(2);
    await write(second.node, 6);
  });

  test('capture a consistent state of a running node under load', async (t) => {
    const workspace = await Workspace.prepare(t);
    const config = { snapshotLogsSinceLast: 60, maxInSnapshotLogToKeep: 10 };
    const { node } = await workspace.single(10, { config });
    const load = new AbortController();
    let value = 10;
    const writing = (async () => {
      while (!load.signal.aborted) {
        value += 1;
        await node.propose({ key: 'k', value });
      }
    })();
    const acknowledged: number[] = [];
    for (let i = 0; i < 12; i++) {
      acknowledged.push(value - 1);
      await node.wait().appliedIndexAtLeast(node.metrics().lastApplied.index + 25);
      await backUpNode(node, { file: workspace.at(`backup-${i}`) });
    }
    load.abort();
    await writing;
    await node.raft.shutdown();
    for (const [i, atLeast] of acknowledged.entries()) {
      const directory = workspace.at(`restored-${i}`);
      await restoreBackup({ file: workspace.at(`backup-${i}`), directory, ...NEW });
      assert.deepEqual((await verifyStorage({ directory })).issues, []);
      const restored = await workspace.start(1, { directory });
      assert.ok((restored.state().get('k') ?? 0) >= atLeast, `backup ${i}: ${restored.state().get('k')}, ${atLeast}`);
      await workspace.stop(restored);
    }
  });

  for (const home of ['memory', 'disk']) {
    test(`include the writes after the last snapshot, with the state in ${home}`, async (t) => {
      const workspace = await Workspace.prepare(t);
      const { node } = await (home === 'disk' ? startOnDisk(workspace, 1, workspace.directory(1)) : workspace.start(1));
      await node.bootstrap();
      for (const name of ['without a snapshot', 'with an old one']) {
        const { logId } = await node.clientWrite({ key: name, value: 1 });
        assert.deepEqual((await backUpNode(node, { file: workspace.at(name) })).header.lastLogId, logId);
      }
    });
  }

  test('wait until a follower has the writes that it has missed', async (t) => {
    const workspace = await Workspace.prepare(t);
    const [leader, , { node }] = await workspace.three();
    await node.ensureLinearizable();
    workspace.hub.isolate(addressOf(3));
    const { logId } = await leader.node.clientWrite({ key: 'missed', value: 1 });
    assert.ok(node.health().ready && node.metrics().lastApplied.index < logId.index);
    workspace.hub.heal();
    const { header } = await backUpNode(node, { file: workspace.at('backup') });
    assert.ok(header.lastLogId.index >= logId.index);
  });

  test('wait for the election of a node that has just started', async (t) => {
    const workspace = await Workspace.prepare(t);
    await workspace.stop(await workspace.single(3));
    const { node } = await workspace.start(1);
    assert.equal(node.health().ready, false);
    await backUpNode(node, { file: workspace.at('backup') });
  });

  test('refuse a removed node, and name no flag of the command line', async (t) => {
    const workspace = await Workspace.prepare(t);
    const [leader, , { node }] = await workspace.three();
    await leader.node.removeMember(3);
    await until(() => !node.health().ready);
    const refusal = { code: 'SNAPSHOT', message: /^(?!.*--force)no backup was created, because node 3 is not ready/ };
    await assert.rejects(backUpNode(node, { file: workspace.at('backup') }), refusal);
    assert.deepEqual((await readdir(workspace.path)).sort(), ['node-1', 'node-2', 'node-3']);
  });

  test('refuse a node that has stopped, or is fenced while it builds its snapshot', async (t) => {
    const workspace = await Workspace.prepare(t);
    const { node } = await workspace.single(3);
    const { health, snapshots } = node.raft.runtime;
    const rebuild = snapshots.builder.rebuild.bind(snapshots.builder);
    t.mock.method(snapshots.builder, 'rebuild', () => {
      health.state('STATE_DIVERGED', 'its state differs');
      return rebuild();
    });
    const file = workspace.at('backup');
    await assert.rejects(backUpNode(node, { file }), /not ready: its state differs/);
    await node.shutdown();
    await assert.rejects(backUpNode(node, { file }), /is not ready/);
    assert.deepEqual(await readdir(workspace.path), ['node-1']);
  });

  for (const [damage, change] of Object.entries(DAMAGES)) {
    test(`reject a snapshot that ${damage}, and do not fall back to an older one`, async (t) => {
      const workspace = await Workspace.prepare(t);
      const { node } = await workspace.single(20);
      await node.raft.trigger().snapshot();
      await write(node, 5);
      await node.raft.trigger().snapshot();
      const [path, file] = [await newestSnapshot(workspace.directory(1)), workspace.at('backup')];
      await writeFile(path, change(await readFile(path)));
      await assert.rejects(backUpNode(node, { file }), CorruptionError);
      assert.deepEqual(await readdir(workspace.path), ['node-1']);
      const { logId } = await node.clientWrite({ key: 'k', value: 0 });
      assert.deepEqual((await backUpNode(node, { file })).header.lastLogId, logId);
    });
  }

  test('reject damage that the snapshot store does not notice', async (t) => {
    const workspace = await Workspace.prepare(t);
    const { node } = await workspace.single(20);
    const close = await changeChunks(t, node, (chunk) => chunk.with(0, (chunk[0] ?? 0) ^ 1));
    await assert.rejects(backUpNode(node, { file: workspace.at('backup') }), /snapshot does not match its checksum/);
    assert.deepEqual([await readdir(workspace.path), close.mock.callCount()], [['node-1'], 1]);
  });

  test("do not accept a node's own snapshot as a backup", async (t) => {
    const workspace = await Workspace.prepare(t);
    await compact((await workspace.single(1)).node);
    const file = await newestSnapshot(workspace.directory(1));
    await assert.rejects(restoreBackup({ file, directory: workspace.at('restored'), ...NEW }), /is not a backup/);
  });

  test("do not accept the backup of a host's catalogue, which releases up to 0.3.0 wrote", async (t) => {
    const workspace = await Workspace.prepare(t);
    const { node } = await workspace.single(0);
    // A catalogue is recognized by the first fields of its state.
    for (const key of ['removalIndex', 'hostsIndex', 'corruptionIndex', 'hosts']) {
      await node.propose({ key, value: 0 });
    }
    const file = workspace.at('backup');
    await backUpNode(node, { file });
    const refusal = { name: 'StorageError', message: /contains the catalogue of a host, and none of its groups/ };
    await assert.rejects(inspectBackup({ file }), refusal);
    await assert.rejects(restoreBackup({ file, directory: workspace.at('restored'), ...NEW }), refusal);
  });

  test('leave no file behind if the target disk is full or changes the data', async (t) => {
    const workspace = await Workspace.prepare(t);
    await compact((await workspace.single(1)).node);
    const [directory, file] = [workspace.directory(1), workspace.at('backup')];
    for (const fault of ['write', 'sync', 'rename', 'corrupt'] as const) {
      const expected = fault === 'corrupt' ? /block checksum/ : /the disk is full/;
      await assert.rejects(saveSnapshotAsBackup(directory, file, fileSystemWith(fault)), expected);
      assert.deepEqual(await readdir(workspace.path), ['node-1']);
    }
  });

  test('restore a backup of format version 1', async (t) => {
    const workspace = await Workspace.prepare(t);
    const file = `${import.meta.dirname}/v1.backup`;
    await restoreBackup({ file, directory: workspace.directory(1), ...NEW });
    assert.equal((await workspace.start(1)).state().get('k'), 3);
  });

  test('reject any corruption of a backup file, and leave no directory behind', async (t) => {
    const workspace = await Workspace.prepare(t);
    const [file, corrupt] = [workspace.at('backup'), workspace.at('corrupt')];
    await backUpNode((await workspace.single(20)).node, { file });
    const bytes = await readFile(file);
    const step = Math.ceil(bytes.byteLength / 60);
    for (let at = 0; at < bytes.byteLength; at += step) {
      const changed = Buffer.from(bytes);
      changed[at] = (changed[at] ?? 0) ^ (1 << (at % 8));
      await writeFile(corrupt, changed);
      await assert.rejects(inspectBackup({ file: corrupt }), isRejection, `byte ${at}`);
      await writeFile(corrupt, bytes.subarray(0, at));
      await assert.rejects(inspectBackup({ file: corrupt }), isRejection, `cut at ${at}`);
    }
    await writeFile(corrupt, Buffer.concat([bytes, Buffer.from([0])]));
    await assert.rejects(inspectBackup({ file: corrupt }), isRejection);
    await writeFile(corrupt, bytes.with(-30, (bytes.at(-30) ?? 0) ^ 4));
    await assert.rejects(restoreBackup({ file: corrupt, directory: workspace.at('restored'), ...NEW }), isRejection);
    assert.deepEqual((await readdir(workspace.path)).sort(), ['backup', 'corrupt', 'node-1']);
  });

  test('never overwrite an existing file or directory', async (t) => {
    const workspace = await Workspace.prepare(t);
    const { node } = await workspace.single(5);
    const [directory, file] = [workspace.directory(1), workspace.at('backup')];
    await backUpNode(node, { file });
    await assert.rejects(backUpNode(node, { file }), (error) => {
      return error instanceof StorageError && /already exists/.test(error.message);
    });
    await assert.rejects(backUpNode(node, { file: workspace.at('no/such/place') }), StorageError);
    await assert.rejects(restoreBackup({ file, directory, ...NEW }), (error) => {
      return error instanceof StorageError && /not empty/.test(error.message);
    });
    await assert.rejects(restoreBackup({ file: directory, directory: workspace.at('x'), ...NEW }), StorageError);
    await assert.rejects(restoreBackup({ file, directory: workspace.at('x'), nodeId: 0, address: 'a:1' }), RangeError);
    await assert.rejects(restoreBackup({ file, directory: workspace.at('x'), nodeId: 1, address: ' ' }), TypeError);
  });

  test('reject with the abort reason, and leave nothing behind', async (t) => {
    const workspace = await Workspace.prepare(t);
    const { node } = await workspace.single(20);
    const file = workspace.at('backup');
    const reason = new Error('enough');
    const signal = AbortSignal.abort(reason);
    await assert.rejects(backUpNode(node, { file, signal }), reason);
    const [whileCopying, whileVerifying] = [new AbortController(), new AbortController()];
    const close = await changeChunks(t, node, (chunk) => {
      whileCopying.abort(reason);
      return chunk;
    });
    await assert.rejects(backUpNode(node, { file, signal: whileCopying.signal }), reason);
    const onProgress = (): void => whileVerifying.abort(reason);
    await assert.rejects(backUpNode(node, { file, signal: whileVerifying.signal, onProgress }), reason);
    assert.deepEqual([await readdir(workspace.path), close.mock.callCount()], [['node-1'], 1]);
    await backUpNode(node, { file });
    await assert.rejects(restoreBackup({ file, directory: workspace.at('restored'), ...NEW, signal }), reason);
    assert.deepEqual((await readdir(workspace.path)).sort(), ['backup', 'node-1']);
  });

  test('can rename the cluster', async (t) => {
    const workspace = await Workspace.prepare(t);
    const running = await workspace.single(3);
    await backUpNode(running.node, { file: workspace.at('backup') });
    await workspace.stop(running);
    const directory = workspace.at('restored');
    await restoreBackup({ file: workspace.at('backup'), directory, ...NEW, clusterName: 'renamed', effects: 'run' });
    await assert.rejects(workspace.start(1, { directory }), IdentityError);
    const { node } = await workspace.start(1, { directory, config: { clusterName: 'renamed' } });
    await node.wait().state('leader');
  });
});

/** Builds a snapshot, whose chunks pass through `change` when it is next read. Returns the mock of that reader's `close`. */
async function changeChunks(t: TestContext, node: KvNode, change: (chunk: Uint8Array) => Uint8Array) {
  await node.raft.trigger().snapshot();
  const { snapshotStore } = node.raft.runtime;
  const reader = (await snapshotStore.latest()) ?? assert.fail();
  const close = t.mock.fn(() => reader.close());
  async function* chunks(): AsyncGenerator<Uint8Array> {
    for await (const chunk of reader.chunks(0)) {
      yield change(chunk);
    }
  }
  t.mock.method(snapshotStore, 'latest', async () => ({ snapshot: reader.snapshot, chunks, close }), { times: 1 });
  return close;
}

function isRejection(error: unknown): boolean {
  return error instanceof CorruptionError || error instanceof StorageError;
}

async function newestSnapshot(directory: string): Promise<string> {
  const names = (await readdir(`${directory}/snapshots`)).filter((name) => name.endsWith('.snapshot')).sort();
  return `${directory}/snapshots/${names.at(-1)}`;
}

/** The real file system, except that one kind of call fails with ENOSPC, or that a sync corrupts the last block. */
function fileSystemWith(fault: 'write' | 'sync' | 'rename' | 'corrupt'): FileSystem {
  const real = checkedFileSystem(systemFileSystem);
  const fail = (): Promise<never> => Promise.reject(Object.assign(new Error('no space'), { code: 'ENOSPC' }));
  return checkedFileSystem({
    ...real,
    ...(fault === 'rename' && { rename: fail }),
    openForWriting: async (path) => {
      const file = await real.openForWriting(path);
      const corrupt = async (): Promise<void> => file.write((await file.sizeBytes()) - 30, Buffer.from('corrupt'));
      return { ...file, ...(fault === 'corrupt' ? { sync: corrupt } : { [fault]: fail }) };
    },
  });
}
