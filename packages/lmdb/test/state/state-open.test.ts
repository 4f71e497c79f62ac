import assert from 'node:assert/strict';
import { cpSync, mkdirSync, rmSync, statSync } from 'node:fs';
import fileSystem, { type FileHandle, open } from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { test } from 'node:test';
import { openStateReader } from '../../src/store/state-reader.ts';
import { makeDirectory, namesIn, openMachine } from './state-kit.ts';

test('syncs the name of a state that a killed process installed, before removing the old state', async (context) => {
  const directory = makeDirectory(context);
  await (await openMachine(context, directory)).close();
  cpSync(`${directory}/state-1`, `${directory}/state-2`, { recursive: true });
  const handle = await open(directory);
  const prototype: FileHandle = Object.getPrototypeOf(handle);
  await handle.close();
  const synced: (readonly string[])[] = [];
  context.mock.method(prototype, 'sync', async function (this: FileHandle) {
    if ((await this.stat()).ino === statSync(directory).ino) {
      synced.push(namesIn(directory));
    }
  });
  await openMachine(context, directory);
  assert.deepEqual([synced, namesIn(directory)], [[['state-1', 'state-2']], ['state-2']]);
});

test('refuses to open a state whose lock file it may not write', async (context) => {
  const directory = makeDirectory(context);
  await (await openMachine(context, directory)).close();
  const denied = Object.assign(new Error('permission denied'), { code: 'EACCES' });
  const { mock } = context.mock.method(fileSystem, 'access', () => Promise.reject(denied));
  syncBuiltinESMExports();
  try {
    await assert.rejects(openMachine(context, directory), { code: 'STORAGE', cause: denied });
  } finally {
    mock.restore();
    syncBuiltinESMExports();
  }
  await openMachine(context, directory);
});

for (const name of ['log', 'data.mdb']) {
  test(`the offline reader reports an unreadable file ${name} as a StorageError`, async (context) => {
    const directory = makeDirectory(context);
    await (await openMachine(context, directory)).close();
    rmSync(`${directory}/state-1/${name}`);
    mkdirSync(`${directory}/state-1/${name}/child`, { recursive: true });
    await assert.rejects(openStateReader(`${directory}/state-1`, { isInUse: false }), { code: 'STORAGE' });
  });
}
