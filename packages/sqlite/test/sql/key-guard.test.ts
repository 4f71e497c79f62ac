/** A migration cannot reuse a key that DELETE or UPDATE has removed while rows of another table reference it. */
import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { Connection } from '../../src/sql/connection.ts';
import { runScript } from '../../src/sql/script.ts';

const ANOTHER_PARENT = /rows of api_key that have lost their row of account could get another one/;
const MISSED_CASCADE = /a change of account would not cascade to api_key/;

const accounts = (action: string): string => `
  CREATE TABLE account (id INTEGER PRIMARY KEY, name TEXT UNIQUE, status);
  CREATE INDEX by_status ON account (status);
  CREATE TABLE api_key (account REFERENCES Account ${action});
  CREATE TABLE log (value);
  INSERT INTO account (name) VALUES ('alice'), ('bob'), ('demo');
  INSERT INTO api_key VALUES (2), (3);`;
const CASCADING = accounts('ON DELETE CASCADE ON UPDATE CASCADE');
const DELETE = "DELETE FROM account WHERE name = 'demo';";
const INSERT = "INSERT INTO account (name) VALUES ('treasury');";
const CLEAN_UP = 'DELETE FROM api_key WHERE account NOT IN (SELECT id FROM account);';
const REBUILD = `CREATE TABLE new_account (id INTEGER PRIMARY KEY, name TEXT, status);
  INSERT INTO new_account SELECT * FROM account; DROP TABLE account; ALTER TABLE new_account RENAME TO account;`;

function contentsOf(database: DatabaseSync): unknown {
  const tables = database.prepare("SELECT name FROM sqlite_schema WHERE type = 'table' ORDER BY name").all();
  return tables.map(({ name }) => [name, database.prepare(`SELECT * FROM "${name}"`).all()]);
}

function migrate(schema: string, ...parts: string[]): unknown {
  const database = new DatabaseSync(':memory:', { enableForeignKeyConstraints: false });
  const connection = Connection.of(database);
  connection.counters.enableReset();
  database.exec(`${schema}; BEGIN`);
  try {
    connection.acquire({ allowsSavepoints: true });
    runScript(connection, parts, { foreignKeys: 'disabled', isStandalone: false });
    return contentsOf(database);
  } finally {
    assert.deepEqual(connection.temporaryObjects(), []);
    connection.close();
  }
}

function assertAsInSqlite(schema: string, script: string): void {
  using plain = new DatabaseSync(':memory:');
  plain.exec(schema);
  plain.exec(script);
  assert.deepEqual(migrate(schema, script), contentsOf(plain), script);
}

test('a key cannot come back while rows still reference it', () => {
  for (const script of [
    DELETE + INSERT,
    `DELETE FROM account; INSERT INTO account VALUES (2, 'eve', NULL)`,
    `${DELETE} UPDATE account SET rowid = 3 WHERE id = 1`,
    `UPDATE account SET id = -1 WHERE id = 3; ${INSERT}`,
    'UPDATE account SET id = id - 1',
    `${DELETE} REPLACE INTO account VALUES (3, 'treasury', NULL)`,
    `PRAGMA recursive_triggers = ON; DELETE FROM account WHERE id = 1; REPLACE INTO account (id) VALUES (2); ${DELETE} ${INSERT}`,
    `CREATE TRIGGER renew AFTER DELETE ON account BEGIN ${INSERT} END; ${DELETE}`,
    `CREATE TRIGGER purge AFTER INSERT ON log BEGIN ${DELETE} END; INSERT INTO log VALUES (1); ${INSERT}`,
    `WITH one AS (SELECT 1) ${DELETE} ALTER TABLE account ADD COLUMN note; ${INSERT}`,
    `${DELETE} ALTER TABLE api_key RENAME account TO owner; ${INSERT}`,
    `${DELETE} PRAGMA foreign_keys = OFF; ${INSERT}`,
    `PRAGMA foreign_keys = OFF; PRAGMA foreign_keys = ON; PRAGMA defer_foreign_keys = ON; ${DELETE} ${INSERT}`,
    `SAVEPOINT a; ${DELETE} ROLLBACK TO a; ${DELETE} ${INSERT}`,
    `${DELETE} ALTER TABLE account RENAME name TO title; ${INSERT.replace('name', 'title')}`,
    DELETE + REBUILD + INSERT,
  ]) {
    const refusal = script.includes('foreign_keys = ON') ? MISSED_CASCADE : ANOTHER_PARENT;
    assert.throws(() => migrate(CASCADING, script), refusal, script);
  }
});

