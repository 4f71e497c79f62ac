/** Every migrator refuses to reuse a deleted key. sql/key-guard.test.ts has the kinds of statements. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import knex, { type Knex } from 'knex';
import { Kysely, sql as kyselySql } from 'kysely';
import { Migrator } from 'kysely/migration';
import { type Database, sql } from '../../src/index.ts';
import { migrate } from '../../src/orm/drizzle.ts';
import { knexConfig } from '../../src/orm/knex.ts';
import { ReplicatedDialect } from '../../src/orm/kysely.ts';
import { IN_THIS_THREAD, newCluster, openAlone } from '../support/databases.ts';
import { directoryWith } from '../support/directory-with.ts';

const TABLES = `CREATE TABLE account (id INTEGER PRIMARY KEY, name TEXT);
  CREATE TABLE api_key (account REFERENCES account ON DELETE CASCADE);
  INSERT INTO account (name) VALUES ('demo'); INSERT INTO api_key VALUES (1)`;
const [DELETE, INSERT] = ['DELETE FROM account', "INSERT INTO account (name) VALUES ('treasury')"];
const OWNERS = sql`SELECT name FROM api_key JOIN account ON id = account`;
const REFUSED = /could get another one/;

async function withKnex(database: Database, statements: readonly string[], isInTransaction: boolean): Promise<void> {
  const up = async (db: Knex): Promise<void> => {
    for (const text of statements) {
      await db.raw(text);
    }
  };
  const migrationSource = {
    getMigrations: async () => ['1'],
    getMigrationName: String,
    getMigration: async () => ({ up, down: up }),
  };
  const db = knex({ ...knexConfig(database), migrations: { migrationSource }, log: { warn() {} } });
  const latest = (from: Knex): Promise<unknown> => from.migrate.latest();
  await (isInTransaction ? db.transaction(latest, { enforceForeignCheck: false }) : latest(db)).finally(() =>
    db.destroy(),
  );
}

const MIGRATORS: Readonly<Record<string, (database: Database, statements: readonly string[]) => Promise<unknown>>> = {
  Drizzle(database, statements) {
    const entries = ['0_off', '1_own'].map((tag, index) => ({ tag, when: index + 1, breakpoints: true }));
    const migrationsFolder = directoryWith({
      'meta/_journal.json': JSON.stringify({ entries }),
      '0_off.sql': 'PRAGMA foreign_keys = OFF',
      '1_own.sql': statements.join(';--> statement-breakpoint\n'),
    });
    return migrate(database, { migrationsFolder });
  },
  async Kysely(database, statements) {
    const up = async (db: Kysely<unknown>): Promise<void> => {
      for (const text of statements) {
        await kyselySql.raw(text).execute(db);
      }
    };
    const db = new Kysely({ dialect: new ReplicatedDialect(database) });
    const { error } = await new Migrator({
      db,
      provider: { getMigrations: async () => ({ 1: { up } }) },
    }).migrateToLatest();
    assert.ifError(error);
  },
  Knex: (database, statements) => withKnex(database, statements, false),
  'Knex in a transaction': (database, statements) => withKnex(database, statements, true),
};

for (const [name, run] of Object.entries(MIGRATORS)) {
  test(`the migrator of ${name} refuses to reuse a referenced key, unless told otherwise`, async (t) => {
    for (const [remedy, owners] of [
      [[DELETE, 'ALTER TABLE account ADD COLUMN note', 'DELETE FROM api_key', INSERT], []],
      [['PRAGMA foreign_keys = OFF', DELETE, INSERT], [{ name: 'treasury' }]],
    ] as const) {
      const database = await openAlone(t, { migrations: undefined, localReads: false });
      await database.exec(TABLES);
      await assert.rejects(run(database, [DELETE, INSERT]), REFUSED);
      assert.deepEqual(await database.read(OWNERS), [{ name: 'demo' }]);
      await run(database, remedy);
      assert.deepEqual(await database.read(OWNERS), owners);
    }
  });
}

test('the option migrations refuses it too, and changes nothing', async (t) => {
  const open = await newCluster(t, 1, IN_THIS_THREAD);
  await assert.rejects(open(1, { migrations: { 1: TABLES, 2: `${DELETE}; ${INSERT}` } }), REFUSED);
  const database = await open(1, { migrations: { 1: TABLES } });
  assert.deepEqual(await database.read(OWNERS), [{ name: 'demo' }]);
});

test('a transaction that has turned foreign keys off itself may reuse a key', async (t) => {
  const database = await openAlone(t, { migrations: { 1: TABLES } });
  const db = knex(knexConfig(database));
  t.after(() => db.destroy());
  await db.transaction((own) => own.raw(DELETE).then(() => own.raw(INSERT)), { enforceForeignCheck: false });
  assert.deepEqual(await database.read(OWNERS), [{ name: 'treasury' }]);
});
