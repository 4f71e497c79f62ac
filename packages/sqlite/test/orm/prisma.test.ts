import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { httpStatus } from 'zlayer-consensus/app';
import type { Database } from '../../src/database/database.ts';
import { PrismaReplicated } from '../../src/orm/prisma.ts';
import { IN_THIS_THREAD, newCluster } from '../support/databases.ts';
import { getPrismaClientClass } from './fixtures/prisma/class.ts';
import { BOOKS_SCHEMA } from './fixtures/prisma/migration.ts';

const MIGRATIONS = { '20260101000000_init': BOOKS_SCHEMA };

const PrismaClient = getPrismaClientClass();
/** On a busy machine, the wait for the other nodes' transactions exceeds Prisma's default of 2 s. */
const transactionOptions = { maxWait: 60_000, timeout: 60_000 };
const connect = (database: Database): InstanceType<typeof PrismaClient> =>
  new PrismaClient({ adapter: new PrismaReplicated(database), transactionOptions });

describe('Prisma Client', () => {
  test('reads and writes on three nodes at once', async (t) => {
    const open = await newCluster(t, 3, IN_THIS_THREAD);
    const databases = await Promise.all([1, 2, 3].map((id) => open(id, { migrations: MIGRATIONS })));
    const nodes = databases.map(connect);
    const shelf = await nodes[0]?.shelf.create({ data: { name: 'first', books: { create: { title: 'a' } } } });
    // A read-modify-write, which gives wrong titles unless it is serializable.
    const add = (prisma: (typeof nodes)[number]): Promise<unknown> =>
      prisma.$transaction(async (transaction) => {
        const count = await transaction.book.count();
        await transaction.book.create({ data: { title: `book ${count}`, shelfId: shelf.id } });
      });
    await Promise.all(nodes.map(add));
    for (const prisma of nodes) {
      const found = await prisma.shelf.findUnique({ where: { name: 'first' }, include: { books: true } });
      assert.deepEqual(
        found.books.map(({ title }: { title: string }) => title),
        ['a', 'book 1', 'book 2', 'book 3'],
      );
      await prisma.$disconnect();
    }
  });

  test('round-trips values, maps error codes and rolls back failed transactions', async (t) => {
    const open = await newCluster(t, 1, IN_THIS_THREAD);
    const prisma = connect(await open(1, { migrations: MIGRATIONS }));
    const at = new Date('2026-12-22T17:00:00.123Z');
    const values = { title: 'a', isRead: true, pages: 2n ** 60n, weight: 2, cover: Uint8Array.of(1, 2), at };
    await prisma.shelf.create({ data: { name: 'first', books: { create: values } } });
    const { price, ...book } = await prisma.book.findFirstOrThrow({ where: { at, isRead: true } });
    assert.deepEqual(book, { ...values, id: 1, shelfId: 1 });
    assert.equal(Number(price), 1.5);
    await assert.rejects(prisma.shelf.create({ data: { name: 'first' } }), { code: 'P2002' });
    await assert.rejects(prisma.book.create({ data: { title: 'b', shelfId: 77 } }), { code: 'P2003' });
    const both = [prisma.shelf.create({ data: { name: 'second' } }), prisma.shelf.create({ data: { name: 'first' } })];
    await assert.rejects(prisma.$transaction(both), { code: 'P2002' });
    assert.equal(await prisma.shelf.count(), 1);
    assert.equal(await prisma.$executeRaw`UPDATE Book SET title = ${'b'} WHERE id = ${1}`, 1);
    assert.deepEqual(await prisma.$queryRaw`SELECT title, count(*) AS count FROM Book`, [{ title: 'b', count: 1n }]);
    await prisma.$disconnect();
  });

  test('httpStatus recognizes an error of the cluster that Prisma has wrapped', async (t) => {
    const open = await newCluster(t, 1, IN_THIS_THREAD);
    const database = await open(1, { migrations: MIGRATIONS });
    const prisma = connect(database);
    await prisma.shelf.count();
    await database.close();
    await assert.rejects(prisma.shelf.count(), (error: Error) => {
      assert.deepEqual([error.name, httpStatus(error)], ['PrismaClientKnownRequestError', 503]);
      return true;
    });
    await prisma.$disconnect();
  });
});
