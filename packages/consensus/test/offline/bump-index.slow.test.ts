import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { ConsensusClient } from '../../src/client/index.ts';
import { encodeRecovery } from '../../src/codec/session-bytes.ts';
import { COUNTER_MAX } from '../../src/core/ids.ts';
import { backupStorage } from '../../src/offline/backup.ts';
import { verifyStorage } from '../../src/offline/inspect.ts';
import { recoverQuorum } from '../../src/offline/recover-quorum.ts';
import { type RestoreOptions, restoreBackup } from '../../src/offline/restore.ts';
import { encodeRequest } from '../../src/rpc/methods.ts';
import { FileLogStore, FileSnapshotStore } from '../../src/storage/index.ts';
import { systemClock } from '../../src/system/system-ports.ts';
import { addressOf } from '../support/cluster.ts';
import { type KvNode, type Put, startOnDisk, Workspace, write } from './durable-cluster.ts';

/** Backs up a stopped node that has ten writes, as the file `backup`. */
async function prepareBackup(t: TestContext): Promise<Workspace> {
  const workspace = await Workspace.prepare(t);
  await workspace.stop(await workspace.single(10));
  await backupStorage({ directory: workspace.directory(1), file: workspace.at('backup') });
  return workspace;
}

async function restore(workspace: Workspace, name: string, options: Partial<RestoreOptions> = {}): Promise<string> {
  const directory = workspace.at(name);
  await restoreBackup({ file: workspace.at('backup'), directory, nodeId: 1, address: addressOf(1), ...options });
  return directory;
}

async function writeOne(node: KvNode): Promise<{ term: number; index: number }> {
  await node.propose({ key: 'probe', value: 1 });
  return node.metrics().lastApplied;
}

