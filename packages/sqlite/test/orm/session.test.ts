/** Anything that works on a plain SQLite connection must either work in a session or be rejected. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import knex from 'knex';
import { knexConfig } from '../../src/orm/knex.ts';
import { ExclusiveSession, Session } from '../../src/orm/session.ts';
import { sql } from '../../src/sql/sql.ts';
import { IN_THIS_THREAD, newCluster } from '../support/databases.ts';

async function openSession(t: TestContext) {
  const migrations = {
    '001':
      'CREATE TABLE shelf (id INTEGER PRIMARY KEY); CREATE TABLE item (id REFERENCES shelf DEFERRABLE INITIALLY DEFERRED)',
  };
  const database = await (await newCluster(t, 1, IN_THIS_THREAD))(1, { migrations });
  return { database, session: new Session(database, {}) };
}

test('rejects the commit of a transaction that SQLite rolled back, and keeps the node running', async (t) => {
  const { database } = await openSession(t);
  const caught = database.transactionAsync(async (transaction) => {
    assert.throws(() => transaction.run(sql`INSERT OR ROLLBACK INTO shelf VALUES (1), (1)`), /UNIQUE/);
  });
  await assert.rejects(caught, /SQLite has rolled the transaction back/);
  assert.equal((await database.run(sql`INSERT INTO shelf VALUES (2)`)).changes, 1);
});

test('rejects a second COMMIT after the first one failed', async (t) => {
  const session = new ExclusiveSession((await openSession(t)).database, {});
  await session.execute('BEGIN');
  await session.execute('INSERT INTO item VALUES (1)');
  await assert.rejects(session.execute('COMMIT'), /FOREIGN KEY/);
  await assert.rejects(session.execute('COMMIT'), /no transaction is open/);
});

test('rejects statements whose effect would end with the connection', async (t) => {
  const { database, session } = await openSession(t);
  await assert.rejects(session.execute('BEGIN; INSERT INTO shelf VALUES (1); COMMIT'), /can't be used/);
  for (const text of ['SAVEPOINT a', 'SELECT last_insert_rowid()', 'INSERT INTO shelf VALUES (changes())']) {
    await assert.rejects(session.execute(text), /need a transaction|in the same transaction/);
  }
  await assert.rejects(session.execute('PRAGMA foreign_keys = OFF'), /cannot be disabled/);
  const db = knex(knexConfig(database));
  await assert.rejects(db.raw('BEGIN'), /applies to one connection/);
  assert.deepEqual(await db.raw('PRAGMA foreign_keys'), [{ foreign_keys: 1 }]);
  await db.destroy();
});

test('does not cascade DROP TABLE in a script that disables foreign keys', async (t) => {
  const { database, session } = await openSession(t);
  await session.executeScript(`CREATE TABLE book (id REFERENCES shelf ON DELETE CASCADE);
    INSERT INTO shelf VALUES (1); INSERT INTO book VALUES (1)`);
  await session.executeScript(`PRAGMA foreign_keys=OFF;
    DROP TABLE shelf; CREATE TABLE shelf (id INTEGER PRIMARY KEY); INSERT INTO shelf VALUES (1)`);
  assert.equal(database.all(sql`SELECT * FROM book`).length, 1);
});
