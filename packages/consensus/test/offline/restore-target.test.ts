/** The directory that a backup is restored into. */

import assert from 'node:assert/strict';
import { cpSync, existsSync } from 'node:fs';
import { lstat, mkdir, readdir, stat, symlink, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { openDurableStorage } from '../../src/adapters/storage/data-directory.ts';
import { fillDirectory } from '../../src/adapters/storage/fill-directory.ts';
import { FileSnapshotStore } from '../../src/adapters/storage/snapshots/file-snapshot-store.ts';
import { systemFileSystem } from '../../src/adapters/system/system-file-system.ts';
import { verifyStorage } from '../../src/offline/inspect.ts';
import { backUpNode } from '../../src/offline/node-backup.ts';
import { restoreBackup } from '../../src/offline/restore.ts';
import { addressOf } from '../support/cluster.ts';
import { Workspace } from './durable-cluster.ts';

const STORES = ['snapshots', 'log'];

async function prepare(t: TestContext) {
  const workspace = await Workspace.prepare(t);
  const running = await workspace.single(5);
  const file = workspace.at('backup');
  await backUpNode(running.node, { file });
  await workspace.stop(running);
  const restore = (directory: string, signal?: AbortSignal) =>
    restoreBackup({ file, directory, nodeId: 1, address: addressOf(1), signal });
  return { workspace, restore };
}

test('fills an existing directory in place, as mount points and link targets require', async (t) => {
  const { workspace, restore } = await prepare(t);
  const [volume, link] = [workspace.at('volume'), workspace.at('link')];
  await mkdir(join(volume, 'lost+found'), { recursive: true, mode: 0o700 });
  await symlink(volume, link);
  const before = await stat(volume);
  await assert.rejects(restore(link, AbortSignal.abort(new Error('enough'))), /enough/);
  assert.deepEqual(await readdir(volume), ['lost+found']);
  await restore(link);
  const after = await stat(volume);
  assert.deepEqual([after.ino, after.mode, (await lstat(link)).isSymbolicLink()], [before.ino, before.mode, true]);
  assert.deepEqual((await readdir(volume)).sort(), ['begun.json', 'former.json', 'log', 'lost+found', 'snapshots']);
  assert.deepEqual((await verifyStorage({ directory: link })).issues, []);
});

test('leaves a killed restore either complete, or unable to start and ready for another restore', async (t) => {
  const { workspace, restore } = await prepare(t);
  const directory = workspace.at('target');
  const left: string[] = [];
  const copy = (from: string, to: string): void =>
    cpSync(from, to, { recursive: true, filter: (path) => !path.includes('/lock.') });
  const kill = (): void => {
    const place = workspace.at(`left-${left.length}`);
    copy(directory, place);
    left.push(place);
  };
  const rename = async (from: string, to: string): Promise<void> => {
    kill();
    await systemFileSystem.rename(from, to);
    kill();
  };
  await fillDirectory(directory, STORES, async (aside) => copy(workspace.directory(1), aside), {
    fileSystem: { ...systemFileSystem, rename },
  });
  for (const place of left) {
    await assert.rejects(openDurableStorage({ directory: place }), /restore .* did not finish: restore again/);
    await restore(place);
  }
  await assert.rejects(restore(directory), /not empty/);
  for (const place of [...left, directory]) {
    assert.deepEqual((await verifyStorage({ directory: place })).issues, []);
    await (await openDurableStorage({ directory: place })).close();
  }
});

test('removes the directory that a failed restore has created', async () => {
  // The path is too long for the address of a socket, so closing the lock's socket does not remove its file.
  const directory = join(temporaryDirectory(), 'd'.repeat(120));
  const build = (): Promise<void> => Promise.reject(new Error('the backup is corrupt'));
  await assert.rejects(fillDirectory(directory, STORES, build), { message: 'the backup is corrupt' });
  assert.equal(existsSync(directory), false);
});

test('reports a staging directory that cannot be removed', async (t) => {
  const { workspace } = await prepare(t);
  const directory = workspace.at('restored');
  let isBuilt = false;
  const build = async (staging: string): Promise<void> => {
    await Promise.all(['log', 'snapshots'].map((name) => mkdir(join(staging, name))));
    isBuilt = true;
  };
  const remove = (path: string) => (isBuilt ? Promise.reject(new Error('injected')) : systemFileSystem.remove(path));
  await assert.rejects(fillDirectory(directory, STORES, build, { fileSystem: { ...systemFileSystem, remove } }), {
    code: 'STORAGE',
    message: /cannot be removed: check the disk, and restore again/,
  });
});

test('reports both errors if the remains of a failed restore cannot be removed', async (t) => {
  const directory = (await Workspace.prepare(t)).at('restored');
  const failure = new Error('the backup is corrupt');
  let hasFailed = false;
  const build = (): Promise<void> => {
    hasFailed = true;
    return Promise.reject(failure);
  };
  const remove = (path: string) => (hasFailed ? Promise.reject(new Error('injected')) : systemFileSystem.remove(path));
  await assert.rejects(fillDirectory(directory, STORES, build, { fileSystem: { ...systemFileSystem, remove } }), {
    code: 'STORAGE',
    message: /failed \(the backup is corrupt\), and its files in .*restored cannot be removed \(injected\)/,
    cause: failure,
  });
});

test('does not touch a directory that has unrelated snapshots or is in use', async (t) => {
  const { workspace, restore } = await prepare(t);
  await mkdir(workspace.at('other/snapshots'), { recursive: true });
  await writeFile(workspace.at('other/snapshots/kept'), '');
  await assert.rejects(restore(workspace.at('other')), /not empty/);
  const storage = await openDurableStorage({ directory: workspace.at('used') });
  t.after(() => storage.close());
  await assert.rejects(restore(storage.directory), /in use/);
});

test('rejects with the cause if the snapshot store cannot be opened', async (t) => {
  const { workspace, restore } = await prepare(t);
  t.mock.method(FileSnapshotStore.prototype, 'open', () => Promise.reject(new Error('an I/O error')));
  await assert.rejects(restore(workspace.at('target')), /an I\/O error/);
});
