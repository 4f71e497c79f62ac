import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { ChangeCounters } from '../../src/sql/change-counters.ts';
import { StatementChecker } from '../../src/sql/check-statement.ts';

const REJECTED = [
  ...['BEGIN', 'begin immediate', 'COMMIT', 'END', 'ROLLBACK', 'ROLLBACK TRANSACTION', 'EXPLAIN COMMIT'],
  ...['SAVEPOINT zlayer', 'RELEASE "ZLayer"', 'ROLLBACK TRANSACTION TO SAVEPOINT /* a */ [zlayer]'],
  ...["ATTACH ':memory:' AS other", 'DETACH other', 'VACUUM'],
  ...['PRAGMA foreign_keys = off', 'PRAGMA main."foreign_keys"(0)', 'EXPLAIN QUERY PLAN PRAGMA foreign_keys = off'],
  ...['PRAGMA defer_foreign_keys = on', 'PRAGMA case_sensitive_like = on', 'PRAGMA query_only = off'],
  ...['PRAGMA "query_only" = off', "PRAGMA 'main'.foreign_keys = 0", 'PRAGMA "wal_checkpoint"', 'PRAGMA [optimize]'],
  ...["PRAGMA encoding = 'UTF-16'", 'PRAGMA page_size = 512', 'PRAGMA TEMP.user_version = 1'],
  ...['SELECT TOTAL_CHANGES ( )', 'SELECT "total_changes"/**/()', 'CREATE VIEW a AS SELECT total_changes()'],
];

const TEMPORARY = [
  ...['CREATE TEMP TABLE a (b)', "CREATE TABLE'temp'.a (b)", 'CREATE TEMP VIEW a AS SELECT 1', 'ANALYZE temp'],
  ...['CREATE TRIGGER temp.a AFTER INSERT ON item BEGIN SELECT 1; END', 'CREATE VIRTUAL TABLE temp.a USING fts5 (b)'],
];

const ALLOWED = [
  ...['SAVEPOINT a', 'RELEASE SAVEPOINT a', 'ROLLBACK TO "a"', 'PRAGMA TABLE_INFO(item)', 'PRAGMA user_version = 1'],
  ...['PRAGMA read_uncommitted', 'PRAGMA main.schema_version ; SELECT 1', 'PRAGMA foreign_keys'],
  ...['PRAGMA encoding', 'PRAGMA main.encoding = "UTF-8"; SELECT 1', 'PRAGMA page_size = 4096', 'ANALYZE'],
  ...[
    'ALTER TABLE item RENAME TO temp',
    'CREATE TABLE total_changes (a)',
    "SELECT 'total_changes()' -- total_changes()",
  ],
];

function open(t: TestContext) {
  const database = new DatabaseSync(':memory:');
  t.after(() => database.close());
  database.exec('CREATE TABLE item (text)');
  return { database, checker: new StatementChecker(database) };
}

test('rejects statements that use the state of the connection, before they take effect', (t) => {
  const { database, checker } = open(t);
  for (const text of REJECTED) {
    assert.throws(() => checker.prepare(text, true), { name: 'TypeError', message: /can't be used/ }, text);
  }
  assert.equal(database.prepare('PRAGMA foreign_keys').get()?.['foreign_keys'], 1);
});

test('rejects every change of the internal temporary table', (t) => {
  const { database, checker } = open(t);
  new ChangeCounters(database).enableReset();
  for (const text of [
    ...['DROP TABLE zlayer_counters', 'DROP TABLE IF EXISTS temp."ZLAYER_counters"'],
    ...['ALTER TABLE zlayer_counters ADD COLUMN a', "ALTER TABLE 'zlayer_counters' RENAME TO other"],
    ...['ALTER TABLE zlayer_counters RENAME id TO other', 'CREATE UNIQUE INDEX a ON zlayer_counters (id)'],
    ...['INSERT INTO zlayer_counters VALUES (1)', 'UPDATE zlayer_counters SET id = ?'],
    ...['DELETE FROM zlayer_counters', 'WITH a AS (SELECT 1) DELETE FROM [zlayer_counters] WHERE id'],
    'CREATE TRIGGER a BEFORE INSERT ON zlayer_counters BEGIN SELECT 1; END',
  ]) {
    assert.throws(() => checker.prepare(text, true), { name: 'TypeError', message: /can't be used/ }, text);
  }
  for (const text of ["INSERT INTO item VALUES ('zlayer_counters')", 'ALTER TABLE item RENAME TO other']) {
    checker.prepare(text, true);
  }
});

test('accepts statements that only resemble them', (t) => {
  const { checker } = open(t);
  assert.deepEqual(
    ALLOWED.filter((text) => checker.prepare(text, true).needsTransaction),
    ALLOWED.slice(0, 3),
  );
});

test('accepts temporary objects only in a transaction', (t) => {
  const { checker } = open(t);
  for (const text of TEMPORARY) {
    assert.equal(checker.prepare(text, true).needsTransaction, true, text);
    assert.throws(() => checker.prepare(text, false), /outside a transaction can't be used/, text);
  }
});

test('rejects savepoints where the caller has no transaction', (t) => {
  const { checker } = open(t);
  for (const text of ALLOWED.slice(0, 3)) {
    assert.throws(() => checker.prepare(text, false), /need a transaction/, text);
  }
});

test('the authorizer rejects total_changes() in an existing view', (t) => {
  const { database, checker } = open(t);
  database.exec('CREATE VIEW imported AS SELECT total_changes()');
  assert.throws(() => checker.prepare('SELECT * FROM imported', true), /total_changes\(\) can't be used/);
});

test('checking an ordinary statement does not scan the rest of its script', (t) => {
  const { checker } = open(t);
  const script = "INSERT INTO item VALUES ('/api/*');".repeat(1000);
  const { mock } = t.mock.method(RegExp.prototype, 'exec');
  checker.prepare(script, false);
  mock.restore();
  const readLength = mock.calls.reduce((sum, { result }) => sum + (result?.[0].length ?? 0), 0);
  assert.ok(readLength < 100, `${readLength}`);
});
