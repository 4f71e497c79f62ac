/** Protection of a node's files against other processes and I/O errors, and detection when that protection fails. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import * as nodeFs from 'node:fs';
import { DatabaseSync } from 'node:sqlite';
import { describe, type TestContext, test } from 'node:test';
import { Worker } from 'node:worker_threads';
import type { FileSystemCalls } from '../src/file/open-files.ts';
import { checkPlatform, ReplicaFile } from '../src/file/replica-file.ts';
import { OtherProcess } from './support/other-process.ts';
import { change, openReplica, readTexts } from './support/replica.ts';

const LOCKED = { values: [], error: 'database is locked' };
const INSERT = "INSERT INTO item (text) VALUES ('a')";

/** Releases this process's locks on the WAL index, as closing any descriptor of it does. */
function loseLocks(path: string): void {
  nodeFs.closeSync(nodeFs.openSync(`${path}-shm`, 'r'));
}

/** True if a reader in this process still prevents other processes from restarting the WAL. */
async function isHeldUp(other: OtherProcess): Promise<boolean> {
  const { values } = await other.run('PRAGMA wal_checkpoint(TRUNCATE)');
  return values[0] === 1;
}

function readOldState(t: TestContext, path: string): DatabaseSync {
  const reader = new DatabaseSync(path);
  t.after(() => reader.close());
  reader.exec('BEGIN');
  reader.prepare('SELECT count(*) FROM item').get();
  return reader;
}

describe('another process that has the file open', () => {
  test('can read, but gets SQLITE_BUSY when it writes', async (t) => {
    const { file, path } = openReplica(t);
    const other = new OtherProcess(t, path);
    assert.deepEqual(await other.run(INSERT), LOCKED);
    change(file, INSERT);
    assert.deepEqual(await other.run('DELETE FROM item'), LOCKED);
    file.confirm();
    assert.deepEqual(await other.run('SELECT text FROM item'), { values: ['a'], error: null });
    file.close();
  });

  test('keeps its WAL and index while the node restarts', async (t) => {
    const { file, path } = openReplica(t);
    const other = new OtherProcess(t, path);
    await other.run('BEGIN');
    await other.run('SELECT count(*) FROM item');
    change(file, INSERT);
    file.confirm();
    const identify = (): readonly number[] =>
      ['-shm', '-wal'].flatMap((suffix) => [nodeFs.statSync(path + suffix).ino, nodeFs.statSync(path + suffix).size]);
    const before = identify();
    file.close();
    const restarted = ReplicaFile.open(path);
    assert.equal(restarted.checkpoint(), false);
    assert.deepEqual(identify(), before);
    assert.deepEqual(await other.run('SELECT count(*) FROM item'), { values: [0], error: null });
    assert.deepEqual(readTexts(restarted), ['a']);
    restarted.close();
  });

  test('causes FOREIGN_WRITE on the next change if it managed to write', async (t) => {
    for (const use of [(file: ReplicaFile) => change(file, INSERT), (file: ReplicaFile) => file.checkpoint()]) {
      const { file, path } = openReplica(t);
      const other = new OtherProcess(t, path);
      loseLocks(path);
      assert.deepEqual(await other.run(INSERT), { values: [], error: null });
      assert.throws(() => use(file), { code: 'FOREIGN_WRITE', message: /must be replaced with a copy/ });
      assert.throws(() => file.confirm(), { code: 'FOREIGN_WRITE' });
      file.close();
    }
  });

  test('causes LOCKED on open while it holds the write lock', async (t) => {
    const { file, path } = openReplica(t);
    file.close();
    const other = new OtherProcess(t, path);
    await other.run('BEGIN IMMEDIATE');
    assert.throws(() => ReplicaFile.open(path, { busyTimeoutMs: 0 }), { code: 'LOCKED' });
    await other.run('COMMIT');
    ReplicaFile.open(path).close();
  });
});

test('a failed open closes the descriptors that it opened', (t) => {
  const { file, path } = openReplica(t);
  file.close();
  const [openSync, closeSync] = [t.mock.fn(nodeFs.openSync), t.mock.fn(nodeFs.closeSync)];
  const readSync = (): never => {
    throw new Error('EIO: i/o error');
  };
  assert.throws(() => ReplicaFile.open(path, { fileSystem: { ...nodeFs, openSync, closeSync, readSync } }), /EIO/);
  assert.deepEqual([openSync.mock.callCount(), closeSync.mock.callCount()], [4, 4]);
});

describe('the locks of this process', () => {
  test("survive closing the node's file while another local connection reads", async (t) => {
    const { file, path } = openReplica(t);
    readOldState(t, path);
    change(file, INSERT);
    file.confirm();
    file.close();
    assert.equal(await isHeldUp(new OtherProcess(t, path)), true);
  });

  test('survive the exit of a worker that was started with trackUnmanagedFds: false', async (t) => {
    const { file, path } = openReplica(t);
    file.close();
    readOldState(t, path);
    const url = new URL('support/replica-thread.ts', import.meta.url);
    const thread = new Worker(url, { workerData: path, trackUnmanagedFds: false });
    await once(thread, 'message');
    await thread.terminate();
    const other = new OtherProcess(t, path);
    await other.run(INSERT);
    assert.equal(await isHeldUp(other), true);
  });
});

