import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import { readMigrations } from '../src/database/migrations.ts';
import { sql } from '../src/sql/sql.ts';
import { openAlone } from './support/databases.ts';
import { newPath } from './support/replica.ts';

test('readMigrations reads the directory layouts of Drizzle and Prisma', (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'zlayer-migrations-'));
  t.after(() => rmSync(directory, { recursive: true }));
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
