import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Connection } from '../src/sql/connection.ts';
import { openAlone } from './support/databases.ts';

test('a migration neither reads the whole history nor checks tables without foreign keys', async (t) => {
  const all = t.mock.method(Connection.prototype, 'all');
  const iterate = t.mock.method(Connection.prototype, 'iterate');
  const count = ({ mock }: typeof all | typeof iterate, text: string): number =>
    mock.calls.filter((call) => call.arguments[0].text.includes(text)).length;
  const scripts = Array.from({ length: 20 }, (_, index) => [100 + index, `CREATE TABLE item${index} (id PRIMARY KEY)`]);
  await openAlone(t, {
    migrations: { ...Object.fromEntries(scripts), 200: 'CREATE TABLE part (id ReFeReNcEs item0)' },
  });
  assert.ok(count(all, 'name, text FROM zlayer_migration') < 5);
  assert.equal(count(iterate, 'foreign_key_check'), 1);
});
