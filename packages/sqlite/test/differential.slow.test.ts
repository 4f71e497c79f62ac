/** The same calls on this package and on better-sqlite3. The guide lists the differences that these tests leave out. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { PrismaBetterSqlite3 } from '@prisma/adapter-better-sqlite3';
import BetterSqlite from 'better-sqlite3';
import { sql as drizzleSql, eq } from 'drizzle-orm';
import { drizzle as drizzleOnBetter } from 'drizzle-orm/better-sqlite3';
import { blob, integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';
import { defineRelations, sql as v1Sql } from 'drizzle-orm-v1';
import { drizzle as v1OnBetter } from 'drizzle-orm-v1/better-sqlite3';
import * as v1 from 'drizzle-orm-v1/sqlite-core';
import { drizzle as v1OnProxy } from 'drizzle-orm-v1/sqlite-proxy';
import knex, { type Knex } from 'knex';
import { CompiledQuery, Kysely, SqliteDialect } from 'kysely';
import { Random } from '../../../test/support/random.ts';
import { drizzle } from '../src/orm/drizzle.ts';
import { connectDrizzle } from '../src/orm/drizzle-v1.ts';
import { knexConfig } from '../src/orm/knex.ts';
import { ReplicatedDialect } from '../src/orm/kysely.ts';
import { PrismaReplicated } from '../src/orm/prisma.ts';
import { getPrismaClientClass } from './orm/fixtures/prisma/class.ts';
import { BOOKS_SCHEMA } from './orm/fixtures/prisma/migration.ts';
import { openAlone } from './support/databases.ts';
import { newPath } from './support/replica.ts';

const SCHEMA = `CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT UNIQUE, data BLOB, count INTEGER CHECK (count IS NOT 13));
  CREATE TABLE part (item NOT NULL REFERENCES item, later REFERENCES item DEFERRABLE INITIALLY DEFERRED);
  CREATE TABLE typed (number INTEGER) STRICT;
  CREATE TRIGGER refuse BEFORE DELETE ON item WHEN old.id = 1 BEGIN SELECT raise(ABORT, 'kept'); END;
  INSERT INTO item VALUES (1, 'first', x'6869', 1)`;

type Statement = readonly [text: string, ...values: unknown[]];

const BY_HAND: readonly Statement[] = [
  ["INSERT INTO item (name) VALUES ('second')"],
  ["INSERT INTO item (name) VALUES ('first')"],
  ['INSERT INTO item (id) VALUES (1)'],
  ['INSERT INTO item (count) VALUES (13)'],
  ["INSERT INTO item (id) VALUES ('a')"],
  ['INSERT INTO part VALUES (NULL, NULL)'],
  ['INSERT INTO part VALUES (77, NULL)'],
  ['INSERT INTO part VALUES (1, 77)'],
  ["INSERT INTO typed VALUES ('a')"],
  ['DELETE FROM item'],
  ['SELECT * FROM absent'],
  ['SELEKT 1'],
  ['SELECT * FROM item WHERE 0'],
  ['SELECT 1 AS a, 2 AS a, 3 AS "1"'],
  ["SELECT '?:a' AS \"@b\", x'' AS a$b, ? AS c -- ?", 1],
  ['SELECT ? AS a, ? AS b', 1],
  ['SELECT ? AS a', 1, 2],
  ['SELECT ? AS a', Symbol.iterator],
  ['SELECT abs(-9223372036854775807 - 1)'],
];

const VALUES: readonly [unknown, ...unknown[]] = [
  null,
  0,
  -1,
  1.5,
  13,
  2 ** 40,
  7n,
  '',
  'a',
  '1',
  'é😀',
  Buffer.of(),
  Buffer.of(0, 255),
  Uint8Array.of(1),
];

function statements(): readonly Statement[] {
  const random = new Random(1);
  const value = (): unknown => random.pick<unknown>(VALUES);
  const kinds: readonly [() => Statement, ...(() => Statement)[]] = [
    () => ['INSERT INTO item (name, data, count) VALUES (?, ?, ?)', value(), value(), value()],
    () => ['UPDATE item SET data = ? WHERE id = ?', value(), random.below(6)],
    () => ['SELECT * FROM item WHERE id > ? ORDER BY id', random.below(8)],
    () => ['SELECT ? AS value, typeof(?) AS type, count(*) FROM item', value(), value()],
  ];
  return [...BY_HAND, ...Array.from({ length: 40 }, () => random.pick<() => Statement>(kinds)())];
}

/** Statements for the ORMs only. Integers beyond 2^53, which better-sqlite3 rounds, are in orm/large-integers. */
const ORM_ONLY: readonly Statement[] = [
  ['SELECT 9007199254740991 AS large'],
  ['INSERT INTO item (count, data) VALUES (1 << 52, ?) RETURNING *', Buffer.of(1)],
];

