/** Logs, snapshots and states that do not belong together. */

import assert from 'node:assert/strict';
import { mkdir, readdir, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { openStateReader } from '../../../lmdb/src/index.ts';
import { verifyStorage } from '../../src/offline/inspect.ts';
import { backUpNode } from '../../src/offline/node-backup.ts';
import { restoreBackup } from '../../src/offline/restore.ts';
import { addressOf } from '../support/cluster.ts';
import { compact, startOnDisk, Workspace, write } from './durable-cluster.ts';

describe('a node whose log has lost all its files', () => {
  test('fails to start, changes nothing, and has all its writes once the files are put back', async (t) => {
    const workspace = await Workspace.prepare(t);
    const [directory, aside] = [workspace.directory(1), workspace.at('aside')];
    const log = join(directory, 'log');
    await workspace.stop(await workspace.single(5));
    const rejection = { code: 'CORRUPTION', message: /all files in .*log are missing.*: put them back, or empty/ };
    await rename(log, aside);
    await assert.rejects(workspace.start(1), rejection);
    await mkdir(log);
    await assert.rejects(workspace.start(1), rejection);
    assert.deepEqual(await readdir(log), []);
    await rename(aside, log);
    const { node, state } = await workspace.start(1);
    assert.equal(await node.read(() => state().get('k')), 5);
  });

  test('is reported as corrupt by the offline tools, not as a wrong path or an empty log', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = workspace.directory(1);
    await workspace.stop(await workspace.single(5));
    const rejection = { code: 'CORRUPTION', message: /all files in .*log are missing/ };
    await rename(join(directory, 'log', '0000000001.log'), join(directory, 'log', '0000000001.log.1'));
    await assert.rejects(verifyStorage({ directory }), rejection);
    await rm(join(directory, 'log'), { recursive: true });
    await assert.rejects(verifyStorage({ directory }), rejection);
  });
});

describe('a node with data that belongs to another log', () => {
  test('rejects its own snapshots after its log was deleted', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = workspace.directory(1);
    const before = await workspace.single(5);
    await compact(before.node);
    await workspace.stop(before);
    await rm(join(directory, 'log'), { recursive: true });
    await rm(join(directory, 'begun.json'));
    await assert.rejects(workspace.start(1), { code: 'IDENTITY', message: /delete this node's data and add it/ });
    const { issues } = await verifyStorage({ directory });
    assert.match(issues[0]?.problem ?? '', /belongs to node 1 of cluster 'test', store/);
    // It keeps rejecting them, and starts as a new node once the directory is removed.
    await assert.rejects(workspace.start(1), { code: 'IDENTITY' });
    await rm(directory, { recursive: true });
    const { node } = await workspace.start(1);
    assert.equal(node.isInitialized(), false);
  });

  test('rejects a state from before a restore, on the restored node and on one that joins it', async (t) => {
    const workspace = await Workspace.prepare(t);
    const [oldState, file, restored] = [workspace.at('old-state'), workspace.at('backup'), workspace.at('restored')];
    const old = await startOnDisk(workspace, 1, workspace.directory(1), oldState);
    await old.node.bootstrap();
    await write(old.node, 5);
    await backUpNode(old.node, { file });
    await write(old.node, 9);
    await old.node.shutdown();
    await restoreBackup({ file, directory: restored, nodeId: 1, address: addressOf(1) });

    const foreign = { code: 'IDENTITY', message: /old-state belongs to .* remove .*old-state/ };
    await assert.rejects(startOnDisk(workspace, 1, restored, oldState), foreign);
    await assert.rejects(startOnDisk(workspace, 2, workspace.directory(2), oldState), foreign);
    const { node, valueAt } = await startOnDisk(workspace, 1, restored);
    await node.wait().state('leader');
    assert.equal(valueAt('k'), 5);
    const second = await startOnDisk(workspace, 2, workspace.directory(2));
    await node.addVoter(2, addressOf(2));
    await second.node.wait().appliedIndexAtLeast(node.metrics().lastLogIndex);
    assert.equal(second.valueAt('k'), 5);
  });

  test("accepts a state that it installed from a peer's snapshot", async (t) => {
    const workspace = await Workspace.prepare(t);
    const { node } = await startOnDisk(workspace, 1, workspace.directory(1));
    await node.bootstrap();
    await write(node, 5);
    await compact(node);
    const joined = await startOnDisk(workspace, 2, workspace.directory(2));
    await node.addLearner(2, addressOf(2), { blocking: true });
    await joined.node.shutdown();
    const again = await startOnDisk(workspace, 2, workspace.directory(2));
    assert.equal(again.valueAt('k'), 5);
    assert.deepEqual((await verifyStorage({ directory: workspace.directory(2), openStateReader })).issues, []);
  });
});
