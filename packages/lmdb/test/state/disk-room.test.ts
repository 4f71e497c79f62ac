/** Nodes with states in LMDB, on disks that have a limited size. */
import assert from 'node:assert/strict';
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { MemHub } from '../../../consensus/src/adapters/network/memory/index.ts';
import { openDurableStorage } from '../../../consensus/src/adapters/storage/data-directory.ts';
import { CorruptionError } from '../../../consensus/src/base/errors.ts';
import { ConsensusNodeBuilder } from '../../../consensus/src/node/consensus-node-builder.ts';
import { LmdbStateMachine } from '../../src/store/lmdb-state-machine.ts';
import { makeDirectory } from './state-kit.ts';

/** The approximate size of the state, and of its snapshot. */
const STATE_BYTES = 1_000_000;

/** Starts a node that has `disk.bytes` for its snapshot directory. */
async function startNode(context: TestContext, id = 1, hub = new MemHub(), directory = makeDirectory(context)) {
  const storage = await openDurableStorage({ directory });
  const folder = join(directory, 'snapshots');
  const disk = { bytes: 100 * STATE_BYTES };
  const files = (): string[] => readdirSync(folder).filter((name) => /\.(snapshot|backup)$/.test(name));
  storage.snapshotStore.freeBytes = async () =>
    files().reduce(
      (free, name) => free - (statSync(join(folder, name), { throwIfNoEntry: false })?.size ?? 0),
      disk.bytes,
    );
  const machine = new LmdbStateMachine<number, void>({
    directory: storage.stateDirectory,
    apply(transaction, rows) {
      for (let row = 0; row < rows; row += 1) {
        transaction.table('files').put(row, 'x'.repeat(4000));
      }
    },
  });
  const node = await new ConsensusNodeBuilder<number, void>(id, `a:${id}`)
    .withConfig({ minFreeDiskBytes: 1000 })
    .buildWith(storage, machine, hub.network(`a:${id}`));
  context.after(() => node.shutdown());
  const reports = async (code: string, isExpected = true): Promise<void> => {
    const { health, waiters } = node.raft.runtime;
    assert.ok(await waiters.until(() => health.isStated(code) === isExpected, 20_000), code);
  };
  return { node, machine, disk, files, reports, hub, directory };
}

/** The node has a snapshot, a newer state, and room for only one and a half copies. */
async function withOutdatedSnapshot(context: TestContext) {
  const running = await startNode(context);
  const { node, disk } = running;
  await node.bootstrapIfNeeded({
    peers: [node.address],
    clusterState: () => (node.isInitialized() ? 'existing' : 'new'),
  });
  await node.propose(STATE_BYTES / 4000);
  await node.raft.trigger().snapshot();
  await node.propose(1);
  disk.bytes = 1.5 * STATE_BYTES;
  return running;
}

test('an outdated snapshot makes room for the next, and the node warns that room is short', async (context) => {
  const { node, disk, files, reports } = await withOutdatedSnapshot(context);
  const before = files();
  await reports('NO_SPACE_FOR_COPY');
  assert.ok(node.health().ready);
  await node.raft.trigger().snapshot();
  assert.deepEqual([files().length, files()[0] === before[0]], [1, false]);
  disk.bytes = 5 * STATE_BYTES;
  await reports('NO_SPACE_FOR_COPY', false);
});

test('an outdated snapshot stays if the state cannot be read', async (context) => {
  const { node, machine, files } = await withOutdatedSnapshot(context);
  const before = files();
  const snapshot = machine.snapshot.bind(machine);
  machine.snapshot = async (...args) => {
    const view = await snapshot(...args);
    const next = (): Promise<never> => Promise.reject(new CorruptionError('a row is damaged'));
    return Object.assign(view, { chunks: () => ({ [Symbol.asyncIterator]: () => ({ next }) }) });
  };
  await assert.rejects(node.raft.trigger().snapshot());
  assert.deepEqual(files(), before);
});

test('nothing is deleted if that would not make enough room, and a backup never is', async (context) => {
  const { node, disk, files } = await withOutdatedSnapshot(context);
  disk.bytes = 100 * STATE_BYTES;
  await node.raft.runtime.snapshots.saveState();
  await node.propose(1);
  disk.bytes = 1.5 * STATE_BYTES;
  const before = files();
  await assert.rejects(node.raft.trigger().snapshot(), { code: 'SNAPSHOT', message: /free up disk space/ });
  assert.deepEqual([files(), before.length], [before, 2]);
});

test('a node refuses a snapshot whose restore would not fit, and installs it once there is room', async (context) => {
  const leader = await withOutdatedSnapshot(context);
  leader.disk.bytes = 100 * STATE_BYTES;
  const { node, disk, files, reports } = await startNode(context, 2, leader.hub);
  disk.bytes = 1.5 * STATE_BYTES;
  const adding = leader.node.addLearner(2, node.address, { timeoutMs: 60_000 });
  await reports('SNAPSHOT_REFUSED');
  assert.deepEqual([files(), node.signal.aborted], [[], false]);
  disk.bytes = 4 * STATE_BYTES;
  await adding;
  await reports('SNAPSHOT_REFUSED', false);
});
