/** test/interop/sql-clients.ts has the same test for the clients of remote SQL. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { MikroORM, SqliteDriver } from '@mikro-orm/sql';
import { sql as drizzleSql } from 'drizzle-orm';
import { sql as drizzleV1Sql } from 'drizzle-orm-v1';
import { drizzle as drizzleV1 } from 'drizzle-orm-v1/sqlite-proxy';
import knex, { type Knex } from 'knex';
import { Kysely } from 'kysely';
import type { Database } from '../../src/index.ts';
import { drizzle } from '../../src/orm/drizzle.ts';
import { connectDrizzle } from '../../src/orm/drizzle-v1.ts';
import { knexConfig } from '../../src/orm/knex.ts';
import { ReplicatedDialect } from '../../src/orm/kysely.ts';
import { PrismaReplicated } from '../../src/orm/prisma.ts';
import { openAlone } from '../support/databases.ts';
import { getPrismaClientClass } from './fixtures/prisma/class.ts';

const INSERT = 'INSERT INTO item (text) VALUES (?)';
const LONG = { limitMs: 600_000 };

interface Orm<Handle> {
  readonly root: Handle;
  readonly transact: (run: (handle: Handle) => Promise<void>) => Promise<unknown>;
  readonly write: (handle: Handle, text: string) => unknown;
}

async function check<Handle>(database: Database, { root, transact, write }: Orm<Handle>): Promise<void> {
  await write(root, 'outside');
  await transact(async (handle) => {
    await write(handle, 'commit');
    await write(handle, 'commit');
  });
  const rolledBack = transact(async (handle) => {
    await write(handle, 'rollback');
    throw new Error('roll back');
  });
  await assert.rejects(rolledBack, { message: 'roll back' });
  await write(root, 'outside');
  const texts = database.prepare('SELECT text FROM item ORDER BY id').pluck().all();
  assert.deepEqual(texts, ['outside', 'commit', 'commit', 'outside']);
  await checkDeferredKeys(database, (text) => write(root, text));
}

/** Concurrent writes share a commit, but each has the result of its own: a later parent does not repair a child. */
async function checkDeferredKeys(database: Database, write: (text: string) => unknown): Promise<void> {
  await database.exec(`CREATE TABLE parent (id INTEGER PRIMARY KEY);
    CREATE TABLE child (parent REFERENCES parent DEFERRABLE INITIALLY DEFERRED);
    CREATE TRIGGER adds_child AFTER INSERT ON item WHEN new.text = 'child' BEGIN INSERT INTO child VALUES (1); END;
    CREATE TRIGGER adds_parent AFTER INSERT ON item WHEN new.text = 'parent' BEGIN INSERT INTO parent VALUES (1); END`);
  const outcomes = await Promise.allSettled(['other', 'child', 'parent'].map(async (text) => await write(text)));
  assert.deepEqual(
    outcomes.map(({ status }) => status),
    ['fulfilled', 'rejected', 'fulfilled'],
  );
}

describe('the same write outside a transaction, in a commit and in a rollback gives the result of a file', () => {
  test('with Drizzle', async (t) => {
    const database = await openAlone(t);
    const root = drizzle(database, LONG);
    await check<Pick<typeof root, 'run'>>(database, {
      root,
      transact: (run) => root.transaction(run),
      write: (tx, text) => tx.run(drizzleSql`INSERT INTO item (text) VALUES (${text})`),
    });
  });

  test('with Drizzle 1.0', async (t) => {
    const database = await openAlone(t);
    const root = connectDrizzle(database, (executors) => drizzleV1(executors), LONG);
    await check<Pick<typeof root, 'run'>>(database, {
      root,
      transact: (run) => root.transaction(run),
      write: (tx, text) => tx.run(drizzleV1Sql`INSERT INTO item (text) VALUES (${text})`),
    });
  });

  test('with Kysely', async (t) => {
    const database = await openAlone(t);
    const root = new Kysely<{ item: { text: string } }>({ dialect: new ReplicatedDialect(database, LONG) });
    await check(database, {
      root,
      transact: (run) => root.transaction().execute(run),
      write: (tx, text) => tx.insertInto('item').values({ text }).execute(),
    });
  });

  test('with Knex', async (t) => {
    const database = await openAlone(t);
    const root = knex(knexConfig(database, LONG));
    t.after(() => root.destroy());
    await check<Knex>(database, {
      root,
      transact: (run) => root.transaction(run),
      write: (tx, text) => tx('item').insert({ text }),
    });
  });

  test('with Prisma', async (t) => {
    const database = await openAlone(t);
    const root = new (getPrismaClientClass())({ adapter: new PrismaReplicated(database, LONG) });
    t.after(() => root.$disconnect());
    await check<Pick<typeof root, '$executeRawUnsafe'>>(database, {
      root,
      transact: (run) => root.$transaction(run, { maxWait: 60_000, timeout: 60_000 }),
      write: (tx, text) => tx.$executeRawUnsafe(INSERT, text),
    });
  });

  test('with MikroORM', async (t) => {
    const database = await openAlone(t);
    const orm = await MikroORM.init({
      driver: SqliteDriver,
      driverOptions: new ReplicatedDialect(database, LONG),
      dbName: ':memory:',
      entities: [],
      discovery: { warnWhenNoEntities: false },
    });
    const root = orm.em.fork();
    await check(database, {
      root,
      transact: (run) => root.transactional(run),
      write: (em, text) => em.execute(INSERT, [text], 'run'),
    });
  });
});
