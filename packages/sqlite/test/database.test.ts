import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import type { Transaction } from '../src/database/transaction.ts';
import { checkOrmOptions, Session, toObjects } from '../src/orm/session.ts';
import { type SqlValue, sql } from '../src/sql/sql.ts';
import { openAlone } from './support/databases.ts';
import { newPath } from './support/replica.ts';

const INSERT = sql`INSERT INTO item (text) VALUES ('a')`;
const ITEMS = sql`SELECT * FROM item`;

describe('a read', () => {
  test('supports iterators, arrays and prepared statements', async (t) => {
    const database = await openAlone(t);
    for (const text of ['a', 'b', 'c']) {
      await database.run(sql`INSERT INTO item (text) VALUES (${text})`);
    }
    const byId = database.prepare<[id: number], { text: string }>('SELECT text FROM item WHERE id = ?');
    assert.deepEqual([byId.get(2)?.text, byId.get(3)?.text, byId.get(4)], ['b', 'c', undefined]);
    const pairs: unknown[] = [];
    // Iterations of the same SQL can be nested.
    for (const { id } of database.iterate(ITEMS)) {
      for (const inner of database.iterate(ITEMS)) {
        pairs.push([id, inner['id']]);
      }
    }
    assert.equal(pairs.length, 9);
    assert.equal((await database.read((view) => view.all(ITEMS))).length, 3);
  });

  test('invalidates an iterator when the database changes, so that other reads advance', async (t) => {
    const database = await openAlone(t);
    for (let count = 0; count < 3; count += 1) {
      await database.run(INSERT);
    }
    const rows = database.iterate(ITEMS);
    rows.next();
    await database.run(INSERT);
    assert.equal(database.all(ITEMS).length, 4);
    assert.throws(() => rows.next(), /changed during iteration/);
  });

  test('returns a column that was added after the statement was prepared', async (t) => {
    const database = await openAlone(t);
    await database.run(INSERT);
    assert.deepEqual({ ...database.get(ITEMS) }, { id: 1, text: 'a' });
    await database.run(sql`ALTER TABLE item ADD COLUMN count DEFAULT 5`);
    assert.deepEqual({ ...database.get(ITEMS) }, { id: 1, text: 'a', count: 5 });
  });

  test('maps values to the right names immediately after columns are added or dropped', async (t) => {
    const database = await openAlone(t);
    await database.run(sql`INSERT INTO item (text) VALUES ('a')`);
    const update = sql`UPDATE item SET id = id RETURNING *`;
    // Use different SQL for each method, or only the first would find a statement cached before the change.
    const readAll = async (): Promise<unknown[]> =>
      [
        toObjects(database.execute(ITEMS)),
        toObjects(await database.executeWrite(update)),
        database.all(sql`SELECT item.* FROM item`),
        await database.write(sql`UPDATE item SET id = 1 RETURNING *`),
        [...database.iterate(ITEMS)],
      ].map(([row]) => ({ ...row }));
    await readAll();
    await database.run(sql`ALTER TABLE item ADD COLUMN count DEFAULT 5`);
    assert.deepEqual(await readAll(), new Array(5).fill({ id: 1, text: 'a', count: 5 }));
    await database.run(sql`ALTER TABLE item DROP COLUMN text`);
    assert.deepEqual(await readAll(), new Array(5).fill({ id: 1, count: 5 }));
  });

  test('throws for an integer beyond 2^53 unless readBigInts is set', async (t) => {
    const database = await openAlone(t);
    const { lastInsertRowid } = await database.run(sql`INSERT INTO item (id) VALUES (${2n ** 60n})`);
    assert.equal(lastInsertRowid, 2n ** 60n);
    assert.throws(() => database.get(ITEMS), { code: 'ERR_OUT_OF_RANGE', sql: ITEMS.text });
    assert.equal(database.prepare(ITEMS.text, { readBigInts: true }).get()?.['id'], 2n ** 60n);
  });

  test('rejects a statement that writes', async (t) => {
    const database = await openAlone(t);
    for (const query of [INSERT, sql`DROP TABLE item`]) {
      assert.throws(() => database.get(query), /cannot write during a read; use `run` or `transaction`/);
      await assert.rejects(
        database.read((view) => view.all(query)),
        TypeError,
      );
    }
    await database.close();
    assert.throws(() => database.get(ITEMS), { code: 'STOPPED' });
    await assert.rejects(database.run(INSERT), { code: 'STOPPED' });
  });
});

