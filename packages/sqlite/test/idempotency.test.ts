import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { msgpackCodec } from 'zlayer-consensus';
import { type Database, type Sql, type SqlValue, sql, type Transaction } from '../src/index.ts';
import { openAlone } from './support/databases.ts';

const INSERT = sql`INSERT INTO item (text) VALUES ('a')`;
const ALL = sql`SELECT text FROM item`;
const REFUSED = { name: 'TypeError', message: /already used for other SQL. That first write was applied/ };

const OTHER_VALUES = { name: 'TypeError', message: /already used with other values. That first write was applied/ };

/** Makes the next key the successor of 100,000 others. */
async function skipNumbers(database: Database): Promise<void> {
  await database.run(INSERT, { id: 'latest' });
  await database.run(sql`UPDATE zlayer_done SET number = number + 100000 WHERE id = 'latest'`);
}

describe('an id', () => {
  test('is refused for other values', async (t) => {
    const database = await openAlone(t);
    const values = (): SqlValue[][] => [
      ['ab', 'c'],
      ['a', 'bc'],
      ...[1, 1n, '1', Buffer.from('1'), null, 'null', 2n ** 53n, 2n ** 53n + 1n].map((value) => [value, 'c']),
    ];
    for (const method of ['run', 'write', 'executeWrite'] as const) {
      const write = ([first = null, second = null]: SqlValue[], index: number): Promise<unknown> =>
        database[method](sql`INSERT INTO item (text) VALUES (${first} || ${second})`, { id: `${method} ${index}` });
      const results = await Promise.all(values().map(write));
      const reused = results.flatMap((_, index) =>
        values()
          .toSpliced(index, 1)
          .map((other) => write(other, index)),
      );
      await Promise.all(reused.map((call) => assert.rejects(call, OTHER_VALUES)));
      assert.deepEqual(await Promise.all(values().map(write)), results);
    }
    assert.equal(database.all(ALL).length, 3 * values().length);
  });

  test('compares named values in any order, by a hash that never changes', async (t) => {
    const database = await openAlone(t);
    const text = 'INSERT INTO item (text) VALUES (? || :a || :b)';
    const write = (named: Record<string, SqlValue>): Promise<unknown> =>
      database.run({ text, values: ['é'], named, readsBigInts: false }, { id: 'key' });
    assert.deepEqual(await write({ a: 1.5, b: Buffer.of(1) }), await write({ b: Uint8Array.of(1), a: 1.5 }));
    await assert.rejects(write({ a: 1.5, b: Buffer.of(2) }), OTHER_VALUES);
    assert.deepEqual(database.get(sql`SELECT hex(values_hash) AS hash FROM zlayer_done`), { hash: '23AA4D8FE61ACF99' });
  });

  test('compares only the named values that the statement uses, with or without their prefix', async (t) => {
    const database = await openAlone(t);
    const text = 'INSERT INTO item (text) VALUES (:a)';
    const write = (named: Record<string, SqlValue>): Promise<unknown> =>
      database.run({ text, values: [], named, readsBigInts: false }, { id: 'key' });
    assert.deepEqual(await write({ a: 'x', attempt: 1 }), await write({ ':a': 'x', attempt: 2 }));
    await assert.rejects(write({ a: 'x', ':a': 'y' }), OTHER_VALUES);
  });

  test('expires only when it is older than an hour and has 100,000 successors', async (t) => {
    const database = await openAlone(t);
    const ids = (): unknown[] => database.prepare('SELECT id FROM zlayer_done ORDER BY number').pluck().all();
    const future = Array.from({ length: 20 }, (_, index) => [`future ${index}`, -1e8] as const);
    const ages = new Map<string, number | null>([...future, ['young', 3000], ['old', 3700], ['without a time', null]]);
    for (const [id, ageS] of ages) {
      await database.run(INSERT, { id });
      await database.run(sql`UPDATE zlayer_done SET time_s = time_s - ${ageS} WHERE id = ${id}`);
    }
    await skipNumbers(database);
    assert.deepEqual(ids(), [...ages.keys(), 'latest']);
    await database.run(sql`UPDATE zlayer_done SET time_s = 1 WHERE id = 'latest'`);
    await database.run(INSERT, { id: 'next' });
    assert.deepEqual(ids(), [...future.map(([id]) => id), 'young', 'latest', 'next']);
  });

  test('and its result have limits, beyond which nothing is applied', async (t) => {
    const database = await openAlone(t);
    const id = 'é'.repeat(2048);
    const longId = { code: 'PAYLOAD_TOO_LARGE', message: /the id has 4097 bytes/, limitBytes: 4096 };
    const called = (): never => assert.fail('the function was called');
    await assert.rejects(database.run(INSERT, { id: `${id}x` }), longId);
    await assert.rejects(database.exec(INSERT.text, { id: `${id}x` }), longId);
    await assert.rejects(database.transaction(called, { id: `${id}x` }), longId);
    await assert.rejects(database.transactionAsync(called, { id: `${id}x` }), longId);
    const insert = (bytes: number): Sql => sql`INSERT INTO item (text) VALUES ('a') RETURNING zeroblob(${bytes})`;
    const largeResult = { code: 'PAYLOAD_TOO_LARGE', message: /not applied, because the result/, limitBytes: 2 ** 23 };
    await assert.rejects(database.write(insert(2 ** 23), { id }), largeResult);
    await assert.rejects(
      database.transactionAsync(async (tx) => tx.all(insert(2 ** 23)), { id }),
      largeResult,
    );
    assert.deepEqual(database.all(ALL), []);
    await database.write(insert(2 ** 23 - 100), { id });
    assert.equal(database.all(ALL).length, 1);
  });

  test('is refused for other SQL, and accepted for the same SQL', async (t) => {
    const database = await openAlone(t);
    const writes: readonly ((id: string) => Promise<unknown>)[] = [
      (id) => database.run(sql`INSERT INTO item (text) VALUES (${'a'})`, { id }),
      (id) => database.write(sql`INSERT INTO item (text) VALUES (${'a'}) RETURNING id`, { id }),
      (id) => database.executeWrite(sql`INSERT INTO item DEFAULT VALUES`, { id }),
      (id) => database.exec(INSERT.text, { id }),
      (id) => database.exec(`PRAGMA foreign_keys = OFF; ${INSERT.text}`, { id }),
      (id) => database.transaction((transaction) => transaction.run(INSERT), { id }),
    ];
    for (const [index, write] of writes.entries()) {
      const result = await write(`${index}`);
      await Promise.all(writes.toSpliced(index, 1).map((other) => assert.rejects(other(`${index}`), REFUSED)));
      assert.deepEqual(await write(`${index}`), result);
    }
    assert.equal(database.all(ALL).length, writes.length);
  });

  test('is refused for another function, and accepted for a new closure of the same one', async (t) => {
    const database = await openAlone(t);
    const debit = (transaction: Transaction) => transaction.run(INSERT);
    const credit = (transaction: Transaction) => transaction.run(sql`INSERT INTO item (text) VALUES ('b')`);
    const writes: readonly ((id: string) => Promise<unknown>)[] = [
      (id) => database.transaction((transaction) => debit(transaction), { id }),
      (id) => database.transaction((transaction) => credit(transaction), { id }),
      (id) => database.transaction(debit.bind(null), { id }),
      (id) => database.transaction(credit.bind(null), { id }),
      (id) => database.transactionAsync(async (transaction) => debit(transaction), { id }),
      (id) => database.transactionAsync(async (transaction) => credit(transaction), { id }),
    ];
    const refused = { name: 'TypeError', message: /already used for another function. That first write was applied/ };
    for (const [index, write] of writes.entries()) {
      const result = await write(`${index}`);
      await Promise.all(writes.toSpliced(index, 1).map((other) => assert.rejects(other(`${index}`), refused)));
      assert.deepEqual(await write(`${index}`), result);
    }
    assert.equal(database.all(ALL).length, writes.length);
  });

  test('of another process is accepted for a function with another source', async (t) => {
    const database = await openAlone(t);
    assert.equal(await database.transaction(() => 7, { id: 'paid' }), 7);
    await database.run(sql`UPDATE zlayer_done SET caller = unhex(hex(zeroblob(8)) || hex(substr(caller, 9)))`);
    assert.equal(await database.transaction(() => 8, { id: 'paid' }), 7);
    assert.equal(await database.transactionAsync(async () => 8, { id: 'paid' }), 7);
  });

  test('of a function is not compared with a hash of release 0.11.0, and leaves none for it', async (t) => {
    const database = await openAlone(t);
    await database.exec(`CREATE TABLE zlayer_done (number INTEGER PRIMARY KEY, id TEXT NOT NULL UNIQUE,
      result BLOB NOT NULL, sql_hash BLOB, values_hash BLOB, time_s INTEGER, function_hash BLOB)`);
    await database.run(sql`INSERT INTO zlayer_done (id, result, function_hash)
      VALUES ('old', ${msgpackCodec().encodeResponse(7)}, randomblob(8))`);
    assert.equal(await database.transaction(() => 8, { id: 'old' }), 7);
    await database.transaction(() => 8, { id: 'new' });
    assert.deepEqual(await database.read(sql`SELECT id FROM zlayer_done WHERE function_hash IS NULL`), [{ id: 'new' }]);
  });

  test('of a function is valid both from and for release 0.10.0', async (t) => {
    const database = await openAlone(t);
    // That release stores the hash of an empty text for both the SQL and the values of every function.
    const empty = Buffer.from('e3b0c44298fc1c14', 'hex');
    await database.exec(`CREATE TABLE zlayer_done (number INTEGER PRIMARY KEY, id TEXT NOT NULL UNIQUE,
      result BLOB NOT NULL, sql_hash BLOB, values_hash BLOB, time_s INTEGER)`);
    for (const id of ['before the column is added', 'afterwards']) {
      await database.run(sql`INSERT INTO zlayer_done (id, result, sql_hash, values_hash, time_s)
        VALUES (${id}, ${msgpackCodec().encodeResponse(7)}, ${empty}, ${empty}, unixepoch())`);
      assert.equal(await database.transaction(() => 8, { id }), 7);
      await assert.rejects(database.run(INSERT, { id }), REFUSED);
      await database.transaction(() => 8, { id: 'new' });
    }
    const hashes = await database.read(sql`SELECT sql_hash, values_hash FROM zlayer_done WHERE id = 'new'`);
    assert.deepEqual(hashes, [{ sql_hash: empty, values_hash: empty }]);
  });

  test('works with the table and the statements of release 0.6.0', async (t) => {
    const database = await openAlone(t);
    const result = { changes: 1, lastInsertRowid: 7 };
    const bytes = msgpackCodec().encodeResponse(result);
    await database.exec(
      'CREATE TABLE zlayer_done (number INTEGER PRIMARY KEY, id TEXT NOT NULL UNIQUE, result BLOB NOT NULL)',
    );
    // This call adds the column `sql_hash` and then fails, so the rollback removes the column.
    await assert.rejects(database.exec('DELETE FROM missing', { id: 'failed' }), /no such table/);
    for (const id of ['before the column is added', 'afterwards']) {
      await database.run(sql`INSERT INTO zlayer_done (id, result) VALUES (${id}, ${bytes})`);
      assert.deepEqual(await database.run(INSERT, { id }), result);
    }
    await database.run(INSERT, { id: 'new' });
    await assert.rejects(database.exec('DELETE FROM item', { id: 'new' }), REFUSED);
    assert.equal(database.all(ALL).length, 1);
  });

  test('is refused by a prepared statement, unless that takes named values', async (t) => {
    const database = await openAlone(t);
    const positional = database.prepare('INSERT INTO item (text) VALUES (?)');
    const named = database.prepare('INSERT INTO item (text) VALUES (:text)');
    assert.throws(() => positional.run('a', { id: 'key' }), /takes no options: use database\.run/);
    await assert.rejects(named.run({ text: 'a' }, { id: 'key' }), TypeError);
    await named.run({ id: 'unused', text: 'b' });
    assert.deepEqual(database.all(ALL), [{ text: 'b' }]);
  });
});
