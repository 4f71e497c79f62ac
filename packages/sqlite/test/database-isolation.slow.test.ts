/** All callers of a node share two SQLite connections. No API may leak connection state between them. */
import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { sql as drizzleSql } from 'drizzle-orm';
import knex from 'knex';
import { Kysely, sql as kyselySql } from 'kysely';
import type { Database } from '../src/database/database.ts';
import { drizzle } from '../src/orm/drizzle.ts';
import { knexConfig } from '../src/orm/knex.ts';
import { ReplicatedDialect } from '../src/orm/kysely.ts';
import { PrismaReplicated } from '../src/orm/prisma.ts';
import { type Sql, sql } from '../src/sql/sql.ts';
import { openAlone } from './support/databases.ts';

type Run = (text: string) => Promise<unknown>;

interface Api {
  readonly run: Run;
  readonly transaction: (body: (run: Run) => Promise<unknown>) => Promise<unknown>;
}

const raw = (text: string): Sql => ({ text, values: [], readsBigInts: false });
const insert = (text: string): string => `INSERT INTO item (text) VALUES (${text})`;
const stored = (database: Database): unknown[] => database.all(sql`SELECT text FROM item`).map(({ text }) => text);

const APIS: Record<string, (database: Database, t: TestContext) => Promise<Api>> = {
  'the plain API': async (database) => ({
    run: (text) => database.run(raw(text)),
    transaction: (body) => database.transactionAsync((tx) => body(async (text) => tx.run(raw(text)))),
  }),
  async Drizzle(database) {
    const db = drizzle(database);
    return {
      run: async (text) => await db.run(drizzleSql.raw(text)),
      transaction: (body) => db.transaction((tx) => body(async (text) => await tx.run(drizzleSql.raw(text)))),
    };
  },
  async Kysely(database) {
    const db = new Kysely<unknown>({ dialect: new ReplicatedDialect(database) });
    return {
      run: (text) => kyselySql.raw(text).execute(db),
      transaction: (body) => db.transaction().execute((tx) => body((text) => kyselySql.raw(text).execute(tx))),
    };
  },
  async Knex(database, t) {
    const db = knex(knexConfig(database));
    t.after(() => db.destroy());
    return {
      run: async (text) => await db.raw(text),
      transaction: (body) => db.transaction((tx) => body(async (text) => await tx.raw(text))),
    };
  },
  // The adapter itself, so that the test does not depend on the checks of Prisma Client.
  async Prisma(database) {
    const adapter = await new PrismaReplicated(database).connect();
    return {
      run: (text) => adapter.executeRaw({ sql: text, args: [], argTypes: [] }),
      async transaction(body) {
        const tx = await adapter.startTransaction();
        await body((text) => tx.executeRaw({ sql: text, args: [], argTypes: [] })).then(
          () => tx.commit(),
          (error: unknown) => tx.rollback().then(() => Promise.reject(error)),
        );
      },
    };
  },
};

/** Drizzle wraps the errors of its driver. */
function matching(pattern: RegExp): (error: Error) => boolean {
  return (error) => pattern.test(`${error.message} ${error.cause}`);
}