describe('a statement', () => {
  test('is rejected without effect if it depends on connection state', async (t) => {
    const database = await openAlone(t);
    const rejected = ['BEGIN', 'commit', ' /* a */ -- b\n;ROLLBACK', 'SAVEPOINT zlayer', "ATTACH 'a' AS a", 'VACUUM'];
    rejected.push('PRAGMA query_only = off', 'pragma main.foreign_keys=off', 'PRAGMA temp.user_version = 1');
    rejected.push('SAVEPOINT /* a */ zlayer', 'RELEASE  zlayer', 'EXPLAIN PRAGMA foreign_keys = off');
    for (const text of rejected) {
      const query = { ...INSERT, text };
      assert.throws(() => database.get(query), /can't be used in a replicated database/, text);
      await assert.rejects(database.run(query), TypeError);
      await assert.rejects(
        database.transaction((transaction) => transaction.exec(`${INSERT.text}; ${text}`)),
        TypeError,
      );
    }
    for (const text of ['RELEASE "zlayer"', 'rollback transaction to savepoint zlayer', 'ROLLBACK TRANSACTION']) {
      await assert.rejects(database.run({ ...INSERT, text }), /can't be used in a replicated database/);
    }
    assert.throws(() => database.get(sql`SELECT 1; SELECT 2`), /more than one statement/);
    assert.equal(database.get(sql`PRAGMA user_version;`)?.['user_version'], 0);
    await database.run(sql`CREATE TABLE template (text)`);
    await database.run(sql`CREATE TABLE temp AS SELECT ${1} AS temp`);
    await database.transaction((transaction) => transaction.exec('ANALYZE; SAVEPOINT /* a */ a; RELEASE a'));
    assert.equal(database.all(sql`EXPLAIN QUERY PLAN SELECT * FROM item`).length, 1);
    assert.deepEqual(database.all(ITEMS), []);
  });

  test('uses the values from the time of the call, although it runs later', async (t) => {
    const database = await openAlone(t);
    const bytes = Buffer.alloc(1);
    const values: SqlValue[] = [bytes];
    const query = { ...sql`INSERT INTO item (text) VALUES (CAST(? AS TEXT))`, values };
    const calls: Promise<unknown>[] = [];
    for (const text of ['a', 'b']) {
      bytes.fill(text);
      calls.push(database.run(query));
    }
    const read = new Session(database, {}).execute('SELECT CAST(? AS TEXT)', values);
    bytes.fill('c');
    values[0] = 'd';
    await Promise.all(calls);
    assert.deepEqual([database.execute(sql`SELECT text FROM item`).rows, (await read).rows], [[['a'], ['b']], [['b']]]);
  });

  test('rejects unsupported parameter types', async (t) => {
    const database = await openAlone(t);
    // The casts simulate a JavaScript caller.
    for (const value of [undefined, new Date(0), {}, ['a']] as unknown as SqlValue[]) {
      await assert.rejects(database.run(sql`INSERT INTO item (text) VALUES (${value})`), /has unsupported type/);
    }
    assert.throws(() => database.get('SELECT 1' as unknown as typeof ITEMS), /expected sql`...` instead of a string/);
    const bytes = database.get<{ a: Uint8Array }>(sql`SELECT ${Buffer.from('a')} AS a`);
    assert.deepEqual(bytes?.a, Buffer.of(97));
  });
});

describe('a transaction', () => {
  test('sees its own writes, and rolls back if its function throws', async (t) => {
    const database = await openAlone(t);
    const fail = (transaction: Transaction): never => {
      transaction.run(INSERT);
      assert.equal(transaction.all(ITEMS).length, 1);
      throw new Error('not enough');
    };
    await assert.rejects(database.transaction(fail), { message: 'not enough' });
    assert.equal(await database.transaction((transaction) => transaction.all(ITEMS).length), 0);
  });

  test('rejects an async function, and is unusable after its function returns', async (t) => {
    const database = await openAlone(t);
    await database.run(INSERT);
    await assert.rejects(
      database.transaction(async (transaction) => {
        await null;
        transaction.run(INSERT);
      }),
      /it must be synchronous/,
    );
    const { transaction, rows } = await database.transaction((transaction) => {
      const rows = transaction.iterate(ITEMS);
      return { transaction, rows };
    });
    assert.throws(() => transaction.run(INSERT), /the transaction has ended/);
    assert.throws(() => rows.next(), TypeError);
    assert.equal(database.all(ITEMS).length, 1);
  });

  test('does not fail others in its batch when SQLite rolls it back', async (t) => {
    const database = await openAlone(t, {
      migrations: {
        '001': `CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT);
          CREATE TABLE part (item REFERENCES item DEFERRABLE INITIALLY DEFERRED)`,
      },
    });
    await database.run(INSERT);
    const rollBack = (transaction: Transaction): void => {
      assert.throws(() => transaction.run(sql`INSERT OR ROLLBACK INTO item (id) VALUES (1)`));
      transaction.run(INSERT);
    };
    const results = await Promise.allSettled([
      database.run(INSERT),
      database.transaction(rollBack),
      database.run(INSERT),
      database.run(sql`INSERT INTO part VALUES (77)`),
      database.run(INSERT),
    ]);
    assert.deepEqual(
      results.map((result) => (result.status === 'fulfilled' ? 'done' : result.reason.message)),
      ['done', 'SQLite has rolled the transaction back', 'done', 'FOREIGN KEY constraint failed', 'done'],
    );
    assert.equal(database.all(ITEMS).length, 4);
  });
});

describe('an asynchronous transaction', () => {
  test('is isolated and atomic', async (t) => {
    const database = await openAlone(t);
    const others: Promise<unknown>[] = [];
    const count = await database.transactionAsync(async (transaction) => {
      transaction.run(INSERT);
      others.push(database.run(INSERT));
      await setImmediate();
      assert.deepEqual(database.all(ITEMS), []);
      transaction.run(sql`SAVEPOINT part`);
      transaction.run(INSERT);
      transaction.run(sql`ROLLBACK TO part`);
      await setImmediate();
      return transaction.all(ITEMS).length;
    });
    assert.equal(count, 1);
    await Promise.all(others);
    const fail = async (transaction: Transaction): Promise<never> => {
      transaction.run(INSERT);
      await setImmediate();
      throw new Error('not enough');
    };
    await assert.rejects(database.transactionAsync(fail), { message: 'not enough' });
    await database.run(INSERT);
    assert.equal(database.all(ITEMS).length, 3);
  });

  test('is rolled back and unusable after a timeout or an abort', async (t) => {
    const database = await openAlone(t);
    let late: Transaction | undefined;
    const never = (transaction: Transaction): Promise<never> => {
      transaction.run(INSERT);
      late = transaction;
      return new Promise(() => undefined);
    };
    await assert.rejects(database.transactionAsync(never, { limitMs: 20 }), { code: 'TIMEOUT' });
    assert.throws(() => late?.run(INSERT), { code: 'TIMEOUT' });
    const controller = new AbortController();
    const aborted = database.transactionAsync(never, { signal: controller.signal });
    await database.read(() => undefined);
    controller.abort(new Error('the user left'));
    await assert.rejects(aborted, { message: 'the user left' });
    await assert.rejects(database.transactionAsync(never, { limitMs: 0 }), RangeError);
    await database.run(INSERT);
    assert.equal(database.all(ITEMS).length, 1);
  });

  test('rejects a time limit that is not a number or exceeds one hour', async (t) => {
    const database = await openAlone(t);
    // A string, as if read from `process.env`.
    const text = '1000' as unknown as number;
    await assert.rejects(database.begin({ limitMs: text }), { name: 'TypeError', message: /limitMs must be a number/ });
    await assert.rejects(database.run(INSERT, { timeoutMs: text }), /timeoutMs must be a number/);
    await assert.rejects(database.begin({ limitMs: 3_600_001 }), RangeError);
  });

  test('stops blocking other writes when its commit fails or the database closes', async (t) => {
    const migrations = {
      '001': `CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT);
        CREATE TABLE part (item REFERENCES item DEFERRABLE INITIALLY DEFERRED)`,
    };
    const database = await openAlone(t, { migrations });
    const broken = database.transactionAsync(async (transaction) => transaction.run(sql`INSERT INTO part VALUES (77)`));
    await assert.rejects(broken, { message: 'FOREIGN KEY constraint failed' });
    const begun = await database.begin();
    begun.run(INSERT);
    const path = newPath(t);
    const backup = database.backup(path);
    await begun.commit();
    await backup;
    assert.equal(database.all(ITEMS).length, 1);
    const left = await database.begin();
    await database.close();
    await assert.rejects(left.commit(), { code: 'STOPPED' });
  });
});

describe('a write with RETURNING', () => {
  test('resolves with its rows', async (t) => {
    const database = await openAlone(t);
    const rows = await database.write<{ id: number }>(sql`INSERT INTO item (text) VALUES ('a'), ('b') RETURNING id`);
    assert.deepEqual(
      rows.map(({ id }) => id),
      [1, 2],
    );
    const insert = sql`INSERT INTO item (text) VALUES ('c'), ('d') RETURNING text`;
    assert.equal(await database.transaction((transaction) => transaction.get(insert)?.['text']), 'c');
    assert.equal(database.all(ITEMS).length, 4);
  });
});

describe('a transaction with an id', () => {
  test('is applied once, and every call returns the first result', async (t) => {
    const database = await openAlone(t, { maxIdempotencyKeys: 2 });
    const insert = (id: string): Promise<unknown> => database.run(INSERT, { id });
    const [first] = await Promise.all([insert('a'), insert('a')]);
    assert.deepEqual([first, await insert('b'), await insert('a')], [first, { changes: 1, lastInsertRowid: 2 }, first]);
    assert.equal(database.all(ITEMS).length, 2);
    // This evicts the oldest key.
    await insert('c');
    assert.deepEqual([await insert('b'), await insert('a')].map(rowIdOf), [2, 4]);
    assert.equal(database.get(sql`SELECT count(*) AS count FROM zlayer_done`)?.['count'], 2);
  });

  test('is applied once if it is asynchronous', async (t) => {
    const database = await openAlone(t);
    const insert = (): Promise<unknown> =>
      database.transactionAsync(async (transaction) => transaction.run(INSERT).lastInsertRowid, { id: 'a' });
    assert.deepEqual([await insert(), await insert(), database.all(ITEMS).length], [1, 1, 1]);
  });

  test('runs again if the first attempt failed', async (t) => {
    const database = await openAlone(t);
    const id = 'order 7';
    const fail = (transaction: Transaction): never => {
      transaction.run(INSERT);
      throw new Error('not enough');
    };
    await assert.rejects(database.transaction(fail, { id }), { message: 'not enough' });
    await assert.rejects(
      database.transaction((transaction) => () => transaction.run(INSERT), { id }),
      { code: 'SERIALIZATION' },
    );
    await assert.rejects(
      database.transaction(async (transaction) => transaction.run(INSERT), { id }),
      /it must be synchronous/,
    );
    await database.run(INSERT, { id });
    assert.equal(database.all(ITEMS).length, 1);
    await assert.rejects(database.run(INSERT, { id: '' }), TypeError);
  });
});

test('rejects an unknown option without running the statement', async (t) => {
  const database = await openAlone(t);
  const wrong: object = { requestId: 'a' };
  const calls = [
    () => database.run(INSERT, wrong),
    () => database.write(INSERT, wrong),
    () => database.executeWrite(INSERT, wrong),
    () => database.transaction((transaction) => transaction.run(INSERT), wrong),
    () => database.transactionAsync(async (transaction) => transaction.run(INSERT), wrong),
    () => database.begin(wrong),
    () => database.read(() => null, wrong),
    () => database.read(() => null, { consistency: 'stale', ...wrong }),
    async () => database.watch(['item'], wrong),
    async () => database.prepare(ITEMS.text, wrong),
    async () => checkOrmOptions('an ORM', wrong),
  ];
  for (const call of calls) {
    await assert.rejects(
      call,
      { name: 'TypeError', message: /has no option 'requestId'; valid options are / },
      `${call}`,
    );
  }
  await assert.rejects(database.begin({ id: 'a' } as object), /has no option 'id'/);
  assert.deepEqual(database.all(ITEMS), []);
});

function rowIdOf(changes: unknown): unknown {
  return Object(changes).lastInsertRowid;
}
