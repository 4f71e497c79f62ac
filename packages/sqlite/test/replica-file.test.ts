import assert from 'node:assert/strict';
import { copyFileSync, readFileSync } from 'node:fs';
import { DatabaseSync } from 'node:sqlite';
import { describe, test } from 'node:test';
import { createDatabaseFile } from '../src/file/database-file.ts';
import { ReplicaFile } from '../src/file/replica-file.ts';
import { checkpointInThread } from '../src/file/system/checkpoint-thread.ts';
import { change, newPath, openReplica, readTexts } from './support/replica.ts';

describe('a batch', () => {
  test('is visible once it is confirmed, and never if it is undone', (t) => {
    const { file } = openReplica(t);
    change(file, "INSERT INTO item (text) VALUES ('a')");
    assert.deepEqual(readTexts(file), []);
    file.confirm();
    assert.deepEqual(readTexts(file), ['a']);
    change(file, "INSERT INTO item (text) VALUES ('b'); DELETE FROM item WHERE text = 'a'");
    file.undo();
    assert.deepEqual(readTexts(file), ['a']);
    file.close();
  });

  test('leaves a byte-identical file when another node applies it', (t) => {
    const [{ file: left, path: leftPath }, rightPath] = [openReplica(t), newPath(t)];
    left.close();
    copyFileSync(leftPath, rightPath);
    const [first, second] = [ReplicaFile.open(leftPath), ReplicaFile.open(rightPath)];
    for (const sql of ["INSERT INTO item (text) VALUES ('a')", 'CREATE INDEX text ON item (text)']) {
      second.append(change(first, sql).written);
      first.confirm();
    }
    assert.deepEqual(readTexts(second), ['a']);
    first.close();
    second.close();
    assert.deepEqual(readFileSync(leftPath), readFileSync(rightPath));
  });

  test('restores truncated pages when it is undone', (t) => {
    const { file, path } = openReplica(t);
    change(file, "INSERT INTO item (text) VALUES ('a' || printf('%50000c', 'b'))");
    file.confirm();
    file.checkpoint();
    const before = readFileSync(path);
    const { written, replaced } = change(file, 'DELETE FROM item; PRAGMA incremental_vacuum');
    assert.ok(written.pageCount < replaced.pageCount);
    file.undo();
    file.close();
    assert.deepEqual(readFileSync(path), before);
  });

  test('restores truncated pages that a checkpoint has skipped while it was pending', async (t) => {
    const { file } = openReplica(t);
    change(file, "INSERT INTO item (text) VALUES ('a' || printf('%50000c', 'b'))");
    file.confirm();
    const before = readTexts(file);
    change(file, 'DELETE FROM item; PRAGMA incremental_vacuum');
    // A background checkpoint is requested in a settled state, but its thread may start this late.
    await checkpointInThread(file.path);
    file.undo();
    assert.deepEqual(readTexts(file), before);
    assert.ok(file.checkpoint());
    file.verifyPages(1, file.pageCount);
    file.close();
  });

  test('keeps the contents of an unwritten page whose old frame a checkpoint has skipped', async (t) => {
    const { file } = openReplica(t);
    for (const text of [
      'INSERT INTO item (text) VALUES (randomblob(50000))',
      'DELETE FROM item; PRAGMA incremental_vacuum',
    ]) {
      change(file, text);
      file.confirm();
    }
    change(file, "INSERT INTO item (text) VALUES ('a')");
    await checkpointInThread(file.path);
    file.confirm();
    // SQLite does not write a page that one transaction adds and frees.
    change(file, 'CREATE TABLE one (key TEXT PRIMARY KEY); CREATE TABLE two (key TEXT PRIMARY KEY); DROP TABLE one');
    file.confirm();
    assert.ok(file.checkpoint());
    file.verifyPages(1, file.pageCount);
    file.close();
  });

  test('is rolled back if it throws, and is null if it changes nothing', (t) => {
    const { file } = openReplica(t);
    const fail = (): never => {
      throw new Error('not enough');
    };
    const changeAndFail = (writer: DatabaseSync): void => {
      writer.exec("INSERT INTO item (text) VALUES ('a')");
      fail();
    };
    assert.throws(() => file.write(changeAndFail), /not enough/);
    const count = file.write((writer) => writer.prepare('SELECT count(*) AS count FROM item').get()?.['count']);
    assert.deepEqual(count, { result: 0, batch: null });
    file.close();
  });

  test('blocks further changes while it is pending', (t) => {
    const { file } = openReplica(t);
    const { written } = change(file, "INSERT INTO item (text) VALUES ('a')");
    assert.throws(() => change(file, 'DELETE FROM item'), /a batch is pending/);
    assert.throws(() => file.append(written), /a batch is pending/);
    assert.throws(() => file.checkpoint(), /a batch is pending/);
    file.close();
  });

  test('can be resumed and undone after a restart', (t) => {
    const { file, path } = openReplica(t);
    change(file, "INSERT INTO item (text) VALUES ('a')");
    file.confirm();
    change(file, "UPDATE item SET text = 'b'");
    const copy = newPath(t);
    for (const suffix of ['', '-wal']) {
      copyFileSync(`${path}${suffix}`, `${copy}${suffix}`);
    }
    const restarted = ReplicaFile.open(copy);
    assert.deepEqual(readTexts(restarted), ['b']);
    assert.ok(restarted.resume() !== null);
    restarted.undo();
    assert.deepEqual(readTexts(restarted), ['a']);
    for (const open of [file, restarted]) {
      open.close();
    }
  });

  test('can be undone after SQLite has restarted the WAL for it', (t) => {
    const { file, path } = openReplica(t);
    file.checkpoint();
    change(file, "INSERT INTO item (text) VALUES ('a')");
    file.confirm();
    const other = new DatabaseSync(path);
    other.exec('BEGIN; SELECT count(*) FROM item');
    other.prepare('SELECT count(*) FROM item').get();
    assert.equal(file.checkpoint(), false);
    other.close();
    const before = file.walFrames;
    // The first frame overwrites the frame that held the previous version of the page.
    const { written } = change(file, "CREATE TABLE other (id); UPDATE item SET text = 'b'");
    assert.ok(file.walFrames === written.pages.length && before > 0);
    file.undo();
    assert.deepEqual(readTexts(file), ['a']);
    file.close();
  });

  test('leaves no stale schema in other connections when it is undone', (t) => {
    const { file, path } = openReplica(t);
    const other = new DatabaseSync(path);
    change(file, 'CREATE TABLE shape (one)');
    assert.deepEqual(other.prepare('SELECT * FROM shape').all(), []);
    file.undo();
    change(file, 'CREATE TABLE shape (two); INSERT INTO shape VALUES (2)');
    file.confirm();
    assert.deepEqual({ ...other.prepare('SELECT * FROM shape').get() }, { two: 2 });
    other.close();
    file.close();
  });
});

describe('a new database file', () => {
  for (const pageBytes of [512, 4096, 65_536]) {
    test(`is valid and uses incremental vacuum with a page size of ${pageBytes}`, (t) => {
      const path = newPath(t);
      createDatabaseFile(path, { pageBytes });
      const database = new DatabaseSync(path);
      const read = (name: string): unknown => Object.values(database.prepare(`PRAGMA ${name}`).get() ?? {})[0];
      const names = ['page_size', 'page_count', 'journal_mode', 'auto_vacuum', 'encoding', 'integrity_check'];
      assert.deepEqual(names.map(read), [pageBytes, 1, 'wal', 2, 'UTF-8', 'ok']);
      database.close();
    });
  }

  test('never overwrites an existing file, and must be created before it is opened', (t) => {
    const path = newPath(t);
    assert.throws(() => ReplicaFile.open(path), /ENOENT/);
    createDatabaseFile(path);
    assert.throws(() => createDatabaseFile(path), /EEXIST/);
  });
});
