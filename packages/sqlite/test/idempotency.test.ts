import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { msgpackCodec } from 'zlayer-consensus';
import { sql } from '../src/index.ts';
import { openAlone } from './support/databases.ts';

const INSERT = sql`INSERT INTO item (text) VALUES ('a')`;
const ALL = sql`SELECT text FROM item`;
const REFUSED = { name: 'TypeError', message: /already used for other SQL. That first write was applied/ };

describe('an id', () => {
  test('is refused for other SQL, and accepted for the same SQL with other values', async (t) => {
    const database = await openAlone(t);
    let value = 0;
    const writes: readonly ((id: string) => Promise<unknown>)[] = [
      (id) => database.run(sql`INSERT INTO item (text) VALUES (${value++})`, { id }),
      (id) => database.write(sql`INSERT INTO item (text) VALUES (${value++}) RETURNING id`, { id }),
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