async function outcomeOf(call: () => unknown): Promise<unknown> {
  try {
    return { value: await call() };
  } catch (thrown) {
    // Drizzle wraps errors.
    const { name, code } = Object(Object(thrown).cause ?? thrown);
    return { name, code };
  }
}

/** Makes each call on both, and expects the same outcome. */
async function compare<Api>(pair: readonly [Api, Api], calls: readonly ((api: Api) => unknown)[]): Promise<void> {
  for (const [index, call] of calls.entries()) {
    const [ours, theirs] = [await outcomeOf(() => call(pair[0])), await outcomeOf(() => call(pair[1]))];
    assert.deepEqual({ index, call: `${call}`, outcome: ours }, { index, call: `${call}`, outcome: theirs });
  }
}

async function openBoth(t: TestContext) {
  const better = new BetterSqlite(':memory:').exec(SCHEMA);
  t.after(() => better.close());
  return { ours: await openAlone(t, { migrations: { '001': SCHEMA } }), better };
}

/** The row ID is comparable only after an insert. */
function changesOf(query: string, { changes, lastInsertRowid }: BetterSqlite.RunResult): unknown {
  return query.startsWith('INSERT') ? [changes, lastInsertRowid] : changes;
}

const returnsRows = (query: string): boolean => /^SELE|RETURNING/.test(query);

test('the plain API behaves like better-sqlite3', async (t) => {
  const { ours, better } = await openBoth(t);
  // The cast lets one function call both.
  const pair = [ours as unknown as BetterSqlite.Database, better] as const;
  for (const [query, ...values] of statements()) {
    const prepare = (db: BetterSqlite.Database) => db.prepare(query);
    await compare(pair, [(db) => prepare(db).reader]);
    await compare(
      pair,
      returnsRows(query)
        ? [
            (db) => prepare(db).get(...values),
            (db) => prepare(db).all(values),
            (db) => [...prepare(db).iterate(...values)],
            (db) => prepare(db).pluck().all(values),
            (db) => prepare(db).raw().safeIntegers().get(values),
            (db) => [...prepare(db).pluck().raw().pluck(false).iterate(values)],
          ]
        : [(db) => prepare(db).pluck().source, async (db) => changesOf(query, await prepare(db).run(values))],
    );
  }
  await compare(pair, [
    (db) => db.prepare('SELECT :a AS a, @b AS b, $c AS c, :a AS d').get({ a: 1, b: 'b', c: null, unused: true }),
    (db) => db.prepare('SELECT ? AS a, :b AS b, ? AS c').get(1, { b: Buffer.of(2) }, [3]),
    (db) => db.prepare('SELECT :a, :b').get({ a: 1 }),
    (db) => db.prepare('SELECT :a').get({ a: new Date(0) }),
    (db) => db.prepare('SELECT ? AS a').get(undefined),
    (db) => db.prepare('SELECT ?').get(new Date(0)),
    (db) => db.prepare('SELECT 1234567890123456789').pluck().safeIntegers().get(),
    (db) => db.prepare('INSERT INTO item (name) VALUES (@name)').run({ name: 'named' }),
  ]);
});

test('Knex behaves as on better-sqlite3', async (t) => {
  const { ours } = await openBoth(t);
  const log = { warn() {}, error() {} };
  const onBetter = knex({
    client: 'better-sqlite3',
    connection: { filename: ':memory:' },
    useNullAsDefault: true,
    log,
  });
  const pair = [knex({ ...knexConfig(ours), log }), onBetter] as const;
  t.after(() => Promise.all(pair.map((db) => db.destroy())));
  const connection = await onBetter.client.acquireConnection();
  connection.exec(SCHEMA);
  await onBetter.client.releaseConnection(connection);
  await compare<Knex>(pair, [
    ...[...statements(), ...ORM_ONLY].map(([query, ...values]) => async (db: Knex) => {
      // The cast allows invalid values.
      const result = await db.raw(query, values as Knex.RawBinding[]);
      return returnsRows(query) ? result : changesOf(query, result);
    }),
    (db) => db('item').insert({ name: 'built', count: true, data: new Date(5) }),
    (db) => db('item').where({ name: 'built' }).update({ count: 2 }),
    (db) => db('item').pluck('count').options({ safeIntegers: true }),
    (db) => db('item').first(),
    (db) => db('item').columnInfo(),
    (db) => db.transaction((tx) => tx('part').insert({ item: 1, later: 77 })).catch(({ code }) => code),
  ]);
});

