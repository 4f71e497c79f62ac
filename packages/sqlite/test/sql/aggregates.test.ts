import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sql } from '../../src/sql/sql.ts';
import { openAlone } from '../support/databases.ts';

function checked(value: number): number {
  if (value < 0) {
    throw new RangeError('a negative amount');
  }
  return value;
}

const SUM = {
  start: 0,
  step: (total: number, value: number) => total + value,
  inverse: (total: number, value: number) => total - value,
};

const USER_CODE = {
  functions: { checked },
  aggregates: {
    plain: SUM,
    instep: { ...SUM, step: (total: number, value: number) => total + checked(value) },
    ininverse: { ...SUM, inverse: (total: number, value: number) => total - checked(value) },
    inresult: { ...SUM, result: checked },
    unfinished: { ...SUM, result: () => assert.fail('too few rows') },
    list: { start: () => [], step: (list: number[], value: number) => void list.push(value), result: String },
  },
};

const TABLES = 'CREATE TABLE entry (amount); INSERT INTO entry VALUES (1), (-9), (2); CREATE TABLE report (value)';

const FAILURES = [
  ['instep(amount)', /a negative amount/],
  ['plain(amount) + instep(amount) + plain(1)', /a negative amount/],
  ['plain(checked(amount))', /a negative amount/],
  ['unfinished(checked(amount))', /a negative amount/],
  ['plain(amount + changes())', /changes/],
  ['inresult(amount) + plain(amount)', /a negative amount/],
  ['ininverse(amount) OVER (ROWS BETWEEN 2 FOLLOWING AND 2 FOLLOWING)', /a negative amount/],
  ['plain(amount << 52)', /too large/],
] as const;

test('an error while an aggregate is in progress fails the statement and its transaction', async (t) => {
  const database = await openAlone(t, USER_CODE);
  await database.exec(TABLES);
  for (const [expression, error] of FAILURES) {
    const select = `SELECT ${expression} FROM entry`;
    const statement = database.prepare(select);
    assert.throws(() => statement.get(), error, expression);
    assert.throws(() => statement.all(), error, expression);
    assert.throws(() => [...statement.iterate()], error, expression);
    await assert.rejects(database.prepare(`INSERT INTO report ${select}`).run(), error, expression);
    await assert.rejects(database.exec(`INSERT INTO report ${select}; DELETE FROM entry`), error, expression);
  }
  await database.exec('INSERT INTO report SELECT plain(amount) FROM entry; SELECT 1 << 60');
  assert.deepEqual(database.all(sql`SELECT value FROM report`), [{ value: -6 }]);
  assert.deepEqual(database.get(sql`SELECT plain(amount) OVER (ORDER BY rowid) AS total FROM entry`), { total: 1 });
  assert.equal(database.get(sql`SELECT plain(amount) AS total FROM entry HAVING total > 0`), undefined);
});

test('a step that returns nothing keeps the accumulator', async (t) => {
  const database = await openAlone(t, USER_CODE);
  await database.exec(TABLES);
  assert.equal(database.prepare('SELECT list(amount) FROM entry').pluck().get(), '1,-9,2');
});
