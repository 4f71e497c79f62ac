/** Going back to before a wrong request, with the earlier snapshot that a node keeps for that. */
import assert from 'node:assert/strict';
import { cp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { freeAddresses } from '../../../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../../../test/support/real-time.ts';
import { temporaryDirectory } from '../../../../../test/support/temporary-directory.ts';
import { until } from '../../../../../test/support/until.ts';
import { openStateReader } from '../../../../lmdb/src/index.ts';
import { FileLogStore } from '../../../src/adapters/storage/wal/file-log-store.ts';
import type { LogIndex } from '../../../src/core/ids.ts';
import { appBuilder } from '../../../src/features/app/index.ts';
import { inspectStorage, recoverQuorum, verifyStorage } from '../../../src/features/offline/index.ts';
import { startNode } from '../../../src/index.ts';
import { addressOf } from '../../support/cluster.ts';
import { backUp, contentOf, type Running, startOnDisk, Workspace, write } from './durable-cluster.ts';

const config = { snapshotLogsSinceLast: 20, maxInSnapshotLogToKeep: 0 };

/** Writes up to the next multiple of 20, and waits for the snapshot that is scheduled there. */
async function finishInterval({ node }: Running): Promise<LogIndex> {
  await write(node, 20 - (node.metrics().lastApplied.index % 20));
  const { lastApplied } = node.metrics();
  await node.wait().purged(lastApplied);
  return lastApplied.index;
}

async function put({ node }: Running, key: string, value = 1): Promise<LogIndex> {
  return (await node.clientWrite({ key, value })).logId.index;
}

async function undoableIndex(directory: string, nodeId = 1): Promise<LogIndex> {
  return (await recoverQuorum({ directory, nodeId, dryRun: true })).plan.undoableIndex;
}

/** Appends the entry at `index` to the log of a stopped node again, as a retry would. Returns the new index. */
async function appendCopy(directory: string, index: LogIndex): Promise<LogIndex> {
  const { identity, log } = await inspectStorage({ directory });
  const store = new FileLogStore({ directory: join(directory, 'log') });
  await store.open({ ...identity, newInstanceId: identity.instanceId });
  const [entry = assert.fail('the entry is missing')] = await store.read(index, index + 1, 1);
  const logId = { term: log.lastLogId.term, index: log.lastLogId.index + 1 };
  await store.append([{ ...entry, logId }]);
  await store.close();
  return logId.index;
}

describe('the undo of a typed command', () => {
  const { command, effect, define } = appBuilder(() => ({ names: new Set<string>() }));
  const notify = effect({ run: async () => undefined });
  const app = define({
    effects: { notify },
    commands: {
      add: command({ run: ({ names }, name: string) => void names.add(name) }),
      clear: command({
        run({ names }, _input: undefined, { emit }) {
          names.clear();
          emit(notify, undefined);
        },
      }),
    },
  });

  test('discards its retry, and the node starts although the log has the outcome of its effect', async (t) => {
    const [address = ''] = await freeAddresses(1);
    const directory = temporaryDirectory();
    const start = () => startNode({ id: 1, address, peers: [address], directory, app, config: REAL_TIME_CONFIG });
    const node = await start();
    t.after(() => node.shutdown());
    await node.commands.add('before');
    const skipEntry = node.metrics().lastApplied.index + 1;
    // The second call is appended before the first is applied, so it is in the log as a whole command.
    const clear = () => node.commands.clear(undefined, { idempotencyKey: 'once' });
    await Promise.all([clear(), node.commands.add('after'), clear()]);
    await until(async () => (await node.effects.list()).length === 0);
    await node.shutdown();

    const { plan } = await recoverQuorum({ directory, nodeId: 1, skipEntry });
    assert.deepEqual(plan.undo?.retryIndexes, [skipEntry + 2]);
    const recovered = await start();
    const names = await recovered.read((state) => [...state.names]).finally(() => recovered.shutdown());
    assert.deepEqual(names, ['before', 'after']);
  });
});

describe('the undo of a request', () => {
  for (const intervals of [0, 1, 3]) {
    for (const [option, expected] of [
      ['skipEntry', ['before', 'after']],
      ['endBefore', ['before']],
    ] as const) {
      test(`${option} works after ${intervals} scheduled snapshots, backups and restarts`, async (t) => {
        const workspace = await Workspace.prepare(t);
        const directory = workspace.directory(1);
        let running = await workspace.single(1, { config });
        for (let i = 0; i < intervals; i += 1) {
          await finishInterval(running);
        }
        // They share one entry.
        const [, index] = await Promise.all(['before', 'wrong', 'after'].map((key) => put(running, key)));
        for (const name of ['first', 'second']) {
          await backUp(running.node, directory, workspace.at(name));
          await put(running, 'after');
          await running.node.shutdown();
          running = await workspace.start(1, { config });
        }
        await running.node.shutdown();
        const original = await contentOf(join(directory, 'snapshots'));

        const { plan } = await recoverQuorum({ directory, nodeId: 1, [option]: index });
        assert.equal(plan.undo?.replayFromIndex, Math.max(0, intervals - 1) * 20 + 1);
        assert.deepEqual((await verifyStorage({ directory })).issues, []);
        running = await workspace.start(1, { config });
        assert.deepEqual([...running.state().keys()], ['k', ...expected]);
        await running.node.shutdown();

        const { originalDirectory } = plan.undo;
        assert.deepEqual(await contentOf(join(originalDirectory, 'snapshots')), original);
        assert.ok((await workspace.start(1, { directory: originalDirectory })).state().has('wrong'));
      });
    }
  }

  test('outlasts the scheduled snapshot that follows a backup', async (t) => {
    const workspace = await Workspace.prepare(t);
    const running = await workspace.single(1, { config });
    await finishInterval(running);
    const index = await put(running, 'wrong');
    await running.node.raft.trigger().snapshot();
    await finishInterval(running);
    assert.ok((await undoableIndex(workspace.directory(1))) <= index);
  });

  test('outlasts that snapshot also when the log is just below maxUndoLogBytes', async (t) => {
    const workspace = await Workspace.prepare(t);
    const running = await workspace.single(1, { config: { ...config, maxUndoLogBytes: 100_000 } });
    await finishInterval(running);
    const index = await put(running, 'x'.repeat(90_000));
    await running.node.raft.trigger().snapshot();
    await finishInterval(running);
    assert.ok((await undoableIndex(workspace.directory(1))) <= index);
  });

  test('refuses the registration of a session, and discards the retries of a request in it', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = workspace.directory(1);
    const running = await workspace.single(1);
    const { node } = running;
    await node.session().propose({ key: 'wrong', value: 1 });
    const { index } = node.metrics().lastApplied;
    await put(running, 'after');
    await node.shutdown();
    const retryIndex = await appendCopy(directory, index);
    await assert.rejects(recoverQuorum({ directory, nodeId: 1, skipEntry: index - 1 }), /the type 'registration'/);
    const { plan } = await recoverQuorum({ directory, nodeId: 1, skipEntry: index });
    assert.deepEqual(plan.undo?.retryIndexes, [retryIndex]);
    assert.deepEqual([...(await workspace.start(1)).state().keys()], ['k', 'after']);
  });

  test('can be repeated after a crash between the removals of the two snapshots', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = workspace.directory(1);
    const running = await workspace.single(1);
    await Promise.all(Array.from({ length: 1100 }, (_, value) => put(running, 'k', value)));
    const skipEntry = await put(running, 'wrong');
    await running.node.shutdown();
    await rm((await inspectStorage({ directory })).snapshots[0]?.path ?? '');
    await recoverQuorum({ directory, nodeId: 1, skipEntry });
    assert.deepEqual([...(await workspace.start(1)).state()], [['k', 1099]]);
  });

  test('can be repeated after a crash between the snapshots and the log', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = workspace.directory(1);
    const running = await workspace.single(1, { config });
    await finishInterval(running);
    await finishInterval(running);
    const skipEntry = await put(running, 'wrong');
    await running.node.shutdown();
    const { plan } = await recoverQuorum({ directory, nodeId: 1, skipEntry });
    await rm(join(directory, 'log'), { recursive: true });
    await cp(join(plan.undo?.originalDirectory ?? '', 'log'), join(directory, 'log'), { recursive: true });
    assert.equal((await verifyStorage({ directory })).isIntact, true);
    await recoverQuorum({ directory, nodeId: 1, skipEntry });
    assert.deepEqual([...(await workspace.start(1)).state().keys()], ['k']);
  });

  test('changes nothing if the entry is out of reach, or the earlier snapshot is corrupt', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = workspace.directory(1);
    const running = await workspace.single(1, { config });
    await finishInterval(running);
    await finishInterval(running);
    await running.node.shutdown();
    const path = join(directory, 'snapshots', 'earlier-snapshot');
    const bytes = await readFile(path);
    const at = bytes.readUInt32LE(16) + 10;
    await writeFile(path, bytes.fill(bytes.readUInt8(at) ^ 1, at, at + 1));
    const before = await contentOf(directory);
    await assert.rejects(recoverQuorum({ directory, nodeId: 1, skipEntry: 20 }), /only entries from 21 on.*backup/);
    await assert.rejects(recoverQuorum({ directory, nodeId: 1, skipEntry: 21 }), { code: 'CORRUPTION' });
    await assert.rejects(recoverQuorum({ directory, nodeId: 1, skipEntry: 21, endBefore: 21 }), TypeError);
    assert.deepEqual(await contentOf(directory), before);
  });

  test('points to backups for a state in LMDB, which keeps no earlier snapshot', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = workspace.directory(1);
    const { node } = await startOnDisk(workspace, 1, directory);
    await node.bootstrap();
    const { logId } = await node.clientWrite({ key: 'wrong', value: 1 });
    await node.raft.trigger().snapshot();
    await node.shutdown();
    assert.ok(!(await readdir(join(directory, 'snapshots'))).includes('earlier-snapshot'));
    await assert.rejects(
      recoverQuorum({ directory, nodeId: 1, skipEntry: logId.index, openStateReader }),
      /LMDB keeps no earlier snapshot: restore a backup/,
    );
  });
});

