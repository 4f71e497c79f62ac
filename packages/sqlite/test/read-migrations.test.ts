import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { loadMigrations, readMigrations } from '../src/database/migration-files.ts';
import { createMigrationCheck } from '../src/database/migrations.ts';
import { sql } from '../src/sql/sql.ts';
import { IN_THIS_THREAD, newCluster, openAlone, SILENT, type TestOptions } from './support/databases.ts';
import { directoryWith } from './support/directory-with.ts';
import { newPath } from './support/replica.ts';

test('readMigrations reads the directory layouts of Drizzle and Prisma', () => {
  const directory = temporaryDirectory();
  for (const name of ['meta', '20260101_items']) {
    mkdirSync(join(directory, name));
  }
  const files = ['0000_first.sql', '20260101_items/migration.sql', 'migration_lock.toml', 'meta/0000_snapshot.json'];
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
    const migrations = loadMigrations({ a: text('a', ending), b: text('b', ending), c: text('c', ending) });
    assert.equal(createMigrationCheck(database, migrations, SILENT)(), true);
  }
  assert.equal(createMigrationCheck(database, loadMigrations({ a: text('a', ' ') }), SILENT)(), false);
});

const [CREATE, EMPTY] = ['CREATE TABLE item (text);', 'DELETE FROM item;'];
const add = (text: string): string => `INSERT INTO item VALUES ('${text}');`;

/** Runs `script` on a new database. The result restarts it with other options, and returns the rows of `item`. */
async function existing(t: TestContext, script: string): Promise<(options: TestOptions) => Promise<unknown[]>> {
  const open = await newCluster(t, 1, IN_THIS_THREAD);
  const first = await open(1);
  await first.exec(script);
  await first.close();
  return async (options) => {
    const database = await open(1, options);
    const texts = database.prepare('SELECT text FROM item').pluck().all();
    await database.close();
    return texts;
  };
}

test('only up files and up sections run', async (t) => {
  const files = {
    '0.sql': CREATE,
    '1/up.sql': add('1'),
    '1/down.sql': EMPTY,
    '2.up.sql': add('2'),
    '2.down.sql': EMPTY,
    '3.sql': `-- +goose Up\r\n${add('\n-- +goose Down\n')}\r\n-- +goose Down\r\n${EMPTY}`,
    '4.sql': `-- migrate:down\n${EMPTY}\n-- migrate:up transaction:false\n${add('4')}`,
    '5-up.sql': add('5'),
    '5-down.sql': EMPTY,
    '6_scale_down.sql': `${add('6')} -- down`,
    'V7__a.sql': add('7'),
    'U7__a.sql': EMPTY,
  };
  const start = await existing(t, '');
  const expected = ['1', '2', '\n-- +goose Down\n', '4', '5', '6', '7'];
  assert.deepEqual(await start({ migrations: directoryWith(files) }), expected);
  assert.deepEqual(await start({ migrations: { '8.up.sql': add('8'), '8.down.sql': EMPTY } }), [...expected, '8']);
});

test('a directory without migrations, and a down section that is unclear, are refused before anything runs', async (t) => {
  for (const files of [{}, { '1.down.sql': EMPTY }, { 'sqlite/1.sql': CREATE }]) {
    assert.throws(() => readMigrations(directoryWith(files)), /has no migrations/);
  }
  const start = await existing(t, CREATE);
  for (const marker of ['-- Down', '-- +goose Down', '---- create above / drop below ----']) {
    await assert.rejects(
      start({ migrations: { a: add('a'), b: `${marker}\n${EMPTY}` }, migrationsBaseline: 'none' }),
      /migration b .*down section/,
    );
  }
  assert.deepEqual(await start({}), []);
});

test('a database that 0.2.0 migrated starts, and runs neither a recorded file nor one that was ignored', async (t) => {
  const recorded = { '1.down': EMPTY, '1.up': CREATE, 2: `-- +goose Up\n${EMPTY}\n-- +goose Down\n`, 3: '-- Down' };
  const rows = Object.entries(recorded).map(([name, text]) => `('${name}', '${text}')`);
  const start = await existing(
    t,
    `${CREATE} ${add('old')} CREATE TABLE zlayer_migration (name TEXT PRIMARY KEY, text TEXT NOT NULL);
    INSERT INTO zlayer_migration VALUES ${rows}`,
  );
  const files = Object.entries({ ...recorded, '4/up': EMPTY, '5/up': add('5'), 6: add('6') });
  const migrations = directoryWith(Object.fromEntries(files.map(([name, text]) => [`${name}.sql`, text])));
  const warnings: unknown[] = [];
  const logger = { ...SILENT, warn: (_fields: unknown, message: unknown) => void warnings.push(message) };
  assert.deepEqual(await start({ migrations, logger }), ['old', '6']);
  assert.match(warnings.join(), /4\/up.sql.*migrationsBaseline/);
  assert.deepEqual(await start({ migrations, migrationsBaseline: '4' }), ['old', '6', '5']);
  assert.deepEqual(await start({ migrations }), ['old', '6', '5']);
});

test('NAME/up.sql runs on existing tables only with a baseline, which a new database ignores', async (t) => {
  const migrations = directoryWith({ '1/up.sql': `DROP TABLE IF EXISTS item; ${CREATE}`, '2/up.sql': add('2') });
  const start = await existing(t, CREATE + add('old'));
  await assert.rejects(start({ migrations }), /1\/up.sql.*migrationsBaseline/);
  await assert.rejects(start({ migrations, migrationsBaseline: '0' }), /the name of a migration/);
  assert.deepEqual(await start({ migrations, migrationsBaseline: '1' }), ['old', '2']);
  assert.deepEqual(await (await existing(t, CREATE + add('old')))({ migrations, migrationsBaseline: 'none' }), ['2']);
  assert.deepEqual(await (await existing(t, ''))({ migrations, migrationsBaseline: '2' }), ['2']);
});

test('a baseline that was forgotten, or that makes the next migration fail, can still be corrected', async (t) => {
  const migrations = { 1: EMPTY, 2: CREATE, 3: add('3') };
  const start = await existing(t, CREATE + add('old'));
  await assert.rejects(start({ migrations }), /may already have 1, 2, 3: set migrationsBaseline/);
  await assert.rejects(start({ migrations, migrationsBaseline: '1' }), /already exists/);
  assert.deepEqual(await start({ migrations, migrationsBaseline: '2' }), ['old', '3']);
});
