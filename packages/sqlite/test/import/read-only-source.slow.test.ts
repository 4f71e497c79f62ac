/** Reads databases that are in use, or on a read-only mount. */
import assert from 'node:assert/strict';
import { copyFileSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { describe, type TestContext, test } from 'node:test';
import { NodeProcess } from '../../../../test/support/node-process.ts';
import { skipUnless } from '../../../../test/support/programs.ts';
import { canRestrict, inSandbox } from '../../../../test/support/sandbox.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { readSource } from '../../src/file/vacuum-into.ts';
import { OtherProcess } from '../support/other-process.ts';
import { newPath } from '../support/replica.ts';

const PROGRAM = new URL('../../src/cli/main.ts', import.meta.url);
const INSERT = 'INSERT INTO item VALUES (randomblob(9000))';

function countRows(database: DatabaseSync): unknown {
  return database.prepare('SELECT count(*) AS count FROM item').get()?.['count'];
}

function countRowsOf(path: string): unknown {
  const database = new DatabaseSync(path);
  const count = countRows(database);
  database.close();
  return count;
}

describe('a source with a rollback journal', () => {
  test('is read once its writer has committed', async (t) => {
    const path = newPath(t);
    const writer = new OtherProcess(t, path);
    await writer.run('CREATE TABLE item (bytes)');
    await writer.run('BEGIN EXCLUSIVE');
    // The process runs these in order, while this thread waits for the lock.
    const slowInsert = `WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000000)
      INSERT INTO item SELECT count(*) FROM n`;
    const statements = [writer.run(slowInsert), writer.run('COMMIT')];
    readSource(path, {}, (database) => assert.equal(countRows(database), 1));
    await Promise.all(statements);
  });

  test('is refused with a remedy after its writer has crashed', async (t) => {
    const path = newPath(t);
    const writer = new OtherProcess(t, path);
    for (const text of ['CREATE TABLE item (bytes)', 'PRAGMA cache_size = 1', 'BEGIN', ...Array(20).fill(INSERT)]) {
      await writer.run(text);
    }
    await writer.kill();
    assert.throws(() => readSource(path, {}, countRows), /interrupted transaction: open it once with `sqlite3`/);
    assert.equal(countRowsOf(path), 0);
    readSource(path, {}, (database) => assert.equal(countRows(database), 0));
  });
});

describe('on a read-only mount', { skip: skipUnless(canRestrict(), 'user and mount namespaces') }, () => {
  /** Asserts that `verify`, `backup` and `restore` succeed, and that the copies have `rowCount` rows. */
  async function assertReadable(t: TestContext, path: string, rowCount: number): Promise<void> {
    const volume = temporaryDirectory();
    const [copy, directory] = [join(volume, 'copy'), join(volume, 'node')];
    const before = readFileSync(path);
    for (const args of [
      ['verify', path],
      ['backup', path, '--to', copy],
      ['restore', path, '--to', directory],
    ]) {
      const child = new NodeProcess(t, [PROGRAM, ...args], inSandbox({ volume, temporaryFolder: 'none' }));
      assert.deepEqual(await child.exit, [0, null], child.stdout + child.stderr);
    }
    assert.deepEqual([countRowsOf(copy), countRowsOf(join(directory, 'db-restored'))], [rowCount, rowCount]);
    assert.ok(readFileSync(path).equals(before));
  }

  /** Returns a database whose two rows are only in its WAL, and its WAL index as it was after the first row. */
  async function openWriter(t: TestContext) {
    const folder = join(dirname(newPath(t)), 'a ?#% b');
    mkdirSync(folder);
    const path = join(folder, 'db');
    const writer = new OtherProcess(t, path);
    for (const text of ['PRAGMA journal_mode = wal', 'CREATE TABLE item (bytes)', INSERT]) {
      await writer.run(text);
    }
    const outdatedIndex = readFileSync(`${path}-shm`);
    await writer.run(INSERT);
    return { path, writer, outdatedIndex };
  }

  test('a closed database is read', async (t) => {
    const { path, writer } = await openWriter(t);
    await writer.kill();
    assert.equal(countRowsOf(path), 2);
    assert.ok(!existsSync(`${path}-wal`));
    await assertReadable(t, path, 2);
  });

  test('a database is read while its writer has it open', async (t) => {
    await assertReadable(t, (await openWriter(t)).path, 2);
  });

  test('a WAL is read although its index is outdated', async (t) => {
    const { path, writer, outdatedIndex } = await openWriter(t);
    await writer.kill();
    writeFileSync(`${path}-shm`, outdatedIndex);
    await assertReadable(t, path, 2);
  });

  test('a WAL without an index is read up to its last complete commit', async (t) => {
    const { path, writer } = await openWriter(t);
    await writer.run(INSERT);
    const copy = newPath(t);
    copyFileSync(path, copy);
    const wal = readFileSync(`${path}-wal`);
    wal.writeUInt8(wal.readUInt8(wal.length - 1) ^ 1, wal.length - 1);
    writeFileSync(`${copy}-wal`, wal);
    await assertReadable(t, copy, 2);
  });

  test('a database that changes while it is read without locks is refused', async (t) => {
    const { path, writer } = await openWriter(t);
    await writer.kill();
    countRowsOf(path);
    const module = new URL('../../src/file/vacuum-into.ts', import.meta.url);
    const program = `import { readSync, writeSync } from 'node:fs'; import { readSource } from '${module}';
      readSource(process.argv[1], {}, () => { writeSync(1, 'reading\\n'); readSync(0, Buffer.alloc(1)); });`;
    const sandbox = inSandbox({ volume: temporaryDirectory(), temporaryFolder: 'none' });
    const reader = new NodeProcess(t, ['--input-type=module', '--eval', program, path], sandbox);
    await reader.whenPrinted(/reading/);
    const database = new DatabaseSync(path);
    database.exec(INSERT);
    database.close();
    reader.child.stdin.end();
    await reader.exit;
    assert.match(reader.stderr, /has changed while it was read: stop the program/);
  });
});
