import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type SqlValue, sql } from '../../src/sql/sql.ts';
import { openAlone } from '../support/databases.ts';

test('an empty blob stays a blob as a parameter, and as the result of a function or an aggregate', async (t) => {
  const encoded = (): Uint8Array => new TextEncoder().encode('');
  const last = { start: null, step: (_last: SqlValue, value: SqlValue) => value };
  const database = await openAlone(t, {
    functions: { same: (value: SqlValue) => value, encoded },
    aggregates: { latest: last, finished: { ...last, result: encoded } },
  });
  const read = database.get(sql`SELECT x'' AS content`)?.['content'] ?? null;
  for (const value of [read, encoded(), new Uint8Array(new ArrayBuffer(0))]) {
    assert.deepEqual([...database.iterate(sql`SELECT typeof(${value}) AS type`)], [{ type: 'blob' }]);
    assert.deepEqual(database.prepare('SELECT typeof(?1), typeof(:value)').raw().get(value, { value }), [
      'blob',
      'blob',
    ]);
  }
  for (const call of ["same(x'')", 'encoded()', "latest(x'')", 'finished(1)']) {
    assert.equal(database.prepare(`SELECT typeof(${call})`).pluck().get(), 'blob', call);
  }
});
