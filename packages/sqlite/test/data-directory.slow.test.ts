/** Only one node at a time owns a data directory, and it stops if its files are removed. */
import assert from 'node:assert/strict';
import cluster from 'node:cluster';
import { once } from 'node:events';
import { readFileSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { lockDirectory } from 'zlayer-consensus/toolkit';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { SOURCE_FLAGS } from '../../../test/support/source-flags.ts';
import { restoreFile } from '../src/cli/offline/backup-restore.ts';
import { sql } from '../src/sql/sql.ts';
import { IN_THIS_THREAD, newCluster, openAlone } from './support/databases.ts';
import { newPath } from './support/replica.ts';

const migrations = { '001': 'CREATE TABLE item (text)' };
const INSERT = sql`INSERT INTO item VALUES ('a')`;
const IN_USE = { code: 'STORAGE', message: /is in use by another process/ };

describe('the directory lock', () => {
  for (const [where, options] of [
    ["the application's thread", IN_THIS_THREAD],
    ['its own thread', {}],
  ] as const) {
    test(`of a node in ${where} rejects a second one, which can wait for it instead`, async (t) => {
      const open = await newCluster(t, 1, { ...options, migrations });
      const first = await open(1);
      await assert.rejects(open(1, { allowUnlocked: true }), IN_USE);
      const controller = new AbortController();
      const aborted = open(1, { lockTimeoutMs: Number.POSITIVE_INFINITY, signal: controller.signal });
      const second = open(1, { lockTimeoutMs: 60_000 });
      await assert.rejects(open(1, { lockTimeoutMs: 200 }), IN_USE);
      controller.abort(new Error('enough'));
      await assert.rejects(aborted, /enough/);
      await first.run(INSERT);
      await first.close();
      assert.equal((await second).all(sql`SELECT * FROM item`).length, 1);
    });
  }

  test('is exclusive among node:cluster workers, and passes on when its owner is killed', async (t) => {
    const [address] = await freeAddresses(1);
    const options = { id: 1, address, peers: [address], directory: newPath(t), migrations };
    const exec = fileURLToPath(new URL('support/cluster-worker.ts', import.meta.url));
    cluster.setupPrimary({ exec, execArgv: [...SOURCE_FLAGS], args: [] });
    const start = (lockTimeoutMs: number) => {
      const worker = cluster.fork({ DATABASE_OPTIONS: JSON.stringify({ ...options, lockTimeoutMs }) });
      t.after(() => void worker.process.kill('SIGKILL'));
      return { worker, report: once(worker, 'message').then(([message]) => message) };
    };
    const owner = start(0);
    assert.equal(await owner.report, 'rows: 1');
    const successor = start(60_000);
    assert.match(await start(0).report, IN_USE.message);
    owner.worker.process.kill('SIGKILL');
    assert.equal(await successor.report, 'rows: 2');
  });

  test('keeps a restore out of a directory that is still empty', async (t) => {
    const [backup, directory] = [newPath(t), newPath(t)];
    await (await openAlone(t)).backup(backup);
    const lock = await lockDirectory(directory);
    await assert.rejects(restoreFile(backup, directory), IN_USE);
    await lock.release();
  });
});

describe('a node stops, and its watches throw, when', () => {
  const faults: Record<string, (path: string, backup: string) => void> = {
    'its directory is removed': (path) => rmSync(join(path, '..'), { recursive: true }),
    'its database is removed': (path) => rmSync(path),
    "SQLite's log is removed": (path) => rmSync(`${path}-wal`),
    'its database is replaced': (path, backup) => renameSync(backup, path),
  };
  for (const [name, inject] of Object.entries(faults)) {
    test(name, async (t) => {
      // A failed node sets the exit code.
      t.after(() => Object.assign(process, { exitCode: undefined }));
      const open = await newCluster(t, 1, { migrations });
      const database = await open(1);
      const [path, backup] = [join(open.directoryOf(1), 'db'), newPath(t)];
      await database.backup(backup);
      const next = database.watch(['item']).next();
      inject(path, backup);
      await assert.rejects(next, { code: 'FATAL' });
      assert.match(String(database.node.metrics().stopped?.message), /removed or replaced/);
      await assert.rejects(database.run(INSERT));
      await database.close();
      if (name === 'its database is replaced') {
        assert.equal(readFileSync(`${path}-status`, 'utf8'), 'unverified');
      }
    });
  }
});
