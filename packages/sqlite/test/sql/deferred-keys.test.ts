/** The check relies on details of how SQLite applies an empty changeset. These tests fail if one of them changes. */
import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { CALLERS_TRANSACTION, Connection } from '../../src/sql/connection.ts';

const VIOLATION = { code: 'SQLITE_CONSTRAINT_FOREIGNKEY', errcode: 787, message: 'FOREIGN KEY constraint failed' };

/** Begins a transaction. `child` has the orphan 9, and the trigger of `note` adds a child. */
function begin(t: TestContext): { readonly database: DatabaseSync; readonly check: () => void } {
  const database = new DatabaseSync(':memory:');
  database.exec(`PRAGMA foreign_keys = off;
    CREATE TABLE root (id INTEGER PRIMARY KEY);
    CREATE TABLE parent (id INTEGER PRIMARY KEY, root REFERENCES root ON DELETE CASCADE);
    CREATE TABLE child (parent REFERENCES parent DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE note (parent);
    CREATE TRIGGER adds_child AFTER INSERT ON note BEGIN INSERT INTO child VALUES (new.parent); END;
    INSERT INTO root VALUES (1); INSERT INTO parent VALUES (1, 1); INSERT INTO child VALUES (1), (9);
    PRAGMA foreign_keys = on`);
  const connection = Connection.of(database);
  t.after(() => connection.close());
  connection.counters.enableReset();
  database.exec('BEGIN');
  connection.acquire(CALLERS_TRANSACTION);
  return { database, check: () => connection.checkDeferredKeys() };
}

for (const [cause, text] of Object.entries({
  child: 'INSERT INTO child VALUES (2)',
  parent: 'DELETE FROM parent',
  trigger: 'INSERT INTO note VALUES (2)',
  cascade: 'DELETE FROM root',
})) {
  test(`finds a violation by a ${cause}, until its savepoint is rolled back`, (t) => {
    const { database, check } = begin(t);
    database.exec(`SAVEPOINT own; ${text}`);
    assert.throws(check, VIOLATION);
    database.exec('ROLLBACK TO own');
    check();
    database.exec('COMMIT');
  });
}

test('accepts a violation that was repaired, and changes no counter', (t) => {
  const { database, check } = begin(t);
  database.exec('INSERT INTO child VALUES (5); INSERT INTO parent VALUES (4, 1), (5, 1)');
  check();
  const counters = database.prepare('SELECT changes(), last_insert_rowid()').get();
  assert.deepEqual(Object.values(counters ?? {}), [2, 5]);
  assert.ok(database.isTransaction);
});

test('finds a violation after an earlier transaction has repaired an orphan', (t) => {
  const { database, check } = begin(t);
  database.exec('INSERT INTO child VALUES (9); INSERT INTO parent VALUES (9, 1)');
  check();
  database.exec('INSERT INTO child VALUES (2)');
  assert.throws(check, VIOLATION);
});

test('leaves other keys immediate', (t) => {
  const { database, check } = begin(t);
  check();
  assert.throws(() => database.exec('INSERT INTO parent VALUES (2, 2)'), { errcode: VIOLATION.errcode });
});

test('does not make SQLite compile prepared statements again', (t) => {
  const { database, check } = begin(t);
  database.exec('CREATE TABLE positive (value CHECK (value > 0))');
  const statement = database.prepare('INSERT INTO positive VALUES (0)');
  // A pragma that is only prepared affects the statements that are compiled after it.
  database.prepare('PRAGMA ignore_check_constraints = on');
  check();
  assert.throws(() => statement.run(), /CHECK constraint failed/);
});