for (const [name, connect] of Object.entries(APIS)) {
  test(name, async (t) => {
    const database = await openAlone(t);
    const api = await connect(database, t);
    t.beforeEach(() => database.run(sql`DELETE FROM item`));

    await t.test('rejects statements of a transaction that has ended, also while another one is open', async () => {
      const ended: Run[] = [];
      await api.transaction(async (run) => ended.push(run));
      const failing = api.transaction(async (run) => {
        ended.push(run);
        await run(insert("'debit'"));
        throw new Error('card declined');
      });
      await assert.rejects(failing, /card declined/);
      const tryAll = async (): Promise<void> => {
        for (const run of ended) {
          for (const text of [insert("'late'"), 'SELECT 1', 'PRAGMA foreign_keys', 'BEGIN', 'ROLLBACK']) {
            await assert.rejects(run(text), Error, text);
          }
        }
      };
      await tryAll();
      await api.transaction(async (run) => {
        await run(insert("'other'"));
        await tryAll();
      });
      assert.deepEqual(stored(database), ['other']);
    });

    await t.test('does not let a statement end the transaction that it runs in', async () => {
      const failing = api.transaction(async (run) => {
        for (const text of ['COMMIT', 'COMMIT;', 'ROLLBACK', 'END']) {
          await assert.rejects(run(text), matching(/can't be used/));
          await run(insert("'part'"));
        }
        throw new Error('card declined');
      });
      await assert.rejects(failing, /card declined/);
      assert.deepEqual(stored(database), []);
    });

    await t.test("rejects BEGIN and savepoints outside of a transaction, and keeps others' writes", async () => {
      // The statements are prepared already, on the same connection.
      await api.transaction(async (run) => [await run('SAVEPOINT a'), await run('RELEASE a')]);
      for (const text of ['BEGIN', '/* a */ BEGIN', 'SAVEPOINT a', 'RELEASE a']) {
        await assert.rejects(api.run(text), matching(/can't be used|need a transaction|one connection/), text);
      }
      await api.run(insert("'paid'"));
      assert.deepEqual(stored(database), ['paid']);
    });

    await t.test("never returns another caller's last_insert_rowid() or changes()", async () => {
      for (const call of ['last_insert_rowid()', 'changes()', 'total_changes()']) {
        await api.run(insert("'other'"));
        const isRejected = matching(/in the same transaction|can't be used/);
        await assert.rejects(api.run(`SELECT ${call}`), isRejected);
        await assert.rejects(api.run(insert(call)), isRejected);
        await assert.rejects(
          api.transaction((run) => run(insert(call))),
          isRejected,
        );
      }
      await api.transaction(async (run) => {
        await run('DELETE FROM item');
        await run(`INSERT INTO item VALUES (41, changes())`);
        await run(insert('last_insert_rowid()'));
      });
      assert.deepEqual(stored(database), ['3', '41']);
    });
  });
}

describe('the counters of a connection', () => {
  test('are 0 in the result of a write that did not set them, whatever ran before it in the same batch', async (t) => {
    const database = await openAlone(t);
    const texts = [
      "INSERT INTO item VALUES (41, 'a')",
      "INSERT OR IGNORE INTO item VALUES (41, 'b')",
      "INSERT INTO item VALUES (41, 'c') ON CONFLICT DO UPDATE SET text = 'c'",
      'CREATE TABLE changes (a)',
      'INSERT INTO changes (a) VALUES (1), (2)',
      'UPDATE changes SET a = 3',
    ];
    const results = await Promise.all(texts.map((text) => database.run(raw(text))));
    assert.deepEqual(
      results.map(({ changes, lastInsertRowid }) => `${changes} ${lastInsertRowid}`),
      ['1 41', '0 0', '1 0', '0 0', '2 2', '2 0'],
    );
  });

  test('are checked in views, triggers and defaults, and work there once the transaction has set them', async (t) => {
    const migrations = {
      '001': `CREATE TABLE item (id INTEGER PRIMARY KEY, text); CREATE TABLE line (item DEFAULT (last_insert_rowid()));
        CREATE VIEW newest AS SELECT last_insert_rowid() AS id;
        CREATE TRIGGER added AFTER INSERT ON item BEGIN
          UPDATE line SET item = item WHERE 0; INSERT INTO line SELECT last_insert_rowid() WHERE changes() = 0; END;
        CREATE TRIGGER changed AFTER UPDATE ON item BEGIN INSERT INTO line VALUES (last_insert_rowid()); END`,
    };
    const database = await openAlone(t, { migrations });
    await database.run(sql`INSERT INTO item VALUES (41, 'a')`);
    assert.throws(() => database.get(sql`SELECT * FROM newest`), /in the same transaction/);
    for (const text of ['INSERT INTO line DEFAULT VALUES', "UPDATE item SET text = 'b'", 'SELECT * FROM newest']) {
      await assert.rejects(database.write(raw(text)), /in the same transaction/, text);
    }
    await database.transaction((tx) => tx.exec("INSERT INTO item VALUES (0, 'b'); INSERT INTO line DEFAULT VALUES"));
    assert.deepEqual(database.execute(sql`SELECT item FROM line`).rows, [[41], [0], [0]]);
  });
});

describe('an asynchronous transaction that has ended', () => {
  test('yields no more rows, which would be those of the next transaction', async (t) => {
    const database = await openAlone(t);
    await database.run(raw(insert("'a'), ('b'")));
    const expired = await database.begin({ limitMs: 200 });
    const rows = expired.iterate(sql`SELECT * FROM item`);
    rows.next();
    // This waits until the first transaction has timed out.
    const next = await database.begin();
    next.run(sql`UPDATE item SET text = 'uncommitted'`);
    assert.throws(() => rows.next(), TypeError);
    next.rollBack();
  });

  test('does not end the iterators of the next transaction', async (t) => {
    const database = await openAlone(t);
    const first = await database.begin();
    first.run(raw(insert("'a'")));
    await first.commit();
    const second = await database.begin();
    const rows = second.iterate(sql`SELECT * FROM item`);
    first.rollBack();
    await assert.rejects(first.commit(), /was committed/);
    assert.equal([...rows].length, 1);
    second.rollBack();
  });

  test('rolls back immediately if its signal aborted the commit', async (t) => {
    const database = await openAlone(t);
    const controller = new AbortController();
    const tx = await database.begin({ signal: controller.signal });
    controller.abort(new Error('the user left'));
    await assert.rejects(tx.commit(), /the user left/);
    assert.throws(() => tx.run(raw(insert("'late'"))), /was rolled back/);
  });
});

describe('a nested transaction of Drizzle', () => {
  const add = (text: string) => drizzleSql.raw(insert(`'${text}'`));

  test('rejects statements once it has ended, while the enclosing one continues', async (t) => {
    const database = await openAlone(t);
    await drizzle(database).transaction(async (tx) => {
      let ended = tx;
      const failing = tx.transaction(async (nested) => {
        ended = nested;
        await nested.transaction(async (inner) => await inner.run(add('inner')));
        nested.rollback();
      });
      await assert.rejects(failing, /Rollback/);
      await assert.rejects(async () => await ended.run(add('late')), matching(/has ended/));
      await tx.transaction(async (nested) => await nested.run(add('kept')));
    });
    assert.deepEqual(stored(database), ['kept']);
  });

  test('does not overlap with another one, and is not committed in part', async (t) => {
    const database = await openAlone(t);
    const { promise: resumed, resolve: resume } = Promise.withResolvers<void>();
    let slow = Promise.resolve();
    await drizzle(database).transaction(async (tx) => {
      await tx.run(add('outer'));
      const { promise: written, resolve } = Promise.withResolvers<void>();
      slow = tx.transaction(async (nested) => {
        await nested.run(add('half'));
        resolve();
        await resumed;
      });
      await written;
      await assert.rejects(
        tx.transaction(async () => undefined),
        /cannot run concurrently/,
      );
    });
    resume();
    await assert.rejects(slow, /was committed/);
    assert.deepEqual(stored(database), ['outer']);
  });
});

describe('a statement of a transaction is rejected while a nested transaction is open', () => {
  const failure = new Error('the nested transaction fails');

  test('with Drizzle', async (t) => {
    const database = await openAlone(t);
    const add = (text: string) => drizzleSql.raw(insert(`'${text}'`));
    await drizzle(database).transaction(async (tx) => {
      const nested = tx.transaction(async () => {
        await assert.rejects(async () => await tx.run(add('lost')), matching(/nested transaction is open/));
        throw failure;
      });
      await assert.rejects(nested, failure);
      await tx.run(add('kept'));
    });
    assert.deepEqual(stored(database), ['kept']);
  });

  test('with Knex, which does not commit a part of a nested transaction either', async (t) => {
    const database = await openAlone(t);
    const db = knex(knexConfig(database));
    t.after(() => db.destroy());
    await db.transaction(async (tx) => {
      const nested = tx.transaction(async (child) => {
        await child.transaction(async (grandchild) => await grandchild.raw(insert("'undone'")));
        await assert.rejects(tx.raw(insert("'lost'")), /nested transaction is open/);
        throw failure;
      });
      await assert.rejects(nested, failure);
      await tx.transaction(async (child) => await child.raw(insert("'kept'")));
      const unfinished = await tx.transaction();
      unfinished.executionPromise.catch(() => undefined);
      await unfinished.raw(insert("'half'"));
    });
    assert.deepEqual(stored(database), ['kept']);
  });
});
