import assert from 'node:assert/strict';
import { open, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { temporaryDirectory } from '../../../../../test/support/temporary-directory.ts';
import { isUnsyncableDirectory, systemFileSystem } from '../../../src/adapters/system/system-file-system.ts';
import { fileSystemCases } from './file-system-contract.ts';

describe('systemFileSystem', () => {
  for (const [name, check] of Object.entries(fileSystemCases)) {
    test(name, () => check({ fileSystem: systemFileSystem, directory: temporaryDirectory() }));
  }

  test('reads and writes more than one system call can transfer', async () => {
    const directory = temporaryDirectory();
    const file = await systemFileSystem.openForWriting(join(directory, 'large'));
    const large = new Uint8Array(20_000_000).map((_, position) => position % 251);
    await file.write(3, large);
    assert.ok(Buffer.compare(await file.read(3, 30_000_000), large) === 0);
    await file.close();
  });

  test("rejects with the platform's error, including code and path", async () => {
    const directory = temporaryDirectory();
    const path = join(directory, 'file');
    await writeFile(path, 'x');
    await assert.rejects(() => systemFileSystem.list(path), { code: 'ENOTDIR', path });
  });

  test('recognizes an open file whose handle reports another device than its path, as on Windows', async (t) => {
    const directory = temporaryDirectory();
    const path = join(directory, 'file');
    const file = await systemFileSystem.openForWriting(path);
    const handle = await open(path);
    const { dev, ino } = await handle.stat({ bigint: true });
    t.mock.method(Object.getPrototypeOf(handle), 'stat', async () => ({ dev: dev + 1n, ino }));
    assert.deepEqual([await file.isAt?.(path), await file.isAt?.(directory)], [true, false]);
    await Promise.all([file.close(), handle.close()]);
  });

  test('ignores a failed directory sync only on Windows', () => {
    const rejection = Object.assign(new Error('EPERM'), { code: 'EPERM' });
    assert.equal(isUnsyncableDirectory(rejection, 'win32'), true);
    assert.equal(isUnsyncableDirectory(rejection, 'linux'), false);
    assert.equal(isUnsyncableDirectory(Object.assign(new Error('EIO'), { code: 'EIO' }), 'win32'), false);
    assert.equal(isUnsyncableDirectory('EPERM', 'win32'), false);
  });
});
