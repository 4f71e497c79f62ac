/** Calls through the database inside the function of an async transaction. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sql as drizzleSql } from 'drizzle-orm';
import { type Database, sql } from '../src/index.ts';
import { drizzle } from '../src/orm/drizzle.ts';
import { openAlone } from './support/databases.ts';

const INSERT = sql`INSERT INTO item (text) VALUES ('a')`;
const COUNT = sql`SELECT count(*) AS count FROM item`;
const SHORT = { limitMs: 20 };
const AWAITED = /through the database inside an async transaction/;

/** Counts in a transaction, which runs after all queued writes. */
const countOf = (database: Database): Promise<unknown> => database.transaction((tx) => tx.get(COUNT)?.['count']);

test('a read sees the transactions that ran before', async (t) => {
  const database = await openAlone(t);
  const db = drizzle(database);
  const buyers: readonly (() => Promise<unknown>)[] = [
    ...(['linearizable', 'stale'] as const).map(
      (consistency) => () =>
        database.transactionAsync(async (tx) => {
          const [row] = await database.read<{ count: number }>(COUNT, { consistency });
          tx.run(INSERT);
          return row?.count;
        }),
    ),
    () =>
      db.transaction(async (tx) => {
        const [row] = await db.values(drizzleSql.raw(COUNT.text));
        await tx.run(drizzleSql.raw(INSERT.text));
        return row?.[0];
      }),
  ];
  for (const buy of buyers) {
    await database.run(sql`DELETE FROM item`);
    assert.deepEqual(await Promise.all(Array.from({ length: 5 }, buy)), [0, 1, 2, 3, 4]);
  }
});

test('an awaited write of any kind fails with the transaction, and both errors name the cause', async (t) => {
  const database = await openAlone(t);
  const db = drizzle(database);
  const writes: Readonly<Record<string, () => PromiseLike<unknown>>> = {
    run: () => database.run(INSERT),
    write: () => database.write(INSERT, { signal: t.signal }),
    exec: () => database.exec(INSERT.text),
    'exec without foreign keys': () => database.exec(`PRAGMA foreign_keys = OFF; ${INSERT.text}`),
    prepared: () => database.prepare(INSERT.text).run(),
    transaction: () => database.transaction((tx) => tx.run(INSERT)),
    transactionAsync: () => database.transactionAsync(async (tx) => tx.run(INSERT)),
    several: () => Promise.all([database.run(INSERT), database.run(INSERT)]),
    Drizzle: () => db.run(drizzleSql.raw(INSERT.text)),
    "Drizzle's batch": () => db.batch([db.run(drizzleSql.raw(INSERT.text))]),
    "Drizzle's transaction": () => db.transaction((tx) => tx.run(drizzleSql.raw(INSERT.text))),
  };
  for (const [name, write] of Object.entries(writes)) {
    const { promise: failure, resolve } = Promise.withResolvers<unknown>();
    const run = async (): Promise<void> => resolve(await write().then(String, (error) => error.cause ?? error));
    await assert.rejects(database.transactionAsync(run, SHORT), { code: 'TIMEOUT', message: /inside it through the/ });
    assert.match(String(await failure), AWAITED, name);
    assert.equal(await countOf(database), 0, name);
  }
});

test("an awaited write fails with Drizzle's transaction", async (t) => {
  const database = await openAlone(t);
  const db = drizzle(database, SHORT);
  const transfer = db.transaction(async () => await db.run(drizzleSql.raw(INSERT.text)));
  await assert.rejects(transfer, (error) => AWAITED.test(String(Object(error).cause ?? error)));
  assert.equal(await countOf(database), 0);
});

test('an awaited write fails if the signal of the transaction aborts', async (t) => {
  const database = await openAlone(t);
  const client = new AbortController();
  const run = async (): Promise<void> => {
    setImmediate(() => client.abort(new Error('gone')));
    await database.run(INSERT);
  };
  await assert.rejects(database.transactionAsync(run, { signal: client.signal }), /gone/);
  assert.equal(await countOf(database), 0);
});

for (const ending of ['commit', 'error', 'abort', 'timeout'] as const) {
  test(`a write that a timer makes for other requests is applied after the transaction's ${ending}`, async (t) => {
    const database = await openAlone(t);
    const client = new AbortController();
    const flushed = Promise.withResolvers<unknown>();
    const run = async (): Promise<void> => {
      // The logger's write is awaited too, but by another function.
      setImmediate(async () => flushed.resolve(await database.run(INSERT).catch((error: unknown) => error)));
      await new Promise(setImmediate);
      if (ending === 'error') {
        throw new Error('refused');
      }
      if (ending === 'abort') {
        client.abort();
      }
      if (ending !== 'commit') {
        await flushed.promise;
      }
    };
    const options = { signal: client.signal, ...(ending === 'timeout' && SHORT) };
    await Promise.allSettled([database.transactionAsync(run, options)]);
    assert.deepEqual(await flushed.promise, { changes: 1, lastInsertRowid: 1 });
  });
}

test('a read-only transaction, and one of another database, may await a write', async (t) => {
  const [database, other] = [await openAlone(t), await openAlone(t)];
  await database.transactionAsync(() => database.run(INSERT), { readOnly: true });
  await other.transactionAsync(() => database.run(INSERT));
  assert.equal(await countOf(database), 2);
});
