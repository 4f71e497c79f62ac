import assert from 'node:assert/strict';
import { test } from 'node:test';
import { loadMigrations, readMigrations } from '../src/database/migration-files.ts';
import { openAlone } from './support/databases.ts';
import { directoryWith } from './support/directory-with.ts';
import { drizzleRowOf, MigratedFile, prismaRowOf, scriptOf } from './support/migrated-file.ts';
import { SAVED, UTF_16 } from './support/saved-text.ts';

const CITIES = "CREATE TABLE city (name);\r\nINSERT INTO city VALUES ('Zürich, Genève');\r\n";
const legacy = (text: string): Uint8Array => Buffer.from(text, 'latin1');

/** Resolves with the reason of a refusal, or with all steps that have run. */
async function open(
  file: MigratedFile,
  files: Record<string, string | Uint8Array>,
  baseline?: string,
): Promise<string> {
  return (await file.open(() => loadMigrations(directoryWith(files), baseline))) ?? file.steps.join();
}

test('an applied migration is recognized however it was saved, then and now', async () => {
  for (const [then, saveThen] of Object.entries(SAVED)) {
    for (const [now, saveNow] of Object.entries(SAVED)) {
      const file = new MigratedFile();
      await open(file, { '1.sql': saveThen(scriptOf(1)) });
      assert.equal(await open(file, { '1.sql': saveNow(scriptOf(1)), '2.sql': scriptOf(2) }), '1,2', `${then}, ${now}`);
    }
  }
});

test('so is one from whose lines an editor has removed the final spaces', async () => {
  const file = new MigratedFile();
  await open(file, { '1.sql': scriptOf(1).replaceAll('\n', ' \t\n') });
  assert.equal(await open(file, { '1.sql': scriptOf(1), '2.sql': scriptOf(2) }), '1,2');
});

test('so is one of which Prisma or Drizzle has recorded only a hash', async () => {
  const spellings = [scriptOf(1), scriptOf(1).trimEnd(), `\ufeff${scriptOf(1).replaceAll('\n', '\r\n')}`];
  for (const then of spellings) {
    for (const row of [prismaRowOf('1', then), drizzleRowOf(then)]) {
      for (const now of spellings) {
        const file = new MigratedFile(scriptOf(1) + row);
        await open(file, { '1.sql': now }, '1');
        assert.equal(await open(file, { '1.sql': now, '2.sql': scriptOf(2) }), '1,2');
      }
    }
  }
});

test('nothing runs if a pending file is not UTF-8, in either layout', async () => {
  for (const suffix of ['.sql', '/migration.sql']) {
    for (const bytes of [
      legacy(CITIES),
      UTF_16(CITIES),
      Buffer.from('SELECT 1', 'utf16le'),
      'DELETE FROM log -- \0\nWHERE 0',
    ] as const) {
      const file = new MigratedFile();
      const files = { [`1${suffix}`]: scriptOf(1), [`2${suffix}`]: bytes };
      assert.match(await open(file, files), new RegExp(`/2${suffix} is not UTF-8 text.*save it as UTF-8`));
      const read = { ...readMigrations(directoryWith(files)) };
      assert.match((await file.open(() => loadMigrations(read))) ?? '', /is not UTF-8/);
      assert.deepEqual(file.steps, []);
      assert.equal(await open(file, { ...files, [`2${suffix}`]: CITIES }), '1');
    }
  }
});

test('nothing runs if a comment that ends with CR alone would hide SQL, unless the file has been applied', async () => {
  const hidden = `-- two\r${scriptOf(2).replaceAll('\n', '\r')}`;
  const file = new MigratedFile();
  assert.match(await open(file, { '1.sql': scriptOf(1), '2.sql': hidden }), /2 ends a -- comment with CR alone/);
  const harmless = `-- a\r -- b\r\r\n/* c\rd */ SELECT '-- e\rf';\r${scriptOf(2)}`;
  assert.equal(await open(file, { '1.sql': scriptOf(1), '2.sql': harmless }), '1,2');
  const old = new MigratedFile(`CREATE TABLE zlayer_migration (name TEXT PRIMARY KEY, text TEXT NOT NULL);
    INSERT INTO zlayer_migration VALUES ('2', '${hidden.replaceAll("'", "''")}')`);
  assert.equal(await open(old, { '2.sql': hidden, '3.sql': scriptOf(3) }), '3');
});

