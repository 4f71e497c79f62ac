import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sql, toSql } from '../../src/sql/sql.ts';
import { openAlone } from '../support/databases.ts';

const LEFT = sql`SELECT name FROM temp.sqlite_schema WHERE name != 'zlayer_counters'`;

test('a temporary object ends with its transaction, also if its statement has once had no effect', async (t) => {
  const database = await openAlone(t);
  for (const text of [
    'CREATE TEMP TRIGGER IF NOT EXISTS stamp AFTER INSERT ON item BEGIN DELETE FROM item; END',
    'CREATE TABLE IF NOT EXISTS temp.chosen (id UNIQUE)',
    'CREATE TEMP VIEW IF NOT EXISTS one AS SELECT 1',
    'CREATE VIRTUAL TABLE IF NOT EXISTS temp.search USING fts5 (text)',
    'ANALYZE temp',
  ]) {
    const create = toSql(text, [], false);
    await database.transaction((transaction) => [transaction.run(create), transaction.run(create)]);
    await database.transactionAsync(async (transaction) => transaction.run(create));
    await assert.rejects(database.run(create), /temporary object outside a transaction/, text);
    assert.deepEqual(await database.transaction((transaction) => transaction.all(LEFT)), [], text);
  }
});

test('a transaction that would leave temp.sqlite_sequence is rolled back', async (t) => {
  const database = await openAlone(t);
  const script = `INSERT INTO item (text) VALUES ('a');
    CREATE TEMP TABLE ranking (place INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE ranking`;
  const refusal = { name: 'TypeError', message: /without AUTOINCREMENT/ };
  await assert.rejects(database.exec(script), refusal);
  await assert.rejects(
    database.transaction((transaction) => transaction.exec(script)),
    refusal,
  );
  await assert.rejects(
    database.transactionAsync(async (transaction) => transaction.exec(script)),
    refusal,
  );
  assert.deepEqual(await database.transaction((transaction) => transaction.all(LEFT)), []);
  assert.deepEqual(database.all(sql`SELECT * FROM item`), []);
});