describe('the WAL', () => {
  /** Records writes and syncs in `calls`. */
  function record(calls: string[]): FileSystemCalls {
    return {
      ...nodeFs,
      writeSync: (...call) => {
        const [, bytes, , , position] = call;
        calls.push(`write ${bytes.byteLength} bytes at ${position}`);
        return nodeFs.writeSync(...call);
      },
      fdatasyncSync: (descriptor) => {
        calls.push('sync');
        nodeFs.fdatasyncSync(descriptor);
      },
    };
  }

  test('is restarted by syncing the header, writing the frames, and then extending the index', (t) => {
    const calls: string[] = [];
    const { file } = openReplica(t, { fileSystem: record(calls) });
    const { written } = change(file, INSERT);
    file.undo();
    assert.equal(file.checkpoint(), true);
    calls.length = 0;
    file.append(written);
    const frameBytes = written.pages.length * (24 + 4096);
    const index = ['write 32632 bytes at 136', 'write 48 bytes at 48', 'write 48 bytes at 0'];
    assert.deepEqual(calls, ['write 32 bytes at 0', 'sync', `write ${frameBytes} bytes at 32`, ...index]);
    assert.deepEqual(readTexts(file), ['a']);
    file.close();
  });

  test('is synced in the background on a separate descriptor, which is closed only after the sync', async (t) => {
    const { promise: closed, resolve } = Promise.withResolvers<void>();
    const fs = { ...nodeFs };
    const ahead = t.mock.method(fs, 'fdatasync', () => undefined);
    const awaited = t.mock.method(fs, 'fdatasyncSync');
    const { file } = openReplica(t, { fileSystem: fs });
    file.syncInBackground();
    file.syncInBackground();
    file.sync();
    assert.equal(ahead.mock.callCount(), 1);
    const [descriptor = -1, onDone] = ahead.mock.calls[0]?.arguments ?? [];
    assert.notEqual(descriptor, awaited.mock.calls.at(-1)?.arguments[0]);
    file.close();
    nodeFs.fstatSync(descriptor);
    const close = t.mock.method(fs, 'closeSync', () => resolve());
    onDone?.(new Error('EIO'));
    await closed;
    assert.deepEqual(close.mock.calls[0]?.arguments, [descriptor]);
    nodeFs.closeSync(descriptor);
  });

  test('makes the file unusable after a failed sync, although a retry would succeed', (t) => {
    const fs = { ...nodeFs };
    const { file } = openReplica(t, { fileSystem: fs });
    const fail = (): never => {
      throw new Error('EIO: i/o error');
    };
    t.mock.method(fs, 'fdatasyncSync', fail, { times: 1 });
    for (const use of [() => file.sync(), () => file.sync(), () => change(file, INSERT)]) {
      assert.throws(use, { code: 'WRITE_FAILED' });
    }
    file.close();
  });

  test('does not commit a transaction that was open when a sync failed', (t) => {
    const fs = { ...nodeFs };
    const { file, path } = openReplica(t, { fileSystem: fs });
    file.begin().exec(INSERT);
    t.mock.method(fs, 'fdatasyncSync', () => assert.fail('EIO: i/o error'), { times: 1 });
    assert.throws(() => file.sync(), { code: 'WRITE_FAILED' });
    assert.throws(() => file.commit(), { code: 'WRITE_FAILED' });
    file.close();
    const restarted = ReplicaFile.open(path);
    assert.deepEqual(readTexts(restarted), []);
    restarted.close();
  });

  test('makes the file unusable after a failed write, and retains earlier commits across a restart', (t) => {
    let isFull = false;
    const writeSync: FileSystemCalls['writeSync'] = (...call) => {
      if (isFull) {
        throw new Error('ENOSPC: no space left on device');
      }
      return nodeFs.writeSync(...call);
    };
    const { file, path } = openReplica(t, { fileSystem: { ...nodeFs, writeSync } });
    change(file, INSERT);
    file.confirm();
    const { written } = change(file, 'DELETE FROM item');
    file.undo();
    isFull = true;
    assert.throws(() => file.append(written), { code: 'WRITE_FAILED' });
    assert.throws(() => change(file, INSERT), { code: 'WRITE_FAILED' });
    file.close();
    const restarted = ReplicaFile.open(path);
    assert.deepEqual(readTexts(restarted), ['a']);
    restarted.close();
  });
});

describe('checkPlatform', () => {
  const here = { system: 'linux', endianness: 'LE' } as const;

  test('accepts Linux, and warns on macOS', () => {
    assert.equal(checkPlatform(here), null);
    assert.match(checkPlatform({ ...here, system: 'darwin' }) ?? '', /tested on Linux only/);
  });

  test('rejects an unsupported platform and names an alternative', () => {
    const assertRejected = (change: object, message: RegExp): void =>
      assert.throws(() => checkPlatform({ ...here, ...change }), { code: 'UNSUPPORTED', message });
    assertRejected({ system: 'win32' }, /use a container, or WSL/);
    assertRejected({ endianness: 'BE' }, /little-endian/);
  });
});
