import assert from 'node:assert/strict';
import { closeSync, copyFileSync, openSync, readFileSync, writeSync } from 'node:fs';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { createDatabaseFile } from '../../src/file/database-file.ts';
import { ReplicaFile } from '../../src/file/replica-file.ts';
import { addIndexEntries, frameOffset, INDEX_BLOCK_BYTES, indexRangeOf } from '../../src/file/wal-format.ts';
import { change, newPath, readTexts } from '../support/replica.ts';

const PAGE_BYTES = 512;

function open(t: TestContext): ReplicaFile {
  const path = newPath(t);
  createDatabaseFile(path, { pageBytes: PAGE_BYTES });
  return ReplicaFile.open(path);
}

test('appended commits get the index entries that SQLite builds from the WAL, also after it has restarted', (t) => {
  const [origin, other] = [open(t), open(t)];
  const replicate = (text: string): void => {
    other.append(change(origin, text).written);
    origin.confirm();
  };
  replicate('CREATE TABLE item (id INTEGER PRIMARY KEY, text)');
  for (const sizes of [[3e6], [1e6, 10, 1.5e6, 10, 2e6]]) {
    other.checkpoint();
    for (const size of sizes) {
      replicate(`REPLACE INTO item VALUES (${size}, randomblob(${size}))`);
    }
  }
  assert.deepEqual(readTexts(other), readTexts(origin));
  const copy = newPath(t);
  for (const end of ['', '-wal']) {
    copyFileSync(other.path + end, copy + end);
  }
  const rebuilt = new DatabaseSync(copy);
  assert.equal(rebuilt.prepare('PRAGMA integrity_check').get()?.['integrity_check'], 'ok');
  const [found, expected] = [readFileSync(`${other.path}-shm`), readFileSync(`${copy}-shm`)];
  assert.equal(expected.byteLength, 3 * INDEX_BLOCK_BYTES);
  assert.deepEqual(found.subarray(12, 40), expected.subarray(12, 40));
  assert.ok(found.subarray(136, expected.byteLength).equals(expected.subarray(136)));
  for (const each of [rebuilt, origin, other]) {
    each.close();
  }
});

test('the entries of an unfinished transaction are removed before others take their place', () => {
  const { byteCount } = indexRangeOf(1);
  const [found, expected] = [new Uint8Array(byteCount), new Uint8Array(byteCount)];
  addIndexEntries(found, 0, [7, 7, 7, 8, 9]);
  addIndexEntries(found, 2, [10]);
  addIndexEntries(expected, 0, [7, 7, 10]);
  assert.deepEqual(found, expected);
});

test('appending a commit does not make SQLite reread the WAL', (t) => {
  const file = open(t);
  change(file, 'CREATE TABLE item (id INTEGER PRIMARY KEY, text)');
  file.confirm();
  const { written } = change(file, "INSERT INTO item (text) VALUES ('a')");
  file.undo();
  // A rebuilt index would end before the frame with this salt.
  const descriptor = openSync(`${file.path}-wal`, 'r+');
  writeSync(descriptor, Buffer.alloc(8), 0, 8, frameOffset(1, PAGE_BYTES) + 8);
  closeSync(descriptor);
  file.append(written);
  assert.deepEqual(readTexts(file), ['a']);
  file.close();
});