describe('after a recovery', () => {
  test('indexes and terms increase, even if a backup is restored twice or a restored cluster is restored again', async (t) => {
    const workspace = await prepareBackup(t);
    let last = { term: 0, index: 0 };
    const files = ['backup', 'backup', 'backup-1', 'backup-1', 'backup'];
    for (const [round, file] of files.entries()) {
      const directory = await restore(workspace, `restored-${round}`, { file: workspace.at(file) });
      const running = await workspace.start(1, { directory });
      assert.equal(running.state().get('k'), 10);
      assert.ok(running.node.metrics().lastApplied.index > last.index, `the index of round ${round}`);
      assert.ok(running.node.metrics().lastApplied.term > last.term, `the term of round ${round}`);
      await backupStorage({ directory, file: workspace.at(`backup-${round}`) });
      await write(running.node, 20, 'lost');
      last = await writeOne(running.node);
      await workspace.stop(running);
      assert.deepEqual((await verifyStorage({ directory })).issues, []);
    }
  });

  test('a feed position of the old cluster is rejected with COMPACTED, and atLeast does not wait for it', async (t) => {
    const workspace = await prepareBackup(t);
    const old = await workspace.start(1);
    await write(old.node, 20, 'lost');
    const position = await writeOne(old.node);
    await workspace.stop(old);
    const { node } = await workspace.start(1, { directory: await restore(workspace, 'restored') });
    assert.equal(await node.read(() => 'read', { consistency: { atLeast: position }, timeoutMs: 1000 }), 'read');
    await write(node, 40, 'new');
    for (const from of [1, position.index + 1]) {
      await assert.rejects(node.changes({ from }).next(), { code: 'COMPACTED' });
    }
    const { index } = await writeOne(node);
    assert.equal((await node.changes({ from: index }).next()).value.request.key, 'probe');
  });

  test('a session that the backup lacks is not mistaken for a new one', async (t) => {
    const workspace = await prepareBackup(t);
    const connect = (name: string): ConsensusClient<Put, number> => {
      const network = workspace.hub.network(name);
      const client = new ConsensusClient<Put, number>({ endpoints: [addressOf(1)], clusterName: 'test', network });
      t.after(() => client.close());
      return client;
    };
    const [oldClient, newClient] = [connect('old:1'), connect('new:1')];
    const old = await workspace.start(1);
    // Without a bump, both sessions would be registered at the same index.
    await write(old.node, 1);
    await oldClient.propose({ key: 'old', value: 1 });
    await workspace.stop(old);
    const { state } = await workspace.start(1, { directory: await restore(workspace, 'restored') });
    await newClient.propose({ key: 'new', value: 1 });
    await newClient.propose({ key: 'new', value: 2 });
    assert.equal(await oldClient.propose({ key: 'old', value: 3 }), 3);
    assert.equal(state().get('old'), 3);
  });

  test('recoverQuorum continues above what the lost majority had', async (t) => {
    const workspace = await Workspace.prepare(t);
    const [first, second, third] = await workspace.three();
    await workspace.stop(third);
    await write(first.node, 20);
    const position = await writeOne(first.node);
    await Promise.all([workspace.stop(first), workspace.stop(second)]);
    const { plan } = await recoverQuorum({ directory: workspace.directory(3), nodeId: 3 });
    assert.ok(plan.bumpIndex > position.index);
    const { node } = await workspace.start(3);
    assert.ok((await writeOne(node)).index > plan.bumpIndex);
    await assert.rejects(node.changes({ from: position.index + 1 }).next(), { code: 'COMPACTED' });
  });

  const interrupt = (): Promise<never> => Promise.reject(new Error('interrupted'));
  for (const [step, inject] of [
    ['the snapshot', (t: TestContext) => t.mock.method(FileSnapshotStore.prototype, 'create', interrupt)],
    ['the purge', (t: TestContext) => t.mock.method(FileLogStore.prototype, 'purge', interrupt)],
  ] as const) {
    for (const home of ['memory', 'disk']) {
      test(`a first start that fails at ${step} is completed by the next one, with the state in ${home}`, async (t) => {
        const workspace = await Workspace.prepare(t);
        const start = async (directory: string) => {
          if (home === 'disk') {
            return await startOnDisk(workspace, 1, directory);
          }
          const { node, state } = await workspace.start(1, { directory });
          return { node, valueAt: (key: string) => state().get(key) };
        };
        const old = await start(workspace.directory(1));
        await old.node.bootstrap();
        await write(old.node, 10);
        await old.node.raft.shutdown();
        await backupStorage({ directory: workspace.directory(1), file: workspace.at('backup') });
        const directory = await restore(workspace, 'restored', { bumpIndex: 5000 });
        const failing = inject(t);
        await assert.rejects(start(directory), /interrupted/);
        failing.mock.restore();
        for (const index of [5002, 5004]) {
          const { node, valueAt } = await start(directory);
          assert.deepEqual([valueAt('k'), (await writeOne(node)).index], [10, index]);
          await node.raft.shutdown();
        }
      });
    }
  }
});

describe('bumpIndex', () => {
  test('0 continues the log where it ends', async (t) => {
    const workspace = await prepareBackup(t);
    const { node } = await workspace.start(1, { directory: await restore(workspace, 'restored', { bumpIndex: 0 }) });
    assert.deepEqual((await node.changes({ from: 1 }).next()).value.request, { key: 'k', value: 1 });
  });

  test('is rejected if it, or the clock, is not above the last index or is too large', async (t) => {
    const workspace = await prepareBackup(t);
    for (const bumpIndex of [12, COUNTER_MAX]) {
      await assert.rejects(restore(workspace, 'restored', { bumpIndex }), /^RangeError: bumpIndex \d+ must be above/);
    }
    const directory = await restore(workspace, 'restored', { bumpIndex: (systemClock.wallMs() + 60_000) * 1000 });
    await workspace.stop(await workspace.start(1, { directory }));
    await backupStorage({ directory, file: workspace.at('future') });
    await assert.rejects(restore(workspace, 'again', { file: workspace.at('future') }), /correct the clock/);
  });

  test('cannot be proposed to a running cluster', async (t) => {
    const workspace = await Workspace.prepare(t);
    const { node } = await workspace.single(1);
    const request = encodeRequest('propose', { payload: encodeRecovery(5000) }, 1000);
    const answer = node.raft.runtime.server.handle(1, request, { signal: new AbortController().signal });
    await assert.rejects(answer, /only an offline recovery/);
  });
});
