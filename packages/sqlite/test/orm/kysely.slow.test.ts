import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { type Generated, Kysely, sql } from 'kysely';
import { type Migration, Migrator } from 'kysely/migration';
import { ReplicatedDialect } from '../../src/orm/kysely.ts';
import { IN_THIS_THREAD, newCluster, openAlone } from '../support/databases.ts';

interface Tables {
  readonly item: { id: Generated<number>; name: string; stock: number };
}

/** The insert violates a unique constraint if a migration runs twice. */
const MIGRATIONS: Record<string, Migration> = {
  '001-items': {
    async up(db) {
      await db.schema
        .createTable('item')
        .addColumn('id', 'integer', (column) => column.primaryKey())
        .addColumn('name', 'text', (column) => column.unique())
        .addColumn('stock', 'integer')
        .execute();
    },
  },
  '002-pens': {
    async up(db) {
      await db.insertInto('item').values({ name: 'pen', stock: 10 }).execute();
    },
  },
};

describe('Kysely', () => {
  test('migrates, reads and writes on three nodes at once', async (t) => {
    const open = await newCluster(t, 3, IN_THIS_THREAD);
    const databases = await Promise.all([1, 2, 3].map((id) => open(id)));
    const nodes = databases.map((database) => new Kysely<Tables>({ dialect: new ReplicatedDialect(database) }));
    const provider = { getMigrations: async () => MIGRATIONS };
    const results = await Promise.all(nodes.map((db) => new Migrator({ db, provider }).migrateToLatest()));
    assert.deepEqual(
      results.map(({ error }) => error),
      [undefined, undefined, undefined],
    );
    const sell = (db: Kysely<Tables>): Promise<void> =>
      db.transaction().execute(async (transaction) => {
        const { stock } = await transaction.selectFrom('item').select('stock').executeTakeFirstOrThrow();
        await transaction
          .updateTable('item')
          .set({ stock: stock - 1 })
          .execute();
      });
    await Promise.all(nodes.flatMap((db) => [sell(db), sell(db)]));
    for (const db of nodes) {
      assert.deepEqual(await db.selectFrom('item').selectAll().execute(), [{ id: 1, name: 'pen', stock: 4 }]);
    }
  });

  test('logs the statements that begin and end a transaction', async (t) => {
    const logged: string[] = [];
    const dialect = new ReplicatedDialect(await openAlone(t));
    const db = new Kysely<Tables>({ dialect, log: ({ query }) => void logged.push(query.sql) });
    await db.transaction().execute(async () => undefined);
    await assert.rejects(
      db.transaction().execute((transaction) => sql`commit`.execute(transaction)),
      TypeError,
    );
    assert.deepEqual(logged, ['begin', 'commit', 'begin', 'commit', 'rollback']);
  });

  test('shows the caller in the stack of a failed write, as the plain API does', async (t) => {
    const database = await openAlone(t);
    const db = new Kysely<Tables>({ dialect: new ReplicatedDialect(database) });
    const calls = [
      () => sql`DELETE FROM absent`.execute(db),
      () => database.exec('DELETE FROM absent'),
      () => database.prepare('INSERT INTO item (id) VALUES (?)').run('not a number'),
    ];
    for (const call of calls) {
      const applicationCode = async (): Promise<unknown> => await call();
      await assert.rejects(applicationCode, { name: 'SqliteError', stack: /applicationCode/ });
    }
  });

  test('returns write results and rolls back failed transactions', async (t) => {
    const open = await newCluster(t, 1, IN_THIS_THREAD);
    const db = new Kysely<Tables>({ dialect: new ReplicatedDialect(await open(1)) });
    await sql`CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT, stock INTEGER)`.execute(db);
    const insert = db.insertInto('item').values({ name: 'a', stock: 1 });
    assert.equal((await insert.executeTakeFirst()).insertId, 1n);
    assert.deepEqual(await insert.returning('id').execute(), [{ id: 2 }]);
    assert.equal((await db.updateTable('item').set({ stock: 5 }).executeTakeFirst()).numUpdatedRows, 2n);
    const transaction = await db.startTransaction().execute();
    await transaction.deleteFrom('item').where('id', '=', 1).execute();
    const part = await transaction.savepoint('part').execute();
    await part.deleteFrom('item').execute();
    await part.rollbackToSavepoint('part').execute();
    await sql`ROLLBACK\nTO part`.execute(part);
    await transaction.commit().execute();
    const failing = db.transaction().execute(async (failed) => {
      await failed.deleteFrom('item').execute();
      throw new Error('not enough');
    });
    await assert.rejects(failing, { message: 'not enough' });
    const write = sql`WITH name (value) AS (SELECT 'b') INSERT INTO item (name) SELECT value FROM name`;
    await write.execute(db);
    assert.deepEqual((await db.selectFrom('item').select('name').execute()).length, 2);
    const tables = await db.introspection.getTables();
    assert.ok(tables.some(({ name }) => name === 'item'));
  });
});

