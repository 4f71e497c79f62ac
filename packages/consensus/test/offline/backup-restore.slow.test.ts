import assert from 'node:assert/strict';
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { describe, test } from 'node:test';
import { CorruptionError, IdentityError, PeerRefusedError, StorageError } from '../../src/base/errors.ts';
import { backupStorage } from '../../src/offline/backup.ts';
import { inspectBackup } from '../../src/offline/backup-reader.ts';
import { inspectStorage, verifyStorage } from '../../src/offline/inspect.ts';
import { restoreBackup } from '../../src/offline/restore.ts';
import { addressOf } from '../support/cluster.ts';
import { compact, contentOf, Workspace, write } from './durable-cluster.ts';

/** The ID and address of the restored node. */
const NEW = { nodeId: 1, address: addressOf(1) };

describe('backupStorage and restoreBackup', () => {
  test('restore the snapshot and the entries, and replace old membership entries by blank ones', async (t) => {
    const workspace = await Workspace.prepare(t);
    const first = await workspace.single(30);
    await write(first.node, 12, 'in the snapshot');
    await compact(first.node);
    await workspace.start(2);
    await first.node.addVoter(2, addressOf(2));
    await write(first.node, 20);
    const { lastLogIndex, clusterId, instanceId } = first.node.metrics();
    await workspace.stop(first);
    const [directory, file] = [workspace.directory(1), workspace.at('backup')];
    const { header, sizeBytes } = await backupStorage({ directory, file });
    assert.equal(header.lastLogId.index, lastLogIndex);
    const content = await inspectBackup({ file });
    assert.deepEqual([content.header, content.sizeBytes], [header, sizeBytes]);
    assert.deepEqual(content.membership.membership.configs, [[1, 2]]);

    const restored = workspace.at('restored');
    const report = await restoreBackup({ file, directory: restored, ...NEW });
    assert.ok(report.blankedIndexes.length >= 2, String(report.blankedIndexes));
    assert.notEqual(report.identity.clusterId, clusterId);
    assert.notEqual(report.identity.instanceId, instanceId);
    assert.deepEqual((await verifyStorage({ directory: restored })).issues, []);
    const all = { fromIndex: 1, limit: 1000 };
    const after = await inspectStorage({ directory: restored, ...all });
    const before = await inspectStorage({ directory, ...all });
    for (const [i, entry] of before.entries.entries()) {
      const isMembership = entry.kind === 'membership';
      const { logId, kind, payload } = after.entries[i] ?? {};
      assert.deepEqual([logId, kind], [entry.logId, isMembership ? 'blank' : entry.kind]);
      if (!isMembership) {
        assert.deepEqual(payload, entry.payload);
      }
    }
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
    const [directory, file] = [workspace.directory(1), workspace.at('backup')];
    for (const running of all) {
      await workspace.stop(running);
    }
    await backupStorage({ directory, file });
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
      await backupStorage({ directory: workspace.directory(1), file: workspace.at(`backup-${i}`) });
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

  test('restore to an earlier index that the log still has', async (t) => {
    const workspace = await Workspace.prepare(t);
    const { node } = await workspace.single(20, { config: { maxInSnapshotLogToKeep: 1000 } });
    await node.raft.trigger().snapshot();
    await write(node, 25);
    const toIndex = node.metrics().lastApplied.index;
    await write(node, 30);
    await node.raft.trigger().snapshot();
    const directory = workspace.directory(1);
    const [late, file] = [workspace.at('late'), workspace.at('backup')];
    await backupStorage({ directory, file: late });
    const to = { directory: workspace.at('restored'), toIndex, ...NEW };
    await assert.rejects(restoreBackup({ file: late, ...to }), /from \d+ to \d+, not to \d+: .*backup --to-index/);
    await assert.rejects(backupStorage({ directory, file, toIndex: 10_000 }), /does not reach entry 10000/);
    await backupStorage({ directory, file, toIndex });
    const { lastLogId } = await restoreBackup({ file, ...to });
    assert.equal(lastLogId.index, toIndex + 2);
    await node.raft.shutdown();
    assert.deepEqual((await verifyStorage({ directory: to.directory })).issues, []);
    const restored = await workspace.start(1, { directory: to.directory });
    await restored.node.wait().state('leader');
    assert.equal(restored.state().get('k'), 25);
  });

  test('skip a corrupt newest snapshot if the log reaches back to the previous one', async (t) => {
    const workspace = await Workspace.prepare(t);
    const config = { maxInSnapshotLogToKeep: 1000 };
    const running = await workspace.single(20, { config });
    await running.node.raft.trigger().snapshot();
    await write(running.node, 25);
    await running.node.raft.trigger().snapshot();
    await write(running.node, 27);
    await workspace.stop(running);
    const directory = workspace.directory(1);
    await flipByteOfNewestSnapshot(directory);
    const { header } = await backupStorage({ directory, file: workspace.at('backup') });
    assert.equal(header.snapshot?.meta.lastLogId.index, 22);
    await restoreBackup({ file: workspace.at('backup'), directory: workspace.at('restored'), ...NEW });
    const restored = await workspace.start(1, { directory: workspace.at('restored') });
    assert.equal(restored.state().get('k'), 27);
    assert.deepEqual(
      (await readdir(workspace.path)).filter((name) => name.includes('partial')),
      [],
    );
  });

  test('reject a backup if no intact snapshot covers the purged entries', async (t) => {
    const workspace = await Workspace.prepare(t);
    const running = await workspace.single(20);
    await compact(running.node);
    await write(running.node, 5);
    await workspace.stop(running);
    const directory = workspace.directory(1);
    await flipByteOfNewestSnapshot(directory);
    await assert.rejects(backupStorage({ directory, file: workspace.at('backup') }), (error) => {
      return error instanceof CorruptionError && /no intact snapshot .* covers entries 1 to 22/.test(error.message);
    });
    assert.deepEqual(await readdir(workspace.path), ['node-1']);
  });

  test('reject any corruption of a backup file, and leave no directory behind', async (t) => {
    const workspace = await Workspace.prepare(t);
    const running = await workspace.single(20);
    await compact(running.node);
    await write(running.node, 20);
    await workspace.stop(running);
    const [directory, file, corrupt] = [workspace.directory(1), workspace.at('backup'), workspace.at('corrupt')];
    await backupStorage({ directory, file });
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
    await writeFile(corrupt, bytes.subarray(0, -30));
    await assert.rejects(restoreBackup({ file: corrupt, directory: workspace.at('restored'), ...NEW }), isRejection);
    assert.deepEqual((await readdir(workspace.path)).sort(), ['backup', 'corrupt', 'node-1']);
  });

  test('return a report and write nothing in a dry run', async (t) => {
    const workspace = await Workspace.prepare(t);
    const running = await workspace.single(20);
    await compact(running.node);
    await write(running.node, 3);
    await workspace.stop(running);
    const [directory, file] = [workspace.directory(1), workspace.at('backup')];
    const before = await contentOf(directory);
    const planned = await backupStorage({ directory, file, dryRun: true });
    const made = await backupStorage({ directory, file });
    assert.deepEqual({ ...planned.header, createdMs: 0 }, { ...made.header, createdMs: 0 });
    assert.ok(Math.abs(planned.sizeBytes - made.sizeBytes) < 1024, `${planned.sizeBytes}, ${made.sizeBytes}`);
    assert.deepEqual(await contentOf(directory), before);
    const restored = workspace.at('restored');
    const dry = await restoreBackup({ file, directory: restored, ...NEW, dryRun: true });
    assert.equal(dry.lastLogId.index, made.header.lastLogId.index + 2);
    assert.deepEqual((await readdir(workspace.path)).sort(), ['backup', 'node-1']);
  });

  test('never overwrite an existing file or directory', async (t) => {
    const workspace = await Workspace.prepare(t);
    await workspace.stop(await workspace.single(5));
    const [directory, file] = [workspace.directory(1), workspace.at('backup')];
    await backupStorage({ directory, file });
    await assert.rejects(backupStorage({ directory, file }), (error) => {
      return error instanceof StorageError && /already exists/.test(error.message);
    });
    await assert.rejects(backupStorage({ directory, file: workspace.at('no/such/place') }), StorageError);
    await assert.rejects(restoreBackup({ file, directory, ...NEW }), (error) => {
      return error instanceof StorageError && /not empty/.test(error.message);
    });
    await assert.rejects(restoreBackup({ file: directory, directory: workspace.at('x'), ...NEW }), StorageError);
    await assert.rejects(restoreBackup({ file, directory: workspace.at('x'), nodeId: 0, address: 'a:1' }), RangeError);
    await assert.rejects(restoreBackup({ file, directory: workspace.at('x'), nodeId: 1, address: ' ' }), TypeError);
  });

  test('reject with the abort reason, and leave nothing behind', async (t) => {
    const workspace = await Workspace.prepare(t);
    const running = await workspace.single(20);
    await compact(running.node);
    await workspace.stop(running);
    const [directory, file] = [workspace.directory(1), workspace.at('backup')];
    const reason = new Error('enough');
    const signal = AbortSignal.abort(reason);
    await assert.rejects(backupStorage({ directory, file, signal }), reason);
    assert.deepEqual(await readdir(workspace.path), ['node-1']);
    await backupStorage({ directory, file });
    await assert.rejects(restoreBackup({ file, directory: workspace.at('restored'), ...NEW, signal }), reason);
    assert.deepEqual((await readdir(workspace.path)).sort(), ['backup', 'node-1']);
  });

  test('reject a node without committed entries, and can rename the cluster', async (t) => {
    const workspace = await Workspace.prepare(t);
    await workspace.stop(await workspace.start(1));
    await assert.rejects(
      backupStorage({ directory: workspace.directory(1), file: workspace.at('backup') }),
      StorageError,
    );
    await workspace.stop(await workspace.single(3, { directory: workspace.at('other') }));
    await backupStorage({ directory: workspace.at('other'), file: workspace.at('backup') });
    const directory = workspace.at('restored');
    await restoreBackup({ file: workspace.at('backup'), directory, ...NEW, clusterName: 'renamed' });
    await assert.rejects(workspace.start(1, { directory }), IdentityError);
    const { node } = await workspace.start(1, { directory, config: { clusterName: 'renamed' } });
    await node.wait().state('leader');
  });
});

function isRejection(error: unknown): boolean {
  return error instanceof CorruptionError || error instanceof StorageError;
}

async function flipByteOfNewestSnapshot(directory: string): Promise<void> {
  const names = (await readdir(`${directory}/snapshots`)).filter((name) => name.endsWith('.snapshot')).sort();
  const path = `${directory}/snapshots/${names.at(-1)}`;
  const bytes = await readFile(path);
  const at = bytes.byteLength - 30;
  bytes[at] = (bytes[at] ?? 0) ^ 4;
  await writeFile(path, bytes);
}