test('Kysely behaves as on better-sqlite3', async (t) => {
  const { ours, better } = await openBoth(t);
  const connect = (dialect: SqliteDialect | ReplicatedDialect) => new Kysely<unknown>({ dialect });
  await compare(
    [connect(new ReplicatedDialect(ours)), connect(new SqliteDialect({ database: better }))],
    [...statements(), ...ORM_ONLY].map(([query, ...values]) => async (db) => {
      const { insertId, ...others } = await db.executeQuery(CompiledQuery.raw(query, values));
      return query.startsWith('INSERT') ? { insertId, ...others } : others;
    }),
  );
});

test('Drizzle behaves as on better-sqlite3', async (t) => {
  const { ours, better } = await openBoth(t);
  const item = sqliteTable('item', {
    id: integer().primaryKey(),
    name: text(),
    data: blob({ mode: 'buffer' }),
    count: integer(),
  });
  const theirs = drizzleOnBetter(better, { schema: { item } });
  // The cast lets one function call both.
  const pair = [drizzle(ours, { schema: { item } }) as unknown as typeof theirs, theirs] as const;
  await compare(pair, [
    (db) =>
      db
        .insert(item)
        .values({ name: 'built', data: Buffer.of(1) })
        .returning(),
    (db) => db.select().from(item),
    (db) => db.select({ name: item.name }).from(item).where(eq(item.id, 2)).get(),
    (db) => db.query.item.findMany(),
    (db) => db.$count(item),
  ]);
  for (const [query, ...values] of [...statements(), ...ORM_ONLY]) {
    const parts = query.split('?');
    if (parts.length === values.length + 1) {
      const raw = drizzleSql(Object.assign(parts, { raw: parts }), ...values.map((value) => drizzleSql.param(value)));
      await compare(
        pair,
        returnsRows(query)
          ? [(db) => db.get(raw), (db) => db.all(raw), (db) => db.values(raw)]
          : [async (db) => changesOf(query, await db.run(raw))],
      );
    }
  }
});

test('Drizzle 1.0 behaves as on better-sqlite3', async (t) => {
  const { ours, better } = await openBoth(t);
  const item = v1.sqliteTable('item', {
    id: v1.integer().primaryKey(),
    name: v1.text(),
    data: v1.blob({ mode: 'buffer' }),
  });
  const relations = defineRelations({ item });
  const theirs = v1OnBetter({ client: better, relations });
  const own = connectDrizzle(ours, (executors) => v1OnProxy(executors, { relations }));
  // The cast lets one function call both.
  const pair = [own as unknown as typeof theirs, theirs] as const;
  await compare(pair, [
    (db) =>
      db
        .insert(item)
        .values({ name: 'built', data: Buffer.of(1) })
        .returning(),
    (db) => db.insert(item).values({ name: 'other' }),
    (db) => db.select().from(item),
    (db) => db.select({ name: item.name }).from(item).get(),
    (db) => db.query.item.findMany(),
    (db) => db.query.item.findFirst({ where: { id: 77 } }),
    (db) => db.$count(item),
  ]);
  for (const [query, ...values] of [...statements(), ...ORM_ONLY]) {
    const parts = query.split('?');
    if (parts.length === values.length + 1) {
      const raw = v1Sql(Object.assign(parts, { raw: parts }), ...values.map((value) => v1Sql.param(value)));
      await compare(
        pair,
        returnsRows(query)
          ? [(db) => db.get(raw), (db) => db.all(raw), (db) => db.values(raw)]
          : [async (db) => changesOf(query, await db.run(raw))],
      );
    }
  }
});

const PrismaClient = getPrismaClientClass();
type Prisma = InstanceType<typeof PrismaClient>;

