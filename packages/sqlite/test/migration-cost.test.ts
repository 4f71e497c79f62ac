import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { Connection } from '../src/sql/connection.ts';
import { openAlone } from './support/databases.ts';

test('a migration neither reads the whole history, nor compiles a statement for each table', async (t) => {
  const all = t.mock.method(Connection.prototype, 'all');
  const prepare = t.mock.method(DatabaseSync.prototype, 'prepare');
  const scripts = Array.from({ length: 40 }, (_, at) => [
    100 + at,
    `CREATE TABLE t${at} (id PRIMARY KEY REFERENCES t0)`,
  ]);
  await openAlone(t, { migrations: Object.fromEntries(scripts) });
  const historyReads = all.mock.calls.filter((call) =>
    call.arguments[0].text.includes('name, text FROM zlayer_migration'),
  );
  const checks = prepare.mock.calls.filter((call) => call.arguments[0].includes('foreign_key_check'));
  assert.ok(historyReads.length < 5, `${historyReads.length} reads`);
  assert.ok(checks.length > 0 && checks.length <= scripts.length, `${checks.length} checks`);
});