test('the action of the foreign key decides as it does in SQLite', () => {
  for (const action of ['', 'ON DELETE RESTRICT', 'ON DELETE SET NULL', 'ON DELETE SET DEFAULT', 'ON UPDATE CASCADE']) {
    assert.throws(() => migrate(accounts(action), DELETE + INSERT), ANOTHER_PARENT, action);
  }
  assertAsInSqlite(accounts('DEFERRABLE INITIALLY DEFERRED'), `BEGIN; ${DELETE} ${INSERT} COMMIT`);
  assertAsInSqlite(accounts(''), `BEGIN; PRAGMA defer_foreign_keys = ON; ${DELETE} ${INSERT} COMMIT`);
});

test('keys of any form are guarded', () => {
  for (const [parent, child] of [
    ['(a, b, PRIMARY KEY (b, a)) WITHOUT ROWID', 'FOREIGN KEY (y, x) REFERENCES account'],
    ['(a TEXT COLLATE NOCASE UNIQUE, b)', 'FOREIGN KEY (x) REFERENCES account (A)'],
    ['(a, b, c AS (upper(a)) UNIQUE)', 'FOREIGN KEY (z) REFERENCES account (c)'],
    ['(a UNIQUE ON CONFLICT REPLACE, b)', 'FOREIGN KEY (x) REFERENCES account (a)'],
  ] as const) {
    const schema = `CREATE TABLE account ${parent}; CREATE TABLE api_key (x, y, z, ${child} ON DELETE CASCADE);
      INSERT INTO account VALUES ('k', 1), ('l', 1); INSERT INTO api_key VALUES ('k', 1, 'K')`;
    const reuse = `INSERT INTO account VALUES ('${parent.includes('NOCASE') ? 'K' : 'k'}', 1)`;
    assert.throws(() => migrate(schema, `DELETE FROM account WHERE a = 'k'; ${reuse}`), ANOTHER_PARENT, parent);
    assert.throws(
      () => migrate(schema, `PRAGMA foreign_keys = ON; ${reuse.replace('INSERT', 'REPLACE')}`),
      MISSED_CASCADE,
      parent,
    );
    assertAsInSqlite(schema, "DELETE FROM account WHERE a = 'l'; INSERT INTO account VALUES ('l', 1)");
  }
  const quoted = `CREATE TABLE [It's "É"] (id INTEGER PRIMARY KEY); CREATE TABLE "b'" (a REFERENCES [it's "É"]);
    INSERT INTO [It's "É"] VALUES (1); INSERT INTO "b'" VALUES (1)`;
  const back = `UPDATE [It's "É"] SET id = 2; UPDATE [It's "É"] SET id = 1`;
  assert.throws(() => migrate(quoted, back), /rows of b' that/);
});

test('a migration that gives no row another parent runs', () => {
  for (const script of [
    DELETE + CLEAN_UP + INSERT,
    `${DELETE} INSERT INTO account VALUES (7, 'new', NULL); ALTER TABLE account DROP COLUMN note; ${CLEAN_UP}`,
    `DELETE FROM api_key; DELETE FROM account; ${INSERT} INSERT INTO api_key VALUES (last_insert_rowid())`,
    `${DELETE} INSERT INTO log VALUES (changes()); ${CLEAN_UP} ${INSERT} INSERT INTO api_key VALUES (3); ${INSERT.replace('tr', '')}`,
    'UPDATE account SET id = id + 10; UPDATE api_key SET account = account + 10 WHERE account < 10',
    "INSERT INTO account (id, name) VALUES (3, 'upserted') ON CONFLICT (id) DO UPDATE SET name = excluded.name",
    `INSERT INTO log VALUES (5); REPLACE INTO account VALUES (1, last_insert_rowid(), changes(), 0); ALTER TABLE log RENAME TO account_log`,
    `SAVEPOINT a; ${DELETE} ROLLBACK TO a; RELEASE a; ${INSERT}`,
    `CREATE TRIGGER keyed AFTER INSERT ON account BEGIN INSERT INTO api_key VALUES (NEW.id); END; ${DELETE} ${CLEAN_UP} ${INSERT}`,
    `PRAGMA foreign_keys = OFF; ${DELETE} ${INSERT}`,
  ]) {
    const schema = `${CASCADING} ALTER TABLE account ADD COLUMN note`;
    assertAsInSqlite(schema, script.replace("'new', NULL", "'new', NULL, NULL"));
  }
});

test('REPLACE keeps the referencing rows, and the value of changes()', () => {
  const script = `UPDATE account SET status = 1; REPLACE INTO account VALUES (3, 'renamed', changes());
    CREATE TABLE counted AS SELECT changes() AS count`;
  assert.deepEqual(migrate(CASCADING, script), migrate(CASCADING, `PRAGMA foreign_keys = OFF; ${script}`));
  for (const pragma of ['', 'PRAGMA foreign_keys = ON;', 'PRAGMA recursive_triggers = ON;']) {
    assertAsInSqlite(accounts(''), pragma + script);
  }
});

test('one statement can refill or renumber a table that references itself, in any order', () => {
  const tree = (action: string): string => `
    CREATE TABLE account (id INTEGER PRIMARY KEY, parent REFERENCES account ${action});
    INSERT INTO account VALUES (1, 1), (2, 1), (3, 1)`;
  for (const action of ['', 'ON DELETE CASCADE']) {
    assertAsInSqlite(tree(action), 'DELETE FROM account; INSERT INTO account VALUES (1, 2), (2, NULL), (3, 3)');
    assertAsInSqlite(tree(action), 'UPDATE account SET id = id - 1, parent = parent - 1');
  }
});

test('a key that has returned through a rebuild no longer counts as removed', () => {
  const rebuild = REBUILD.replace('DROP', `${INSERT.replace('account', 'new_account')} DROP`);
  const script = `${DELETE} ${CLEAN_UP} ${rebuild} INSERT INTO api_key VALUES (3);`;
  for (const next of ['ALTER TABLE account RENAME name TO title', 'REPLACE INTO account (id) VALUES (3)']) {
    assert.deepEqual(
      migrate(CASCADING, script + next),
      migrate(CASCADING, `PRAGMA foreign_keys = OFF; ${script}${next}`),
    );
  }
  assert.throws(() => migrate(CASCADING, `${script} DELETE FROM account WHERE id = 3; ${INSERT}`), ANOTHER_PARENT);
});

test('a deferred key without an action may return through a rebuild', () => {
  const schema = accounts('DEFERRABLE INITIALLY DEFERRED');
  const script = DELETE + REBUILD.replace('DROP', `${INSERT.replace('account', 'new_account')} DROP`);
  assert.deepEqual(migrate(schema, script), migrate(schema, `PRAGMA foreign_keys = OFF; ${script}`));
});

test('a rebuild keeps its children, also after the table has been changed', () => {
  const harmless = "REPLACE INTO account VALUES (1, 'alice', 'open'); DELETE FROM account WHERE id = 1;";
  assert.deepEqual(migrate(CASCADING, harmless + REBUILD), migrate(CASCADING, harmless));
});

test('an orphan from before the migration, or a key that SQLite cannot check, refuses nothing', () => {
  const odd = `INSERT INTO api_key VALUES (9); CREATE TABLE odd (a REFERENCES account (absent), b REFERENCES log)`;
  const script = `DELETE FROM log; DELETE FROM account WHERE id = 1; INSERT INTO account (id) VALUES (1), (9)`;
  assert.deepEqual(migrate(CASCADING + odd, script), migrate(CASCADING + odd, `PRAGMA foreign_keys = OFF; ${script}`));
});

test('the parent can be renamed or rebuilt before the orphans are deleted', () => {
  const rebuild = `PRAGMA foreign_keys = OFF; ${REBUILD} PRAGMA foreign_keys = ON;`;
  for (const change of ['ALTER TABLE account RENAME name TO title;', rebuild]) {
    assertAsInSqlite(CASCADING, DELETE + change + CLEAN_UP);
  }
  assertAsInSqlite(
    CASCADING,
    `${DELETE} ALTER TABLE account RENAME TO owner; ${CLEAN_UP.replace('M account', 'M owner')}`,
  );
});

test('after PRAGMA foreign_keys = ON, a script may do itself what SQLite would have cascaded', () => {
  const on = 'PRAGMA foreign_keys = ON;';
  for (const script of [
    "UPDATE account SET status = 'open', name = upper(name), id = id",
    `DELETE FROM api_key WHERE account = 3; ${DELETE} ${INSERT}`,
    DELETE + CLEAN_UP,
    'UPDATE account SET id = 9 WHERE id = 3; UPDATE api_key SET account = 9 WHERE account = 3',
  ]) {
    assertAsInSqlite(CASCADING, on + script);
  }
});

test('in a script of several parts, OFF lasts until ON, and ON until the end of its part', () => {
  const [off, on] = ['PRAGMA foreign_keys = OFF', 'PRAGMA foreign_keys = ON'];
  assert.deepEqual(migrate(CASCADING, off, DELETE, INSERT), migrate(CASCADING, `${off}; ${DELETE} ${INSERT}`));
  assert.deepEqual(migrate(CASCADING, on, DELETE, CLEAN_UP), migrate(CASCADING, DELETE + CLEAN_UP));
  assert.throws(() => migrate(CASCADING, off, on, DELETE, INSERT), ANOTHER_PARENT);
});

test('a syntax error after a deletion is reported as it is', () => {
  assert.throws(() => migrate(CASCADING, `${DELETE} INSERT account`), {
    code: 'SQLITE_ERROR',
    message: /syntax error/,
  });
});

test('the referencing table is not read unless a removed key comes back', () => {
  const database = new DatabaseSync(':memory:', { enableForeignKeyConstraints: false });
  let readCount = 0;
  database.function('counted', { deterministic: true }, (value) => {
    readCount += 1;
    return value;
  });
  database.exec(`CREATE TABLE account (id INTEGER PRIMARY KEY, name UNIQUE);
    CREATE TABLE api_key (id, account AS (counted(id)) REFERENCES account ON DELETE CASCADE);
    INSERT INTO account VALUES (1, 'a'), (2, 'b'); INSERT INTO api_key VALUES (1); BEGIN`);
  const connection = Connection.of(database);
  connection.acquire({ allowsSavepoints: true });
  const countReads = (script: string): number => {
    readCount = 0;
    runScript(connection, [script], { foreignKeys: 'disabled', isStandalone: false });
    return readCount;
  };
  assert.equal(
    countReads(
      "UPDATE account SET name = name || '!'; DELETE FROM account WHERE id = 2; INSERT INTO account VALUES (3, 'c')",
    ),
    0,
  );
  assert.ok(countReads("DELETE FROM account WHERE id = 3; INSERT INTO account VALUES (3, 'c')") > 0);
  connection.close();
});

test('the foreign keys are read once for all statements between two changes of the schema', (t) => {
  const prepare = t.mock.method(DatabaseSync.prototype, 'prepare');
  const countReads = (script: string): number => {
    prepare.mock.resetCalls();
    migrate(CASCADING, script);
    return prepare.mock.calls.filter((call) => call.arguments[0].includes('foreign_key_list')).length;
  };
  assert.equal(countReads(DELETE.repeat(5)), 1);
  assert.equal(countReads(`${DELETE} CREATE TABLE other (a); ${DELETE}`), 2);
  assert.equal(countReads(`PRAGMA foreign_keys = OFF; ${DELETE} ${INSERT}`), 0);
});

test('a foreign key is guarded although a rollback makes the version of the schema repeat', () => {
  const schema = CASCADING.replace(/(CREATE TABLE|INSERT INTO) api_key .*/g, '');
  const undone = `SAVEPOINT a; CREATE TABLE other (a); ${DELETE} ROLLBACK TO a`;
  const create = 'CREATE TABLE api_key (account REFERENCES account); INSERT INTO api_key VALUES (3)';
  for (const parts of [[create], ['PRAGMA foreign_keys = OFF', create, 'PRAGMA foreign_keys = ON']]) {
    assert.throws(() => migrate(schema, undone, ...parts, DELETE + INSERT), ANOTHER_PARENT, parts.join());
  }
});

test('a rollback to a savepoint brings back the guard of a table that was dropped', () => {
  const script = `SAVEPOINT a; DROP TABLE api_key; ${DELETE} ROLLBACK TO a; ${DELETE} ${INSERT}`;
  assert.throws(() => migrate(CASCADING, script), ANOTHER_PARENT);
});

test('the end of a deferral ends its exception', () => {
  const script = `PRAGMA defer_foreign_keys = ON; PRAGMA defer_foreign_keys = OFF; ${DELETE} ${INSERT}`;
  assert.throws(() => migrate(accounts(''), script), ANOTHER_PARENT);
});

test('no pragma of a script hides the schema from the guard', () => {
  assert.throws(() => migrate(CASCADING, `PRAGMA full_column_names = ON; ${DELETE} ${INSERT}`), TypeError);
  assert.throws(() => migrate(CASCADING, `PRAGMA short_column_names = OFF; ${DELETE} ${INSERT}`), ANOTHER_PARENT);
});

test('a table whose name contains that of the parent can be renamed before the orphans are deleted', () => {
  assertAsInSqlite(CASCADING, `${DELETE} ALTER TABLE log RENAME TO account_log; ${CLEAN_UP}`);
});

test('after PRAGMA foreign_keys = ON, REPLACE is refused in a table whose deletions cascade', () => {
  const on = 'PRAGMA foreign_keys = ON;';
  const schema = `${CASCADING} CREATE TRIGGER renew AFTER INSERT ON log BEGIN REPLACE INTO account (id) VALUES (3); END`;
  for (const script of [
    'REPLACE INTO account (id) VALUES (3)',
    "INSERT OR REPLACE INTO account VALUES (9, 'new', NULL)",
    'UPDATE OR REPLACE account SET id = 3 WHERE id = 1',
    'INSERT INTO log VALUES (1)',
  ]) {
    assert.throws(() => migrate(schema, on + script), MISSED_CASCADE, script);
  }
  const declared = CASCADING.replace('UNIQUE', 'UNIQUE ON CONFLICT REPLACE');
  assert.throws(() => migrate(declared, `${on} INSERT INTO account (name) VALUES ('bob')`), MISSED_CASCADE);
  for (const script of [
    INSERT,
    "INSERT INTO account (id, name) VALUES (3, 'upserted') ON CONFLICT (id) DO UPDATE SET name = excluded.name",
    'UPDATE account SET id = 9 WHERE id = 1; DELETE FROM account WHERE id = 9',
    'REPLACE INTO api_key VALUES (1); EXPLAIN REPLACE INTO account (id) VALUES (3)',
  ]) {
    assertAsInSqlite(schema, on + script);
  }
  const quoted = "UPDATE account SET status = 1; INSERT INTO account (name, status) VALUES ('replace into', changes())";
  assertAsInSqlite(CASCADING, on + quoted);
});