describe('the earlier snapshot', () => {
  test('is not replayed by a start, a new node, or a follower that is behind it', async (t) => {
    const workspace = await Workspace.prepare(t);
    const applied: unknown[] = [];
    const options = { config, onApply: (request: unknown) => applied.push(request) };
    let first = await workspace.single(5, { config });
    await first.node.shutdown();
    assert.equal((await inspectStorage({ directory: workspace.directory(1) })).log.firstIndex, 1);
    first = await workspace.start(1, options);
    assert.deepEqual(first.node.metrics().purged, first.node.metrics().snapshot);
    const second = await workspace.start(2, options);
    await first.node.addLearner(2, addressOf(2));
    await until(() => second.state().get('k') === 5);
    assert.deepEqual(applied, []);
  });

  test('does not stand in for a lost snapshot', async (t) => {
    const workspace = await Workspace.prepare(t);
    const running = await workspace.single(1, { config });
    await finishInterval(running);
    await finishInterval(running);
    await running.node.shutdown();
    const [latest] = (await inspectStorage({ directory: workspace.directory(1) })).snapshots;
    await rm(latest?.path ?? '');
    await assert.rejects(workspace.start(1, { config }), { code: 'CORRUPTION' });
  });

  test('makes a start replay the whole log only if an operator has removed it', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = workspace.directory(1);
    const running = await workspace.single(1);
    await Promise.all(Array.from({ length: 1100 }, (_, value) => put(running, 'k', value)));
    await running.node.shutdown();
    await rm((await inspectStorage({ directory })).snapshots[0]?.path ?? '');
    assert.equal((await verifyStorage({ directory })).nextStart?.problems[0]?.type, 'gap');
    await assert.rejects(workspace.start(1), { code: 'CORRUPTION', message: /remove snapshots\/earlier-snapshot/ });
    await rm(join(directory, 'snapshots', 'earlier-snapshot'));
    assert.equal((await workspace.start(1)).state().get('k'), 1099);
  });

  test('is given up by the source and the receivers of replaceState', async (t) => {
    const workspace = await Workspace.prepare(t);
    const nodes = await workspace.three();
    const [first] = nodes;
    const index = await put(first, 'wrong');
    for (const { node } of nodes) {
      await node.ensureLinearizable();
      await node.raft.trigger().snapshot();
    }
    assert.equal(await undoableIndex(workspace.directory(2), 2), 1);
    await first.node.replaceState({ from: 1, to: [2] });
    const later = await put(first, 'later');
    for (const running of nodes.toReversed()) {
      await running.node.shutdown();
    }
    for (const nodeId of [1, 2]) {
      const reach = await undoableIndex(workspace.directory(nodeId), nodeId);
      assert.ok(reach > index && reach <= later, `node ${nodeId} reaches ${reach}`);
    }
  });

  test('is given up with its log when that exceeds maxUndoLogBytes, counted across restarts', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = workspace.directory(1);
    const options = { config: { maxInSnapshotLogToKeep: 0, maxUndoLogBytes: 250_000 } };
    await (await workspace.single(1, options)).node.shutdown();
    const writeAndStop = async (bytes: number): Promise<LogIndex> => {
      const running = await workspace.start(1, options);
      const index = await put(running, 'x'.repeat(bytes));
      await running.node.shutdown();
      return index;
    };
    await writeAndStop(100_000);
    const second = await writeAndStop(100_000);
    assert.equal(await undoableIndex(directory), 1);
    await writeAndStop(100_000);
    assert.equal(await undoableIndex(directory), second + 1);
    const last = await writeAndStop(300_000);
    assert.equal(await undoableIndex(directory), last + 1);
    assert.equal((await inspectStorage({ directory })).log.lastPurged.index, last);
  });

  for (const [reason, changed] of [
    ['the disk is short', { minFreeDiskBytes: Number.MAX_SAFE_INTEGER }],
    ['maxUndoLogBytes is 0', { maxUndoLogBytes: 0 }],
  ] as const) {
    test(`is given up with its log when ${reason}, without waiting for the next snapshot`, async (t) => {
      const workspace = await Workspace.prepare(t);
      const directory = workspace.directory(1);
      await (await workspace.single(3, { config })).node.shutdown();
      assert.equal(await undoableIndex(directory), 1);
      const { node } = await workspace.start(1, { config: { ...config, ...changed } });
      const { snapshot } = node.metrics();
      await until(async () => (await inspectStorage({ directory })).log.lastPurged.index === snapshot.index);
      await until(async () => !(await readdir(join(directory, 'snapshots'))).includes('earlier-snapshot'));
      assert.equal(await undoableIndex(directory), snapshot.index + 1);
    });
  }

  test('is given up at the start without affecting the state or the last maxInSnapshotLogToKeep entries', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = workspace.directory(1);
    const options = { config: { maxInSnapshotLogToKeep: 3, maxUndoLogBytes: 0 } };
    await (await workspace.single(10)).node.shutdown();
    const { node } = await workspace.start(1, options);
    const { snapshot, purged } = node.metrics();
    assert.equal(purged.index, snapshot.index - 3);
    assert.deepEqual((await inspectStorage({ directory })).log.lastPurged, purged);
    await node.shutdown();
    assert.deepEqual((await verifyStorage({ directory })).issues, []);
    assert.equal((await workspace.start(1, options)).state().get('k'), 10);
  });
});
