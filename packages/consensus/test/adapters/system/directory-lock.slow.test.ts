import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Worker } from 'node:worker_threads';
import { NodeProcess } from '../../../../../test/support/node-process.ts';
import { SOURCE_FLAGS } from '../../../../../test/support/source-flags.ts';
import { temporaryDirectory } from '../../../../../test/support/temporary-directory.ts';
import { isDirectoryInUse, lockDirectory } from '../../../src/adapters/system/directory-lock.ts';

const IN_USE = {
  code: 'STORAGE',
  message: /is in use by another process.*of its own.*raise lockTimeoutMs.*shut the previous node down/,
};
const HOLDER = new URL('hold-lock.ts', import.meta.url);

function newDirectory(name = ''): string {
  const root = temporaryDirectory();
  const directory = join(root, name);
  mkdirSync(directory, { recursive: true });
  return directory;
}

async function startHolder(t: TestContext, directory: string): Promise<NodeProcess> {
  const holder = new NodeProcess(t, [HOLDER, directory]);
  assert.equal(await holder.nextMessage(), 'held');
  return holder;
}

test('excludes other processes until the owner dies, and then removes the stale socket', async (t) => {
  const directory = newDirectory();
  const holder = await startHolder(t, directory);
  await assert.rejects(lockDirectory(directory), IN_USE);
  assert.equal(await isDirectoryInUse(directory), true);
  await holder.kill();
  const lock = await lockDirectory(directory);
  assert.equal(lock.warning, undefined);
  assert.equal(readdirSync(directory).length, 1, 'the socket of the dead process is still there');
  await lock.release();
  await lock.release();
  assert.equal(await isDirectoryInUse(directory), false);
  assert.deepEqual(readdirSync(directory), []);
});

test('keeps the lock while its process is blocked for a long time', async (t) => {
  const directory = newDirectory();
  const holder = await startHolder(t, directory);
  holder.child.kill('SIGSTOP');
  await assert.rejects(lockDirectory(directory), IN_USE);
  assert.equal(await isDirectoryInUse(directory), true);
});

test('never grants the lock to two concurrent contenders', async () => {
  const directory = newDirectory();
  for (let round = 0; round < 20; round += 1) {
    const locks = await Promise.allSettled([1, 2, 3, 4].map(() => lockDirectory(directory)));
    const held = locks.flatMap((lock) => (lock.status === 'fulfilled' ? [lock.value] : []));
    assert.ok(held.length <= 1, `${held.length} contenders hold the lock`);
    await held[0]?.release();
  }
});

test('locks a directory whose path is too long for a socket', async () => {
  const directory = newDirectory('a'.repeat(200));
  const lock = await lockDirectory(directory);
  assert.equal(lock.warning, undefined);
  await assert.rejects(lockDirectory(directory), IN_USE);
  assert.equal(await isDirectoryInUse(directory), true);
  await lock.release();
});

test('resolves .. after a symbolic link lexically, as path.join does', async () => {
  const root = newDirectory();
  const elsewhere = newDirectory('deep');
  symlinkSync(elsewhere, join(root, 'link'));
  const lock = await lockDirectory(`${root}/link/../data`);
  await assert.rejects(lockDirectory(join(root, 'data')), IN_USE);
  await lock.release();
});

test('a waiter acquires the lock when the owner is killed', async (t) => {
  const directory = newDirectory();
  const holder = await startHolder(t, directory);
  const waiting = lockDirectory(directory, { lockTimeoutMs: Number.POSITIVE_INFINITY });
  await assert.rejects(lockDirectory(directory, { lockTimeoutMs: 200 }), /is in use .*lockTimeoutMs is 200/);
  await holder.kill();
  await (await waiting).release();
});

test('concurrent waiters acquire the lock one at a time', async () => {
  const directory = newDirectory();
  let owners = 0;
  const use = async (): Promise<void> => {
    const lock = await lockDirectory(directory, { lockTimeoutMs: 30_000 });
    owners += 1;
    assert.equal(await isDirectoryInUse(directory), true);
    assert.equal(owners, 1);
    owners -= 1;
    await lock.release();
  };
  await Promise.all(Array.from({ length: 8 }, use));
  assert.deepEqual(readdirSync(directory), []);
});

test('a signal aborts the wait for the lock', async () => {
  const directory = newDirectory();
  const lock = await lockDirectory(directory);
  const options = { lockTimeoutMs: Number.POSITIVE_INFINITY, signal: AbortSignal.timeout(100) };
  await assert.rejects(lockDirectory(directory, options), (error) => error === options.signal.reason);
  await lock.release();
});

test('a worker thread holds the lock until it is terminated', async (t) => {
  const directory = newDirectory();
  const worker = new Worker(HOLDER, { argv: [directory] });
  t.after(() => worker.terminate());
  await once(worker, 'message');
  await assert.rejects(lockDirectory(directory), IN_USE);
  await worker.terminate();
  await (await lockDirectory(directory)).release();
});

const CONTAINER = ['--map-root-user', '--net', '--pid', '--mount', '--mount-proc', '--kill-child'];

test('a container that mounts the directory at another path holds the lock until it is killed', {
  skip: spawnSync('unshare', [...CONTAINER, 'mount', '--bind', '/tmp', '/mnt']).status !== 0,
}, async (t) => {
  const directory = newDirectory();
  const script = 'mount --bind "$0" /mnt && exec "$@" /mnt';
  const holder = [process.execPath, ...SOURCE_FLAGS, fileURLToPath(HOLDER)];
  const command = [...CONTAINER, 'sh', '-c', script, directory, ...holder];
  const container = spawn('unshare', command, { stdio: ['ignore', 'ignore', 'inherit', 'ipc'] });
  t.after(() => container.kill('SIGKILL'));
  await once(container, 'message');
  await assert.rejects(lockDirectory(directory), IN_USE);
  assert.match(spawnSync('unshare', command).stderr.toString(), IN_USE.message);
  container.kill('SIGKILL');
  await (await lockDirectory(directory, { lockTimeoutMs: 30_000 })).release();
});