const DECLARED_TYPES = ['MEDIUMINT', 'INT8', 'SERIAL', 'NVARCHAR', 'NUMERIC', 'FLOAT', 'BOOLEAN', 'DATETIME', 'OTHER'];
const PRISMA_SCHEMA = `${SCHEMA}; ${BOOKS_SCHEMA}
  CREATE TABLE declared (${DECLARED_TYPES.map((type) => `a_${type} ${type}`)});
  INSERT INTO declared VALUES (${DECLARED_TYPES.map(() => 1)})`;

/** Prisma's own code is the same for all errors of raw SQL, so this keeps what the adapter has made of them. */
function withDetails(call: (prisma: Prisma) => Promise<unknown>): (prisma: Prisma) => Promise<unknown> {
  const detailed = (prisma: Prisma) =>
    call(prisma).catch(({ name, code, meta }) => {
      const { extendedCode: _differs, ...cause } = meta?.driverAdapterError?.cause ?? {};
      return { name, code, cause };
    });
  return Object.assign(detailed, { toString: () => `${call}` });
}

for (const timestampFormat of ['iso8601', 'unixepoch-ms'] as const) {
  test(`Prisma behaves as on better-sqlite3, with dates in ${timestampFormat}`, async (t) => {
    const url = newPath(t);
    new BetterSqlite(url).exec(PRISMA_SCHEMA).close();
    const ours = await openAlone(t, { migrations: { '001': PRISMA_SCHEMA } });
    const transactionOptions = { maxWait: 600_000, timeout: 600_000 };
    const pair = [
      new PrismaClient({
        adapter: new PrismaReplicated(ours, { timestampFormat, limitMs: 600_000 }),
        transactionOptions,
      }),
      new PrismaClient({ adapter: new PrismaBetterSqlite3({ url }, { timestampFormat }), transactionOptions }),
    ] as const;
    t.after(() => Promise.all(pair.map((prisma) => prisma.$disconnect())));
    const at = new Date('2026-12-22T17:00:00.123Z');
    const book = {
      title: 'é',
      isRead: true,
      pages: 2n ** 60n,
      price: '2.25',
      weight: 2,
      cover: Uint8Array.of(0, 1),
      at,
    };
    const calls: ((prisma: Prisma) => Promise<unknown>)[] = [
      (db) => db.shelf.create({ data: { name: 'first', books: { create: book } }, include: { books: true } }),
      (db) => db.book.createManyAndReturn({ data: [{ title: 'b', shelfId: 1, at: new Date(0) }] }),
      (db) => db.book.findMany({ where: { at: { gt: new Date(5) } } }),
      (db) => db.book.aggregate({ _count: true, _sum: { price: true, pages: true }, _max: { at: true, weight: true } }),
      (db) => db.book.groupBy({ by: ['isRead'], _avg: { id: true }, orderBy: { isRead: 'asc' } }),
      (db) => db.book.updateMany({ data: { weight: { increment: 0.5 } } }),
      (db) => db.shelf.upsert({ where: { name: 'first' }, create: { name: 'first' }, update: { name: 'renamed' } }),
      (db) => db.shelf.create({ data: { name: 'renamed' } }),
      (db) => db.book.create({ data: { title: 'c', shelfId: 77 } }),
      (db) => db.$transaction([db.book.deleteMany(), db.shelf.create({ data: { name: 'renamed' } })]),
      (db) => db.$transaction(async (tx) => await tx.book.count()),
      (db) => db.$queryRaw`SELECT at, at || '' AS stored, pages, price FROM Book WHERE at = ${at}`,
      (db) => db.$queryRaw`SELECT * FROM declared`,
      (db) => db.$queryRaw`SELECT absent FROM Book`,
      (db) => db.$executeRaw`INSERT INTO Shelf (absent) VALUES (1)`,
      (db) => db.shelf.deleteMany().then(() => db.book.count()),
    ];
    // Prisma's adapter cannot return a blob that has no declared type.
    const raw = [...statements(), ...ORM_ONLY]
      .filter(([query]) => !/AS value|x''/.test(query))
      .map(
        ([query, ...values]) =>
          (db: Prisma) =>
            returnsRows(query) ? db.$queryRawUnsafe(query, ...values) : db.$executeRawUnsafe(query, ...values),
      );
    await compare<Prisma>(pair, [...calls, ...(timestampFormat === 'iso8601' ? raw : [])].map(withDetails));
  });
}
