import assert from 'node:assert/strict';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { runCommand } from '../../../cli/test/fake-terminal.ts';
import { openStateReader } from '../../../lmdb/src/index.ts';
import { compareStorages, recoverQuorum, verifyStorage } from '../../src/offline/index.ts';
import { startOnDisk, Workspace, write } from './durable-cluster.ts';

/** A stopped sole voter whose state on disk has five writes that its log has lost. */
async function afterLoss(t: TestContext): Promise<{ readonly workspace: Workspace; readonly directory: string }> {
  const workspace = await Workspace.prepare(t);
  const directory = workspace.directory(1);
  const segment = join(directory, 'log', '0000000001.log');
  const { node } = await startOnDisk(workspace, 1, directory);
  await node.bootstrap();
  await write(node, 1);
  const older = await readFile(segment);
  await write(node, 5);
  await node.shutdown();
  await writeFile(segment, older);
  return { workspace, directory };
}

describe('a directory whose log has lost entries', () => {
  test('is reported, and can be recovered with the writes that its state has', async (t) => {
    const { workspace, directory } = await afterLoss(t);
    const { issues } = await verifyStorage({ directory, openStateReader });
    assert.ok(issues.every(({ severity }) => severity === 'note'));
    assert.ok(issues.some(({ problem }) => problem.includes('may have lost acknowledged entries')));
    assert.equal((await compareStorages({ directories: [directory], openStateReader })).best?.mayHaveLostEntries, true);
    await recoverQuorum({ directory, nodeId: 1, openStateReader });
    const { node, valueAt } = await startOnDisk(workspace, 1, directory);
    await node.wait().state('leader');
    assert.equal(valueAt('k'), 5);
  });

  test('elects its only voter after accept-log-loss', async (t) => {
    const { workspace, directory } = await afterLoss(t);
    const accept = async (): Promise<number> => (await runCommand(['accept-log-loss', directory])).code;
    const waiting = await startOnDisk(workspace, 1, directory);
    await waiting.node
      .wait()
      .metrics(() => waiting.node.health().reasons.some(({ code }) => code === 'LOG_INCOMPLETE'));
    assert.equal(await accept(), 1, 'the directory is in use');
    await waiting.node.shutdown();
    assert.deepEqual([await accept(), await accept()], [0, 1]);
    const { node, valueAt } = await startOnDisk(workspace, 1, directory);
    await node.wait().state('leader');
    assert.equal(valueAt('k'), 5);
  });
});
