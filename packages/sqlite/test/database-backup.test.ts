import assert from 'node:assert/strict';
import { existsSync, mkdirSync, readdirSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { describe, test } from 'node:test';
import { sql } from '../src/sql/sql.ts';
import { CONFIG, IN_THIS_THREAD, newCluster, openAlone } from './support/databases.ts';
import { newPath } from './support/replica.ts';

const ITEMS = sql`SELECT * FROM item`;
const ADVICE = /pass \{ consistency: 'stale' \}$/;

describe('a backup', () => {
  test('is an ordinary point-in-time database, although writes continue', async (t) => {
    const database = await openAlone(t);
    const path = newPath(t);
    const fill = sql`WITH RECURSIVE number (value) AS (SELECT 1 UNION ALL SELECT value + 1 FROM number WHERE value < 700)
      INSERT INTO item (text) SELECT printf('%1000c', value) FROM number`;
    // Make the database larger than one chunk.
    for (let count = 0; count < 3; count += 1) {
      await database.run(fill);
    }
    const backup = database.backup(path);
    const writes = Array.from({ length: 3 }, () => database.run(fill));
    await Promise.all([backup, ...writes]);
    const copy = new DatabaseSync(path);
    const { count } = copy.prepare('SELECT count(*) AS count FROM item').get() ?? {};
    assert.ok(Number(count) >= 2100 && Number(count) % 700 === 0, `${count} rows`);
    assert.deepEqual({ ...copy.prepare('PRAGMA integrity_check').get() }, { integrity_check: 'ok' });
    copy.close();
    assert.equal(database.all(ITEMS).length, 4200);
    await assert.rejects(database.backup(join(path, 'absent')), { code: 'ENOTDIR' });
    await Promise.all([database.backup(path), database.backup(newPath(t))]);
  });

  test('fails without a quorum and keeps the earlier file, unless old rows are asked for', async (t) => {
    const open = await newCluster(t, 2, { ...IN_THIS_THREAD, migrations: { 1: 'CREATE TABLE item (text)' } });
    const [first, second] = await Promise.all([open(1), open(2)]);
    const path = newPath(t);
    const countItems = (): number => {
      using copy = new DatabaseSync(path);
      return copy.prepare(ITEMS.text).all().length;
    };
    await first.run(sql`INSERT INTO item VALUES ('a')`);
    await second.backup(path);
    await second.run(sql`INSERT INTO item VALUES ('b')`);
    await first.close();
    await assert.rejects(second.backup(path, { timeoutMs: 50 }), { code: 'TIMEOUT', timeoutMs: 50, message: ADVICE });
    assert.equal(countItems(), 1);
    await second.backup(path, { consistency: 'stale' });
    assert.equal(countItems(), 2);
  });

  test('adds its advice to no read that has waited for the same quorum', async (t) => {
    const open = await newCluster(t, 2, { ...IN_THIS_THREAD, config: { ...CONFIG, proposeTimeoutMs: 1000 } });
    const [first, second] = await Promise.all([open(1), open(2)]);
    await first.close();
    const calls = [second.backup(newPath(t)), second.read(() => null)];
    const [ofBackup, ofRead] = await Promise.all(calls.map((call) => call.then(assert.fail, (error) => error)));
    assert.match(ofBackup.message, ADVICE);
    assert.doesNotMatch(ofRead.message, ADVICE);
    assert.deepEqual([ofBackup.constructor, { ...ofBackup }], [ofRead.constructor, { ...ofRead }]);
  });

  test('is complete and leaves no temporary file when several target the same path', async (t) => {
    const [database, other] = [await openAlone(t), await openAlone(t)];
    const path = newPath(t);
    await Promise.all([database, database, other].map((each) => each.backup(path)));
    assert.equal(checkIntegrity(path), 'ok');
    const directory = join(dirname(path), 'directory');
    mkdirSync(directory);
    await assert.rejects(database.backup(directory), { code: 'EISDIR' });
    assert.deepEqual(readdirSync(dirname(path)).sort(), ['db', 'directory']);
  });

  test('is refused beside the journal or WAL of a deleted database, which would destroy it', async (t) => {
    const database = await openAlone(t);
    const path = newPath(t);
    for (const side of [`${path}-journal`, `${path}-wal`]) {
      writeFileSync(side, 'of an earlier database');
      await assert.rejects(database.backup(path), { message: new RegExp(`${side} belongs to an earlier file`) });
      assert.equal(existsSync(path), false);
      rmSync(side);
    }
    await database.backup(path);
  });

  test('replaces a database with an unused journal, but not during its transaction', async (t) => {
    const database = await openAlone(t);
    const path = newPath(t);
    const other = new DatabaseSync(path);
    other.exec('PRAGMA journal_mode = persist; CREATE TABLE old (a); BEGIN; INSERT INTO old VALUES (1)');
    await assert.rejects(database.backup(path), { code: 'LOCKED' });
    other.exec('COMMIT');
    other.close();
    await database.backup(path);
    assert.equal(checkIntegrity(path), 'ok');
  });

  test('replaces a corrupt or non-database file together with its WAL', async (t) => {
    const database = await openAlone(t);
    const path = newPath(t);
    for (const corruption of [() => writeFileSync(path, 'no database'.repeat(500)), () => truncateSync(path, 5000)]) {
      for (const logs of [[], [''], ['no log'.repeat(100)]]) {
        corruption();
        for (const log of logs) {
          writeFileSync(`${path}-wal`, log);
        }
        await database.backup(path);
        assert.deepEqual(readdirSync(dirname(path)), ['db']);
        assert.equal(checkIntegrity(path), 'ok');
      }
    }
  });
});

function checkIntegrity(path: string): unknown {
  const database = new DatabaseSync(path);
  try {
    return database.prepare('PRAGMA integrity_check').get()?.['integrity_check'];
  } finally {
    database.close();
  }
}
