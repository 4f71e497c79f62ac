import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseStatement, ScriptSplitter, splitScript, withTable } from '../../src/sql/sql-text.ts';

test('splits at semicolons, except in strings, names, comments and triggers', () => {
  const trigger = 'CREATE TEMP TRIGGER t AFTER INSERT ON a BEGIN SELECT CASE 1 WHEN 1 THEN 2 END; DELETE FROM b; END;';
  const statements = [`SELECT ';''', ";", [;], \`;\` /* ; */ -- ;\n;`, trigger, 'END;'];
  assert.deepEqual(splitScript(`;; -- first\n${statements.join(' ')} /* c */ SELECT 'open;`).statements, statements);
  assert.deepEqual(splitScript("SELECT 1; /* c */ SELECT 'a;"), {
    statements: ['SELECT 1;'],
    rest: "SELECT 'a;",
  });
  assert.deepEqual(splitScript('SELECT 1; /* a; '), { statements: ['SELECT 1;'], rest: '' });
});

test('tells reads from writes, and treats what it does not know as a write', () => {
  const expected = {
    read: ['/* insert */ SELECT 1', "WITH a AS (SELECT 1) SELECT replace('a', 'b', 'c')", 'EXPLAIN DELETE FROM a'],
    change: ['\ufeffinsert INTO a VALUES (1)', 'WITH a (b) AS (SELECT (1)) DELETE FROM c', 'REPLACE INTO a VALUES (1)'],
    write: ['CREATE TABLE a (b)', 'PRAGMA main."user_version" = 3', 'PRAGMA incremental_vacuum', 'VACUUM', 'unknown'],
    begin: ['BEGIN', 'begin /* c */ immediate transaction;', 'BEGIN TRANSACTION READONLY'],
    commit: ['COMMIT;', 'END TRANSACTION'],
    rollback: ['ROLLBACK'],
    'foreign-keys': ['PRAGMA foreign_keys=OFF;', "pragma foreign_keys('on')", 'PRAGMA foreign_keys'],
  };
  for (const [type, texts] of Object.entries(expected)) {
    for (const text of texts) {
      assert.equal(parseStatement(text).command.type, type, text);
    }
  }
  assert.equal(parseStatement('ROLLBACK TO a').command.type, 'read');
  assert.equal(parseStatement('COMMIT; DELETE FROM a').command.type, 'write');
});

test('numbers parameters as SQLite does', () => {
  const { parameters } = parseStatement("SELECT ?, :a, ?4, $b, :a, '?', a$c, ?1, @d::e(f)");
  assert.deepEqual(parameters, ['?1', ':a', null, '?4', '$b', '@d::e(f)']);
  assert.throws(() => parseStatement('SELECT ?99999'), RangeError);
});

test('adds a common table expression to a query', () => {
  assert.equal(withTable('-- c\nSELECT 1', 'x AS (y)'), 'WITH x AS (y) SELECT 1');
  assert.equal(withTable('WITH RECURSIVE a AS (b) SELECT 1', 'x AS (y)'), 'WITH RECURSIVE x AS (y), a AS (b) SELECT 1');
  assert.equal(withTable('PRAGMA table_info(a)', 'x AS (y)'), 'PRAGMA table_info(a)');
});

test('a script is split in the same way wherever its chunks end', () => {
  const statements = [
    `SELECT 'a;'';', ";", \`;\`, [;], $a(;;), $b::c(;) /* ;*;/ */, 1 -- ;;\n - 1;`,
    'CREATE TEMP TRIGGER "t;" AFTER INSERT ON a BEGIN SELECT 1; SELECT \'; END;\'; /*;*/ END /*;*/;',
    "';';",
    "SELECT a\n.b, '\n.quit\n' /*\n.quit\n*/;",
  ];
  const script = `/*;*/;${statements.join(' --;\n')} ; SELECT ';`;
  for (let size = 1; size <= script.length; size += 1) {
    const splitter = new ScriptSplitter();
    const chunks = script.match(new RegExp(`[^]{1,${size}}`, 'g')) ?? [];
    assert.deepEqual([chunks.flatMap((chunk) => splitter.push(chunk)), splitter.rest()], [statements, "SELECT ';"]);
  }
});

test('a command of the shell ends with its line, wherever the chunks end', () => {
  const trigger = 'CREATE TRIGGER t AFTER INSERT ON a BEGIN\nSELECT 1;\nEND;';
  const script = `\ufeff.schema it's\n${trigger} .tables;\n/*\n.quit\n*/ .help\r\nSELECT 1`;
  for (let size = 1; size <= script.length; size += 1) {
    const splitter = new ScriptSplitter();
    const items = (script.match(new RegExp(`[^]{1,${size}}`, 'g')) ?? []).flatMap((chunk) => splitter.push(chunk));
    assert.deepEqual([...items, splitter.rest()], [".schema it's", trigger, '.tables', '.help\r', 'SELECT 1']);
  }
});

test('a long statement is scanned once, however many chunks it has', (t) => {
  const { mock } = t.mock.method(String.prototype, 'matchAll');
  for (const [start, chunk, end] of [
    ['INSERT INTO a VALUES ', "('a;b'), ", '(1);'],
    ['SELECT 1', '\n+\n.5', ';'],
    ["SELECT '", 'a string; ', "';"],
    ['SELECT /*', 'a comment; ', '*/ 1;'],
    ['CREATE TRIGGER t AFTER INSERT ON a BEGIN ', 'SELECT 1; ', 'END;'],
  ] as const) {
    mock.resetCalls();
    const chunks = [start, ...new Array<string>(200).fill(chunk), end];
    const splitter = new ScriptSplitter();
    const statements = chunks.flatMap((each) => splitter.push(each));
    const scannedLength = mock.calls.reduce((sum, call) => sum + String(call.this).length, 0);
    assert.deepEqual(statements, [chunks.join('')]);
    assert.ok(scannedLength > 0 && scannedLength < 2 * chunks.join('').length, `${scannedLength} characters`);
  }
});
