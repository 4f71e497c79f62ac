import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { findPending, readMigrations } from '../src/database/migrations.ts';
import { sql } from '../src/sql/sql.ts';
import { openAlone } from './support/databases.ts';
import { newPath } from './support/replica.ts';

test('readMigrations reads the directory layouts of Drizzle and Prisma', () => {
  const directory = temporaryDirectory();
  for (const name of ['meta', '20260101_items']) {
    mkdirSync(join(directory, name));
  }
  const files = ['0000_first.sql', '20260101_items/migration.sql', 'migration_lock.toml', 'meta/_journal.json'];
  for (const name of files) {
    writeFileSync(join(directory, name), `of ${name}`);
  }
  assert.deepEqual(readMigrations(directory), {
    '0000_first': 'of 0000_first.sql',
    '20260101_items': 'of 20260101_items/migration.sql',
  });
  assert.throws(() => readMigrations(join(directory, 'absent')), { code: 'ENOENT' });
});

test('openDatabase accepts a directory of migrations', async (t) => {
  const directory = dirname(newPath(t));
  writeFileSync(join(directory, '001.sql'), 'CREATE TABLE note (text)');
  assert.deepEqual((await openAlone(t, { migrations: directory })).all(sql`SELECT * FROM note`), []);
});

test('readMigrations follows the links of a ConfigMap volume', (t) => {
  const directory = dirname(newPath(t));
  mkdirSync(join(directory, '..2026/001'), { recursive: true });
  writeFileSync(join(directory, '..2026/001/migration.sql'), 'first');
  symlinkSync('..2026', join(directory, '..data'));
  symlinkSync('..data/001', join(directory, '001'));
  assert.deepEqual(readMigrations(directory), { '001': 'first' });
});

test('a migration counts as applied with either line ending, also if Drizzle applied it', async (t) => {
  const text = (table: string, ending: string): string => `CREATE TABLE ${table} (${ending}text)`;
  const database = await openAlone(t, { migrations: { a: text('a', '\r\n') } });
  await database.exec('CREATE TABLE __drizzle_migrations (hash)');
  for (const applied of [text('b', '\r\n'), text('c', '\n')]) {
    await database.run(
      sql`INSERT INTO __drizzle_migrations VALUES (${createHash('sha256').update(applied).digest('hex')})`,
    );
  }
  for (const ending of ['\n', '\r\n']) {
    assert.deepEqual(findPending(database, { a: text('a', ending), b: text('b', ending), c: text('c', ending) }), []);
  }
  assert.throws(() => findPending(database, { a: text('a', ' ') }), /was modified/);
});
