import assert from 'node:assert/strict';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { openStateReader } from '../../../lmdb/src/index.ts';
import { inspectStorage, verifyStorage } from '../../src/offline/inspect.ts';
import { backUpNode } from '../../src/offline/node-backup.ts';
import { compareStorages, recoverQuorum } from '../../src/offline/recover-quorum.ts';
import { restoreBackup } from '../../src/offline/restore.ts';
import { addressOf } from '../support/cluster.ts';
import { compact, contentOf, startOnDisk, Workspace, write } from './durable-cluster.ts';

describe('an on-disk state', () => {
  test('is inspected and verified, and is rebuilt from a backup', async (t) => {
    const workspace = await Workspace.prepare(t);
    const [directory, file, restored] = [workspace.directory(1), workspace.at('backup'), workspace.at('restored')];
    const first = await startOnDisk(workspace, 1, directory);
    await first.node.bootstrap();
    await write(first.node, 10);
    await compact(first.node);
    await write(first.node, 12);
    await backUpNode(first.node, { file });
    await first.node.shutdown();
    const content = await contentOf(directory);
    const { stateApplied, log } = await inspectStorage({ directory, openStateReader });
    assert.deepEqual(stateApplied, log.lastLogId);
    const report = await verifyStorage({ directory, openStateReader });
    // The key, and the records with the cluster version, the secret and the budget.
    assert.deepEqual([report.issues, report.stateRowCount], [[], 4]);
    assert.deepEqual(await contentOf(directory), content);

    await restoreBackup({ file, directory: restored, nodeId: 7, address: addressOf(7) });
    const { node, valueAt } = await startOnDisk(workspace, 7, restored);
    await node.wait().state('leader');
    assert.equal(valueAt('k'), 12);
    const second = await startOnDisk(workspace, 1, workspace.at('new'));
    await node.addVoter(1, addressOf(1));
    await write(node, 13);
    await second.node.wait().appliedIndexAtLeast(node.metrics().lastLogIndex);
    assert.equal(second.valueAt('k'), 13);
  });

  test('is never ignored: without openStateReader, verify and recoverQuorum reject', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = workspace.directory(1);
    const { node } = await startOnDisk(workspace, 1, directory);
    await node.bootstrap();
    await node.shutdown();
    const expected = { code: 'STORAGE', message: /pass openStateReader from zlayer-consensus-lmdb/ };
    await assert.rejects(verifyStorage({ directory }), expected);
    await assert.rejects(recoverQuorum({ directory, nodeId: 1 }), expected);
  });

  test('with a corrupt row is neither chosen as the survivor nor recovered', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = workspace.directory(1);
    const { node } = await startOnDisk(workspace, 1, directory);
    await node.bootstrap();
    await node.propose({ key: 'intact key', value: 1 });
    await node.shutdown();
    const path = join(directory, 'state', 'state-1', 'data.mdb');
    await writeFile(path, (await readFile(path, 'latin1')).replaceAll('intact key', 'intact kez'), 'latin1');
    const content = await contentOf(directory);

    const { best, storages } = await compareStorages({ directories: [directory], openStateReader });
    assert.equal(best, null);
    assert.match(storages[0]?.problem ?? '', /intact kez.* is corrupt/);
    await assert.rejects(recoverQuorum({ directory, nodeId: 1, openStateReader }), { code: 'CORRUPTION' });
    assert.deepEqual(await contentOf(directory), content);
  });

  test('covers purged entries if no snapshot does', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = workspace.directory(1);
    const { node } = await startOnDisk(workspace, 1, directory);
    await node.bootstrap();
    await write(node, 10);
    await compact(node);
    await node.shutdown();
    await workspace.removeSnapshots(directory);
    assert.deepEqual((await verifyStorage({ directory, openStateReader })).issues, []);
  });
});
