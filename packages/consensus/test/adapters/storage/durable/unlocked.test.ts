import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { openDurableStorage } from '../../../../src/adapters/storage/data-directory.ts';
import { isDirectoryInUse, lockDirectory } from '../../../../src/adapters/system/directory-lock.ts';
import { LOG_OPTIONS } from './log-process.ts';
import { temporaryDirectory } from './run-log-process.ts';

function pretendPlatform(t: TestContext, value: NodeJS.Platform): void {
  const { platform } = process;
  Object.defineProperty(process, 'platform', { value });
  t.after(() => Object.defineProperty(process, 'platform', { value: platform }));
}

function setTmpdir(t: TestContext, path: string): void {
  const before = tmpdir();
  process.env['TMPDIR'] = path;
  t.after(() => Object.assign(process.env, { TMPDIR: before }));
}

/** Outside Linux, no socket can be bound if both the directory and TMPDIR have a path of this length. */
function unlockableDirectory(t: TestContext): string {
  pretendPlatform(t, 'darwin');
  const parent = join(temporaryDirectory(t), 'a'.repeat(100));
  mkdirSync(parent);
  setTmpdir(t, parent);
  return join(parent, 'data');
}

test('locks a directory with a long path on macOS, and leaves no link or socket behind', async (t) => {
  const directory = join(temporaryDirectory(t), 'a'.repeat(200));
  // With its random suffix, this has the 48 bytes of TMPDIR on macOS.
  const temporary = mkdtempSync('/tmp/zlayer-'.padEnd(42, 'a'));
  t.after(() => rmSync(temporary, { recursive: true }));
  setTmpdir(t, temporary);
  pretendPlatform(t, 'darwin');
  const lock = await lockDirectory(directory);
  await assert.rejects(lockDirectory(directory), /is in use/);
  assert.equal(await isDirectoryInUse(directory), true);
  assert.deepEqual(readdirSync(temporary), []);
  await lock.check();
  await lock.release();
  assert.deepEqual(readdirSync(directory), []);
});

test('rejects a directory that cannot be locked', async (t) => {
  const message = /^cannot lock .*exceeds 103 bytes.*allowUnlocked/;
  await assert.rejects(openDurableStorage({ directory: unlockableDirectory(t) }), { code: 'STORAGE', message });
});

test('opens a directory that cannot be locked with a warning if allowUnlocked is set', async (t) => {
  const storage = await openDurableStorage({ directory: unlockableDirectory(t), allowUnlocked: true });
  const { warning = '' } = await storage.logStore.open(LOG_OPTIONS);
  await storage.close();
  assert.match(warning, /^cannot lock .*allowUnlocked is set/);
});

test('rejects a locked directory even if allowUnlocked is set', async (t) => {
  const directory = temporaryDirectory(t);
  const lock = await lockDirectory(directory);
  await assert.rejects(openDurableStorage({ directory, allowUnlocked: true }), /is in use/);
  await lock.release();
});

// Here the pipe's name is a Unix socket in the working directory. This covers our logic, not Windows itself.
test('uses one named pipe per directory on Windows', async (t) => {
  const [directory, other, cwd] = [temporaryDirectory(t), temporaryDirectory(t), process.cwd()];
  process.chdir(temporaryDirectory(t));
  t.after(() => process.chdir(cwd));
  pretendPlatform(t, 'win32');
  const lock = await lockDirectory(directory);
  assert.deepEqual([await isDirectoryInUse(directory), await isDirectoryInUse(other)], [true, false]);
  await assert.rejects(lockDirectory(directory), /is in use/);
  const waiting = lockDirectory(directory, { lockTimeoutMs: 30_000 });
  await lock.release();
  await (await waiting).release();
});
