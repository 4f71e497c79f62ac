import assert from 'node:assert/strict';
import { test } from 'node:test';
import { openDurableStorage } from '../../src/adapters/storage/data-directory.ts';
import { CorruptionError } from '../../src/base/errors.ts';
import { blankEntry } from '../../src/core/entry.ts';
import { logId } from '../../src/core/ids.ts';
import { backUpNode } from '../../src/offline/node-backup.ts';
import { recoverQuorum } from '../../src/offline/recover-quorum.ts';
import { restoreBackup } from '../../src/offline/restore.ts';
import { addressOf } from '../support/cluster.ts';
import { type Running, Workspace } from './durable-cluster.ts';

const LAST_TERM = Number.MAX_SAFE_INTEGER;

/** Creates a stopped single node whose hard state, and optionally its last entry, has the last possible term. */
async function exhaustTerms(workspace: Workspace, isLogToo: boolean): Promise<void> {
  const running = await workspace.single(5);
  const { lastLogIndex } = running.node.metrics();
  await backUpNode(running.node, { file: workspace.at('backup') });
  await workspace.stop(running);
  const { logStore, close } = await openDurableStorage({ directory: workspace.directory(1) });
  await logStore.open({ nodeId: 1, clusterName: 'test', newInstanceId: 'unused' });
  await logStore.saveHardState({ term: LAST_TERM, votedFor: null, promiseMs: 0, lostUpTo: null });
  if (isLogToo) {
    await logStore.append([blankEntry(logId(LAST_TERM, lastLogIndex + 1), 0)]);
  }
  await close();
}

async function assertServes(running: Running): Promise<void> {
  await running.node.wait().state('leader');
  assert.equal(running.state().get('k'), 5);
  await running.node.propose({ key: 'k', value: 6 });
  assert.equal(running.state().get('k'), 6);
}

test('a node with an exhausted term fails to start, and recoverQuorum repairs it', async (t) => {
  const workspace = await Workspace.prepare(t);
  await exhaustTerms(workspace, false);
  await assert.rejects(workspace.start(1), (error) => {
    return (
      error instanceof CorruptionError &&
      /term 9007199254740991, the last possible one.*recover-quorum/.test(error.message)
    );
  });
  const { plan } = await recoverQuorum({ directory: workspace.directory(1), nodeId: 1 });
  assert.equal(plan.after.hardState.term, plan.bumpIndex / 1000 + 1);
  await assertServes(await workspace.start(1));
});

test('a log with entries of the last possible term is repaired by restoring a backup', async (t) => {
  const workspace = await Workspace.prepare(t);
  await exhaustTerms(workspace, true);
  await assert.rejects(recoverQuorum({ directory: workspace.directory(1), nodeId: 1 }), /restore a backup/);
  const directory = workspace.at('restored');
  await restoreBackup({ file: workspace.at('backup'), directory, nodeId: 1, address: addressOf(1) });
  await assertServes(await workspace.start(1, { directory }));
});