test('nothing runs below a described heading of a down section, unless the file has been applied', async () => {
  const textWith = (comment: string): string => `${scriptOf(1)}\n${comment}\n${scriptOf(2)}`;
  for (const heading of [
    '-- Rollback: removes the refunds',
    '-- Undo (by hand)',
    '/* REVERT - drops it */',
    '-- Downgrade script: drops it',
    '-- The end of the migration\n-- rollback.',
  ]) {
    const text = textWith(heading);
    for (const name of ['1.sql', '1/migration.sql']) {
      const file = new MigratedFile();
      assert.match(await open(file, { [name]: text }), /has the marker .* reword it/, heading);
      assert.deepEqual(file.steps, []);
    }
    assert.equal(await open(new MigratedFile(), { 'migration_lock.toml': '', '1/migration.sql': text }), '1,2');
    const old = new MigratedFile(`CREATE TABLE zlayer_migration (name TEXT PRIMARY KEY, text TEXT NOT NULL);
      INSERT INTO zlayer_migration VALUES ('1', '${text.replaceAll("'", "''")}')`);
    assert.equal(await open(old, { '1.sql': text, '3.sql': scriptOf(3) }), '3');
  }
  for (const note of ['-- Rollback: none', '-- Undo: not needed', '-- undo the import', '-- It is rounded\n-- down.']) {
    assert.equal(await open(new MigratedFile(), { '1.sql': textWith(note) }), '1,2', note);
  }
});

test('a file may be empty, contain U+FFFD, or have another encoding in its comments', async () => {
  const files = {
    '1.sql': legacy(`-- für\n${scriptOf(1)} /* Genève's */`),
    '2.sql': `${scriptOf(2)} SELECT '\ufffd';`,
    '3.sql': '',
  };
  assert.equal(await open(new MigratedFile(), files), '1,2');
});

test('a database that has applied a garbled file continues, before and after the file is converted', async () => {
  // The rows that release 0.9.0 writes for the file in Windows-1252.
  const garbled = "CREATE TABLE city (name);\r\nINSERT INTO city VALUES ('Z\ufffdrich, Gen\ufffdve');\r\n";
  const file = new MigratedFile(`${garbled}
    CREATE TABLE zlayer_migration (name TEXT PRIMARY KEY, text TEXT NOT NULL);
    INSERT INTO zlayer_migration VALUES ('1', '${garbled.replaceAll("'", "''")}')`);
  assert.equal(await open(file, { '1.sql': legacy(CITIES) }), '');
  assert.equal(await open(file, { '1.sql': legacy(CITIES), '2.sql': scriptOf(2) }), '2');
  const later = { '2.sql': scriptOf(2), '3.sql': scriptOf(3) };
  assert.match(await open(file, { '1.sql': CITIES.replace('ü', 'ue'), ...later }), /with another text/);
  assert.equal(await open(file, { '1.sql': CITIES, ...later }), '2,3');
  assert.deepEqual(file.warnings, []);
});

test('a change of a letter in a valid file is refused', async () => {
  const file = new MigratedFile();
  await open(file, { '1.sql': CITIES });
  for (const changed of [CITIES.replace('ü', 'ö'), legacy(CITIES), CITIES.toLowerCase()]) {
    assert.match(await open(file, { '1.sql': changed, '2.sql': scriptOf(2) }), /with another text/);
  }
});

test('the error of a migration names it, and keeps its code', async (t) => {
  const first = 'CREATE TABLE item (id PRIMARY KEY); INSERT INTO item VALUES (1)';
  for (const [second, expected] of [
    ['CREATE TABLE b (x,)', { code: 'SQLITE_ERROR', stack: /migration 2_second failed: near "\)": syntax error/ }],
    ['INSERT INTO item VALUES (1)', { code: 'SQLITE_CONSTRAINT_PRIMARYKEY' }],
    ['BEGIN; SELECT 1', { name: 'TypeError' }],
  ] as const) {
    const opening = openAlone(t, { migrations: { '1_first': first, '2_second': second } });
    await assert.rejects(opening, { ...expected, message: /^migration 2_second failed: / });
  }
});
