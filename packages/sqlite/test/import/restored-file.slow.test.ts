import assert from 'node:assert/strict';
import { cpSync, existsSync, mkdirSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { describe, type TestContext, test } from 'node:test';
import { restoreFile } from '../../src/cli/offline/backup-restore.ts';
import type { Database } from '../../src/database/database.ts';
import { sql } from '../../src/sql/sql.ts';
import { IN_THIS_THREAD, newCluster, type OpenNode } from '../support/databases.ts';
import { newPath } from '../support/replica.ts';

const CREATE = 'CREATE TABLE IF NOT EXISTS item (text)';
const OPTIONS = { ...IN_THIS_THREAD, migrations: { '001': CREATE }, migrationsBaseline: '001' };
const REJECTED = { code: 'IDENTITY', message: /was not initialized from .*db-restored.*every node/ };

function fileWith(t: TestContext, text: string): string {
  const path = newPath(t);
  const database = new DatabaseSync(path);
  database.exec(`${CREATE}; INSERT INTO item VALUES ('${text}')`);
  database.close();
  return path;
}

const restoredOf = (open: OpenNode, id: number): string => join(open.directoryOf(id), 'db-restored');
const textsOf = (database: Database): Promise<unknown[]> =>
  database.read((view) => view.all(sql`SELECT text FROM item`).map(({ text }) => text));

async function putRestored(t: TestContext, file: string, path: string): Promise<void> {
  const directory = newPath(t);
  await restoreFile(file, directory);
  renameSync(join(directory, 'db-restored'), path);
}

/** Simulates node 3, restored from `file`, crashing right after bootstrap, which requires all nodes. */
async function formWithoutThird(t: TestContext, open: OpenNode, file: string): Promise<Database> {
  const [first, , third] = await Promise.all([open(1), open(2), open(3)]);
  await third.close();
  await putRestored(t, file, restoredOf(open, 3));
  return first;
}

describe('a node that was restored', () => {
  test('either initializes the cluster or fails, if the others start empty at the same time', async (t) => {
    const open = await newCluster(t, 3, OPTIONS);
    await restoreFile(fileWith(t, 'a'), open.directoryOf(1));
    const first = open(1);
    const [restored] = await Promise.allSettled([first, open(2), open(3)]);
    if (restored.status === 'fulfilled') {
      assert.deepEqual(await textsOf(restored.value), ['a']);
    } else {
      await assert.rejects(first, REJECTED);
    }
    assert.equal(existsSync(restoredOf(open, 1)), restored.status === 'rejected');
  });

  test('fails to join a cluster that was initialized without it, until its file is removed', async (t) => {
    const open = await newCluster(t, 3, OPTIONS);
    await formWithoutThird(t, open, fileWith(t, 'a'));
    await assert.rejects(open(3), REJECTED);
    await assert.rejects(open(3), REJECTED);
    rmSync(restoredOf(open, 3));
    assert.deepEqual(await textsOf(await open(3)), []);
  });

  test('imports its file into a cluster that has no tables yet', async (t) => {
    const open = await newCluster(t, 3, IN_THIS_THREAD);
    const first = await formWithoutThird(t, open, fileWith(t, 'a'));
    await open(3);
    assert.deepEqual(await textsOf(first), ['a']);
  });

  test('joins a cluster that was initialized from the same file and has changed since', async (t) => {
    const open = await newCluster(t, 3, OPTIONS);
    const file = fileWith(t, 'a');
    await Promise.all([1, 2, 3].map((id) => restoreFile(file, open.directoryOf(id))));
    const first = await formWithoutThird(t, open, file);
    await first.run(sql`UPDATE item SET text = 'b'`);
    assert.deepEqual(await textsOf(await open(3)), ['b']);
    assert.ok([1, 2, 3].every((id) => !existsSync(restoredOf(open, id))));
  });

  test('fails to join a cluster that was initialized from another file, even with a backup of that cluster', async (t) => {
    const open = await newCluster(t, 3, OPTIONS);
    const file = fileWith(t, 'a');
    await Promise.all([1, 2, 3].map((id) => restoreFile(file, open.directoryOf(id))));
    const first = await formWithoutThird(t, open, fileWith(t, 'b'));
    await assert.rejects(open(3), REJECTED);
    const backup = newPath(t);
    await first.backup(backup);
    await putRestored(t, backup, restoredOf(open, 3));
    await assert.rejects(open(3), REJECTED);
  });
});

test('a restore permits a new cluster on other addresses than loopback, once', async (t) => {
  const open = await newCluster(t, 1, OPTIONS);
  await restoreFile(fileWith(t, 'a'), open.directoryOf(1));
  const address = 'node-1.example:9000';
  const database = await open(1, {
    address,
    peers: [address],
    authToken: 'the-cluster-secret',
    listen: () => undefined,
  });
  assert.deepEqual(await textsOf(database), ['a']);
  assert.equal(existsSync(join(open.directoryOf(1), 'create-cluster')), false);
});

describe('a restore that was killed', () => {
  test('prevents the node from starting, and can be repeated', async (t) => {
    const open = await newCluster(t, 1, OPTIONS);
    const [file, other, directory] = [fileWith(t, 'a'), newPath(t), open.directoryOf(1)];
    await restoreFile(file, other);
    // Simulate a crash before the final rename.
    cpSync(join(other, 'db-restored'), join(directory, 'unfinished-restore', 'db-restored'));
    await assert.rejects(open(1), { code: 'STORAGE', message: /restore .* did not finish: restore again/ });
    await restoreFile(file, directory);
    assert.deepEqual(readdirSync(directory), ['create-cluster', 'db-restored']);
    assert.deepEqual(await textsOf(await open(1)), ['a']);
  });
});

test('restore treats a directory with only lost+found as empty', async (t) => {
  const directory = newPath(t);
  mkdirSync(join(directory, 'lost+found'), { recursive: true });
  await restoreFile(fileWith(t, 'a'), directory);
  assert.deepEqual(readdirSync(directory), ['create-cluster', 'db-restored', 'lost+found']);
});
