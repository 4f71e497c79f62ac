import assert from 'node:assert/strict';
import { cp } from 'node:fs/promises';
import { describe, type TestContext, test } from 'node:test';
import { openStateReader } from '../../../lmdb/src/index.ts';
import { FileLogStore, FileSnapshotStore } from '../../src/adapters/storage/index.ts';
import { systemClock } from '../../src/base/system/system-ports.ts';
import { ConsensusClient } from '../../src/client/index.ts';
import { encodeRequest } from '../../src/codec/rpc/methods.ts';
import { encodeRecovery } from '../../src/codec/session-bytes.ts';
import { COUNTER_MAX } from '../../src/core/ids.ts';
import { verifyStorage } from '../../src/offline/inspect.ts';
import { backUpNode } from '../../src/offline/node-backup.ts';
import { recoverQuorum } from '../../src/offline/recover-quorum.ts';
import { type RestoreOptions, restoreBackup } from '../../src/offline/restore.ts';
import { addressOf } from '../support/cluster.ts';
import { compact, type DiskNode, type KvNode, type Put, startOnDisk, Workspace, write } from './durable-cluster.ts';

/** Backs up a node that has ten writes as the file `backup`, and stops it. */
async function prepareBackup(t: TestContext): Promise<Workspace> {
  const workspace = await Workspace.prepare(t);
  const running = await workspace.single(10);
  await backUpNode(running.node, { file: workspace.at('backup') });
  await workspace.stop(running);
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

async function startIn(home: string, workspace: Workspace, id: number, directory: string): Promise<DiskNode> {
  if (home === 'disk') {
    return await startOnDisk(workspace, id, directory);
  }
  const { node, state } = await workspace.start(id, { directory });
  return { node, valueAt: (key) => state().get(key) };
}

test('a restore under a fast clock does not move the time of the log', async (t) => {
  const workspace = await prepareBackup(t);
  const fastMs = systemClock.wallMs() + 365 * 86_400_000;
  const now = t.mock.method(Date, 'now', () => fastMs);
  const directory = await restore(workspace, 'restored');
  now.mock.restore();
  const { node } = await workspace.start(1, { directory });
  await writeOne(node);
  assert.ok(node.metrics().clockSkewMs < 86_400_000);
});

describe('a copy of a stopped directory', () => {
  for (const home of ['memory', 'disk']) {
    for (const peerIds of [[], [2, 3]]) {
      test(`is recovered with all writes and higher counters: ${peerIds.length} peers, state in ${home}`, async (t) => {
        const workspace = await Workspace.prepare(t);
        const start = async (id: number) => (await startIn(home, workspace, id, workspace.directory(id))).node;
        const [first, peers] = [await start(1), await Promise.all(peerIds.map(start))];
        await first.bootstrap();
        for (const id of peerIds) {
          await first.addVoter(id, addressOf(id));
        }
        await write(first, 5, 'in the snapshot');
        await compact(first);
        await write(first, 7, 'in the log');
        await Promise.all([first, ...peers].map(({ raft }) => raft.shutdown()));
        const directory = workspace.at('copy');
        await cp(workspace.directory(1), directory, { recursive: true });

        const [original, others] = await Promise.all([start(1), Promise.all(peerIds.map(start))]);
        await write(original, 20, 'lost');
        const lost = await writeOne(original);
        await Promise.all([original, ...others].map(({ raft }) => raft.shutdown()));

        await recoverQuorum({ directory, nodeId: 1, openStateReader });
        const { node, valueAt } = await startIn(home, workspace, 1, directory);
        const next = await writeOne(node);
        assert.deepEqual(['in the snapshot', 'in the log', 'lost'].map(valueAt), [5, 7, undefined]);
        assert.ok(next.index > lost.index && next.term > lost.term);
      });
    }
  }

  test('gets higher counters than the original if it was made between a restore and the first start', async (t) => {
    const workspace = await prepareBackup(t);
    const directory = workspace.at('copy');
    const restored = await restore(workspace, 'restored', { bumpIndex: 5000 });
    await cp(restored, directory, { recursive: true });
    const original = await workspace.start(1, { directory: restored });
    const lost = await writeOne(original.node);
    await workspace.stop(original);

    await assert.rejects(recoverQuorum({ directory, nodeId: 1, bumpIndex: 5000 }), /must be above .* 5000/);
    await recoverQuorum({ directory, nodeId: 1 });
    const { node, state } = await workspace.start(1, { directory });
    const next = await writeOne(node);
    assert.equal(state().get('k'), 10);
    assert.ok(next.index > lost.index && next.term > lost.term);
  });
});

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
      await backUpNode(running.node, { file: workspace.at(`backup-${round}`) });
      await write(running.node, 20, 'lost');
      last = await writeOne(running.node);
      await workspace.stop(running);
      assert.deepEqual((await verifyStorage({ directory })).issues, []);
    }
  });

  test('a position of the old cluster is purged, and atLeast does not wait for it', async (t) => {
    const workspace = await prepareBackup(t);
    const old = await workspace.start(1);
    await write(old.node, 20, 'lost');
    const position = await writeOne(old.node);
    await workspace.stop(old);
    const { node } = await workspace.start(1, { directory: await restore(workspace, 'restored') });
    assert.equal(await node.read(() => 'read', { consistency: { atLeast: position }, timeoutMs: 1000 }), 'read');
    await write(node, 40, 'new');
    assert.ok(node.metrics().purged.index > position.index);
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
    assert.ok(node.metrics().purged.index > position.index);
  });

  const interrupt = (): Promise<never> => Promise.reject(new Error('interrupted'));
  for (const [step, inject] of [
    ['the snapshot', (t: TestContext) => t.mock.method(FileSnapshotStore.prototype, 'create', interrupt)],
    ['the purge', (t: TestContext) => t.mock.method(FileLogStore.prototype, 'purge', interrupt)],
  ] as const) {
    for (const home of ['memory', 'disk']) {
      test(`a first start that fails at ${step} is completed by the next one, with the state in ${home}`, async (t) => {
        const workspace = await Workspace.prepare(t);
        const start = (directory: string) => startIn(home, workspace, 1, directory);
        const old = await start(workspace.directory(1));
        await old.node.bootstrap();
        await write(old.node, 10);
        await backUpNode(old.node, { file: workspace.at('backup') });
        await old.node.raft.shutdown();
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
    assert.equal((await writeOne(node)).index, 15);
  });

  test('is rejected if it, or the clock, is not above the last index or is too large', async (t) => {
    const workspace = await prepareBackup(t);
    for (const bumpIndex of [12, COUNTER_MAX]) {
      await assert.rejects(restore(workspace, 'restored', { bumpIndex }), /^RangeError: bumpIndex \d+ must be above/);
    }
    const directory = await restore(workspace, 'restored', { bumpIndex: (systemClock.wallMs() + 60_000) * 1000 });
    await backUpNode((await workspace.start(1, { directory })).node, { file: workspace.at('future') });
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
