import assert from 'node:assert/strict';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { runCli } from '../../src/cli/run-cli.ts';
import { compareStorages, recoverQuorum, verifyStorage } from '../../src/offline/index.ts';
import { fakeTerminal } from '../cli/fake-terminal.ts';
import { Ground, startOnDisk, write } from './durable-cluster.ts';

/** A stopped sole voter whose state on disk has five writes that its log has lost. */
async function afterLoss(t: TestContext): Promise<{ readonly ground: Ground; readonly directory: string }> {
  const ground = await Ground.prepare(t);
  const directory = ground.directory(1);
  const segment = join(directory, 'log', '0000000001.log');
  const { node } = await startOnDisk(ground, 1, directory);
  await node.bootstrap();
  await write(node, 1);
  const older = await readFile(segment);
  await write(node, 5);
  await node.shutdown();
  await writeFile(segment, older);
  return { ground, directory };
}

describe('a directory whose log has lost entries', () => {
  test('is reported, and can be recovered with the writes that its state has', async (t) => {
    const { ground, directory } = await afterLoss(t);
    const { findings } = await verifyStorage({ directory });
    assert.ok(findings.every(({ severity }) => severity === 'note'));
    assert.ok(findings.some(({ problem }) => problem.includes('may have lost acknowledged entries')));
    assert.equal((await compareStorages({ directories: [directory] })).best?.mayHaveLostEntries, true);
    await recoverQuorum({ directory, nodeId: 1 });
    const { node, valueAt } = await startOnDisk(ground, 1, directory);
    await node.wait(5000).state('leader');
    assert.equal(valueAt('k'), 5);
  });

  test('elects its only voter after accept-log-loss', async (t) => {
    const { ground, directory } = await afterLoss(t);
    const accept = (): Promise<number> =>
      runCli(['accept-log-loss', directory], { terminal: fakeTerminal(), signal: new AbortController().signal });
    const waiting = await startOnDisk(ground, 1, directory);
    await waiting.node
      .wait(5000)
      .metrics(() => waiting.node.health().reasons.some(({ code }) => code === 'LOG_INCOMPLETE'));
    assert.equal(await accept(), 1, 'the directory is in use');
    await waiting.node.shutdown();
    assert.deepEqual([await accept(), await accept()], [0, 1]);
    const { node, valueAt } = await startOnDisk(ground, 1, directory);
    await node.wait(5000).state('leader');
    assert.equal(valueAt('k'), 5);
  });
});
