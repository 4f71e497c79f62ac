import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { freeAddresses } from '../../../../../../test/support/free-addresses.ts';
import { diskStateMachine } from '../../../../../coordination/src/store.ts';
import { FileSnapshotStore } from '../../../../src/adapters/storage/snapshots/file-snapshot-store.ts';
import { systemFileSystem } from '../../../../src/adapters/system/system-file-system.ts';
import { startNode } from '../../../../src/index.ts';
import { snapshotMeta } from '../../../support/core-kit.ts';
import { temporaryDirectory } from './run-log-process.ts';

const logger = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };

const CHANGES = {
  'its directory is removed': 'rm -r data',
  'its directory is replaced by a copy': 'cp -a data copy && mv data old && mv copy data',
  'its log files are removed': 'rm data/log/*',
  'its log directory is replaced by a copy': 'cp -a data/log copy && mv data/log old && mv copy data/log',
  'its lock is removed': 'rm data/lock.*',
  'its state directory is removed': 'rm -r state',
};

/**
 * Runs a shell command while no file operation is under way. A node writes its format version and a spare segment in the
 * background. Beside those, `rm -r` and `cp` could fail, or the node could stop with the error of that write.
 */
async function runWhileIdle(command: string, cwd: string): Promise<void> {
  while (process.getActiveResourcesInfo().some((type) => /^(FSReq|CloseReq|FileHandleCloseReq)/.test(type))) {
    await setImmediate();
  }
  execFileSync('sh', ['-c', command], { cwd });
}

/** A node saves checksums at intervals, and that write too could notice the change first. */
function omitChecksums(t: TestContext): void {
  t.mock.method(FileSnapshotStore.prototype, 'saveChecksum', async () => undefined);
}

async function start(t: TestContext, root: string) {
  omitChecksums(t);
  const [address = ''] = await freeAddresses(1);
  const stateMachine = diskStateMachine({ directory: `${root}/state` });
  // The check must not depend on the check for free space.
  const config = { minFreeDiskBytes: 0 };
  const directory = `${root}/data`;
  const node = await startNode({ id: 1, address, peers: [address], directory, stateMachine, config, logger });
  t.after(async () => {
    await node.shutdown();
    process.exitCode = undefined;
  });
  return node;
}

for (const [name, command] of Object.entries(CHANGES)) {
  test(`a node stops when ${name}`, { timeout: 30_000 }, async (t) => {
    const root = temporaryDirectory(t);
    const node = await start(t, root);
    const put = { type: 'put', key: Buffer.from('a'), value: Buffer.from('1') } as const;
    await node.propose(put);
    await runWhileIdle(command, root);
    await once(node.signal, 'abort');
    await assert.rejects(node.propose(put), { code: 'FATAL', message: /was removed or replaced while in use/ });
    await node.shutdown();
  });
}

for (const command of ['rm -r data/snapshots', 'rm data/snapshots/*']) {
  test(`a node with an in-memory state stops after ${command}`, { timeout: 30_000 }, async (t) => {
    const root = temporaryDirectory(t);
    const [address = ''] = await freeAddresses(1);
    omitChecksums(t);
    const options = { id: 1, address, peers: [address], directory: `${root}/data`, logger };
    const node = await startNode({ ...options, initialState: () => null, apply: () => 0 });
    t.after(async () => {
      await node.shutdown();
      process.exitCode = undefined;
    });
    await node.propose(null);
    await node.raft.trigger().snapshot();
    await runWhileIdle(command, root);
    await once(node.signal, 'abort');
    await assert.rejects(node.propose(null), {
      code: 'FATAL',
      message: /snapshots.* was removed or replaced while in use/,
    });
    await node.shutdown();
  });
}

test('a check that overlaps the replacement of a snapshot does not fail', async (t) => {
  const { promise: replaced, resolve } = Promise.withResolvers<void>();
  const exists = (path: string): Promise<boolean> => replaced.then(() => existsSync(path));
  const fileSystem = { ...systemFileSystem, exists };
  const store = new FileSnapshotStore({ directory: temporaryDirectory(t), fileSystem });
  const publish = async (index: number): Promise<void> => {
    const writer = await store.create(snapshotMeta({ term: 1, index }, [1]), 'test');
    await writer.publish();
    await writer.close({ keep: false });
  };
  await store.open();
  await publish(1);
  const checked = store.checkFiles();
  await publish(2);
  resolve();
  await checked;
  await store.close();
});
