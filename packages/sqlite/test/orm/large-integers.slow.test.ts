import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { relations } from 'drizzle-orm';
import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';
import { defineRelations } from 'drizzle-orm-v1';
import * as v1 from 'drizzle-orm-v1/sqlite-core';
import { drizzle as drizzleV1 } from 'drizzle-orm-v1/sqlite-proxy';
import knex from 'knex';
import { Kysely } from 'kysely';
import type { Database } from '../../src/index.ts';
import { drizzle } from '../../src/orm/drizzle.ts';
import { connectDrizzle } from '../../src/orm/drizzle-v1.ts';
import { knexConfig } from '../../src/orm/knex.ts';
import { ReplicatedDialect } from '../../src/orm/kysely.ts';
import { PrismaReplicated } from '../../src/orm/prisma.ts';
import { openAlone } from '../support/databases.ts';
import { getPrismaClientClass } from './fixtures/prisma/class.ts';

const IDS = [-(2n ** 63n), -(2n ** 53n), 1, Number.MAX_SAFE_INTEGER, 2n ** 53n, 2n ** 53n + 1n];
/** Texts that resemble the JSON of related rows. */
const NAMES = ['[9007199254740993]', '[9007199254740993'];
const SHELVES = IDS.map((id, index) => ({ id, name: NAMES[index % 2] }));
/** Each shelf with its book, and that book's shelf. */
const NESTED = SHELVES.map((shelf) => ({ ...shelf, books: [{ id: shelf.id, shelf }] }));
const WITH = { with: { books: { with: { shelf: true } } } } as const;

function open(t: TestContext): Promise<Database> {
  const rows = SHELVES.map(({ id, name }) => `(${id}, '${name}')`);
  const script = `CREATE TABLE shelf (id INTEGER PRIMARY KEY, name TEXT); INSERT INTO shelf VALUES ${rows};
    CREATE TABLE book (id INTEGER PRIMARY KEY); INSERT INTO book SELECT id FROM shelf`;
  return openAlone(t, { migrations: { 1: script } });
}

describe('an integer beyond 2^53 is a bigint, and a smaller one a number', () => {
  test('in Drizzle, also in related rows', async (t) => {
    const shelf = sqliteTable('shelf', { id: integer().primaryKey(), name: text() });
    const book = sqliteTable('book', { id: integer().primaryKey() });
    const ofShelf = relations(shelf, ({ many }) => ({ books: many(book) }));
    const ofBook = relations(book, ({ one }) => ({ shelf: one(shelf, { fields: [book.id], references: [shelf.id] }) }));
    const db = drizzle(await open(t), { schema: { shelf, book, ofShelf, ofBook } });
    assert.deepEqual(await db.select().from(shelf), SHELVES);
    assert.deepEqual(await db.query.shelf.findMany(WITH), NESTED);
    assert.deepEqual(await db.transaction(async (tx) => await tx.query.shelf.findFirst(WITH)), NESTED[0]);
    assert.deepEqual(await db.batch([db.query.shelf.findMany(WITH), db.delete(shelf).returning()]), [NESTED, SHELVES]);
  });

  for (const jit of [false, true]) {
    test(`in Drizzle 1.0, also in related rows (jit: ${jit})`, async (t) => {
      const shelf = v1.sqliteTable('shelf', { id: v1.integer().primaryKey(), name: v1.text() });
      const book = v1.sqliteTable('book', { id: v1.integer().primaryKey() });
      const related = defineRelations({ shelf, book }, (r) => ({
        shelf: { books: r.many.book() },
        book: { shelf: r.one.shelf({ from: r.book.id, to: r.shelf.id }) },
      }));
      const db = connectDrizzle(await open(t), (executors) => drizzleV1(executors, { relations: related, jit }));
      assert.deepEqual(await db.select().from(shelf), SHELVES);
      assert.deepEqual(await db.query.shelf.findMany(WITH), NESTED);
      assert.deepEqual(await db.transaction(async (tx) => await tx.query.shelf.findFirst(WITH)), NESTED[0]);
      const batch = await db.batch([db.query.shelf.findMany(WITH), db.delete(shelf).returning()]);
      assert.deepEqual(batch, [NESTED, SHELVES]);
    });
  }

  test('in Kysely and its streams', async (t) => {
    const db = new Kysely<{ shelf: { id: number } }>({ dialect: new ReplicatedDialect(await open(t)) });
    const query = db.selectFrom('shelf').selectAll();
    assert.deepEqual(await query.execute(), SHELVES);
    const streamed: unknown[] = [];
    for await (const row of query.stream()) {
      streamed.push(row);
    }
    assert.deepEqual(streamed, SHELVES);
  });

  test('in Knex and its streams', async (t) => {
    const db = knex(knexConfig(await open(t)));
    t.after(() => db.destroy());
    assert.deepEqual(await db('shelf'), SHELVES);
    assert.deepEqual(await db('shelf').stream().toArray(), SHELVES);
    await assert.rejects(db('shelf').insert(SHELVES[0]), { code: 'SQLITE_CONSTRAINT_PRIMARYKEY' });
  });
});

test('Prisma returns an INTEGER beyond 2^53 as a bigint from a raw query, and refuses it as an Int', async (t) => {
  const prisma = new (getPrismaClientClass())({ adapter: new PrismaReplicated(await open(t)) });
  const all = IDS.map((id) => ({ id: BigInt(id) }));
  assert.deepEqual(await prisma.$queryRaw`SELECT id FROM shelf ORDER BY id`, all);
  assert.deepEqual(await prisma.$queryRaw`SELECT id FROM shelf WHERE id = 1`, [{ id: 1 }]);
  await assert.rejects(prisma.shelf.findMany(), /BigInt/);
});