describe('recreating a table retains the rows that reference it', () => {
  const OFF = 'PRAGMA foreign_keys = OFF';
  const REMAKE = [
    'CREATE TABLE other (id INTEGER PRIMARY KEY)',
    'INSERT INTO other SELECT id FROM shelf',
    'DROP TABLE shelf',
    'ALTER TABLE other RENAME TO shelf',
  ];
  const runAll = async (db: Kysely<unknown>, texts: readonly string[]): Promise<void> => {
    for (const text of texts) {
      await sql.raw(text).execute(db);
    }
  };
  const keepsRows = async (t: TestContext, change: (db: Kysely<unknown>) => Promise<unknown>): Promise<void> => {
    const migrations = {
      '001': `CREATE TABLE shelf (id INTEGER PRIMARY KEY); CREATE TABLE item (id REFERENCES shelf ON DELETE CASCADE);
        INSERT INTO shelf VALUES (1); INSERT INTO item VALUES (1)`,
    };
    const open = await newCluster(t, 1, IN_THIS_THREAD);
    const db = new Kysely<unknown>({ dialect: new ReplicatedDialect(await open(1, { migrations })) });
    await change(db);
    assert.deepEqual((await sql`SELECT * FROM item`.execute(db)).rows, [{ id: 1 }]);
  };

  test('in a migration', (t) =>
    keepsRows(t, async (db) => {
      const up = (within: Kysely<unknown>) => runAll(within, [OFF, ...REMAKE, 'PRAGMA foreign_keys = ON']);
      const provider = { getMigrations: async () => ({ remake: { up } }) };
      assert.equal((await new Migrator({ db, provider }).migrateToLatest()).error, undefined);
    }));

  test('after the pragma, in a transaction of the same connection', (t) =>
    keepsRows(t, (db) => db.connection().execute((one) => runAll(one, [OFF, 'BEGIN', ...REMAKE, 'COMMIT']))));

  test('after the pragma on the instance, until foreign keys are enabled again', (t) =>
    keepsRows(t, async (db) => {
      await runAll(db, [OFF]);
      await db.transaction().execute((within) => runAll(within, REMAKE));
      await runAll(db, ['PRAGMA foreign_keys = ON']);
      assert.deepEqual((await sql`PRAGMA foreign_keys`.execute(db)).rows, [{ foreign_keys: 1 }]);
    }));

  test('by rejecting the pragma where it would have no effect', (t) =>
    keepsRows(t, async (db) => {
      const remake = (within: Kysely<unknown>) => runAll(within, [OFF, ...REMAKE]);
      await assert.rejects(db.transaction().execute(remake), /within a transaction/);
      const provider = { getMigrations: async () => ({ remake: { up: (it: Kysely<unknown>) => runAll(it, REMAKE) } }) };
      const given = await db
        .transaction()
        .execute((within) => new Migrator({ db: within as Kysely<unknown>, provider }).migrateToLatest());
      assert.match(String(given.error), /within a transaction/);
      await assert.rejects(db.connection().execute(remake), /item/);
    }));
});
