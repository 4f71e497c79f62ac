import assert from 'node:assert/strict';
import { once } from 'node:events';
import { request } from 'node:http';
import { describe, test } from 'node:test';
import { eq } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/libsql/http';
import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';
import { sql } from '../../src/index.ts';
import { Turns } from '../../src/remote/statement-limits.ts';
import { pause } from '../../src/system/pause.ts';
import type { TestOptions } from '../support/databases.ts';
import { codesOf, countTo, NEEDS_EXTENSION, pipeline, post, SLOW_ROWS, serveAlone, textsIn } from './support.ts';

const insert = (value: string): string => `INSERT INTO item (text) VALUES ('${value}')`;
const CLOSE = { type: 'close' };
const token = 'the-secret-token-of-the-nodes';

/** Returns options for a node, and a promise that resolves when its first remote statement is authorized. */
function observeArrival(): { readonly isWaiting: Promise<void>; readonly options: TestOptions } {
  const { promise, resolve } = Promise.withResolvers<void>();
  const authorize = (): boolean => {
    resolve();
    return true;
  };
  return { isWaiting: promise, options: { authToken: token, authorize } };
}

describe('@libsql/client', () => {
  test('binds and reads every type, and reports changes and errors', async (t) => {
    const { client, url } = await serveAlone(t);
    const args = [null, 'ä\u{1f600}', 1.5, new Uint8Array([0, 255]).buffer, new ArrayBuffer(0), 7n];
    const { rows } = await client.execute('SELECT ?, ?, ?, ?, ?, ?, -9e999', args);
    assert.deepEqual(Array.from(rows[0] ?? []), [...args.slice(0, -1), 7, Number.NEGATIVE_INFINITY]);
    const largest = { type: 'integer', value: '9223372036854775807' };
    const reply = await pipeline(url, [{ type: 'execute', stmt: { sql: 'SELECT $1', args: [largest] } }]);
    assert.deepEqual(reply.results?.[0]?.response?.result?.rows, [[largest]]);
    const added = await client.execute('INSERT INTO item VALUES (:id, @text) RETURNING text', { id: 5, '@text': 'a' });
    assert.deepEqual([added.rowsAffected, added.lastInsertRowid, added.columnTypes], [1, 5n, ['TEXT']]);
    assert.equal((await client.execute("UPDATE item SET text = 'b' WHERE id = 6")).rowsAffected, 0);
    await assert.rejects(client.execute('INSERT INTO item (id) VALUES (5)'), { code: 'SQLITE_CONSTRAINT' });
    await assert.rejects(client.execute('SELECT ?, ?', [1]), { code: 'ARGS_INVALID' });
    await assert.rejects(client.execute('SELECT ?', [1, 2]), { code: 'ARGS_INVALID' });
    await assert.rejects(client.execute('SELECT :a', { a: 1, b: 2 }), { code: 'ARGS_INVALID' });
    await assert.rejects(client.execute('SELECT 1; DELETE FROM item'), { code: 'SQL_REJECTED' });
  });

  test('runs batches, scripts and transactions atomically', async (t) => {
    const { client, database } = await serveAlone(t);
    await assert.rejects(client.batch([insert('lost'), 'SELECT missing']), { code: 'SQLITE_ERROR' });
    await assert.rejects(client.executeMultiple(`BEGIN; ${insert('lost')}; SELECT missing; COMMIT`));
    await assert.rejects(client.batch([insert('lost')], 'read'), { code: 'SQLITE_READONLY' });
    await client.batch([insert('a'), insert('b')], 'write');
    const [reader, writer] = [await client.transaction('read'), await client.transaction('write')];
    await reader.execute('SELECT 1');
    await writer.executeMultiple(`${insert('c')}; SAVEPOINT s; ${insert('lost')}; ROLLBACK TO s`);
    assert.deepEqual(await textsIn(database), ['a', 'b']);
    await writer.commit();
    assert.equal((await reader.execute('SELECT * FROM item')).rows.length, 2);
    assert.deepEqual(await textsIn(database), ['a', 'b', 'c']);
  });

  test('serves Drizzle', async (t) => {
    const { client } = await serveAlone(t);
    const item = sqliteTable('item', { id: integer().primaryKey(), text: text() });
    const orm = drizzle({ client });
    await orm.transaction(async (transaction) => {
      await transaction.insert(item).values([{ text: 'a' }, { text: 'b' }]);
      await transaction.transaction((nested) => nested.delete(item).where(eq(item.text, 'a')));
    });
    assert.deepEqual(await orm.select().from(item), [{ id: 2, text: 'b' }]);
  });

  test('rebuilds a table without cascading, and shows no internal table, as drizzle-kit needs', async (t) => {
    const { client } = await serveAlone(t);
    await client.executeMultiple(`${insert('a')}; CREATE TABLE child (item REFERENCES item ON DELETE CASCADE);
      INSERT INTO child VALUES (1)`);
    await assert.rejects(client.execute('begin'), /no effect/);
    await assert.rejects(client.batch(['PRAGMA foreign_keys = OFF', 'DROP TABLE item']), /before BEGIN/);
    const rebuild = ['CREATE TABLE new (id INTEGER PRIMARY KEY)', 'INSERT INTO new SELECT id FROM item'];
    await client.migrate(['PRAGMA foreign_keys=OFF', ...rebuild, 'DROP TABLE item', 'ALTER TABLE new RENAME TO item']);
    assert.equal((await client.execute('SELECT * FROM child')).rows.length, 1);
    const { rows } = await client.execute(
      "SELECT m.name, p.name FROM sqlite_master AS m JOIN pragma_table_info(m.name) AS p WHERE m.type = 'table' ORDER BY 1",
    );
    assert.deepEqual(
      rows.map((row) => Array.from(row).join('.')),
      ['child.item', 'item.id'],
    );
  });
});

describe('SQL means what it means in SQLite', () => {
  test('parameters are bound without a change of the text', async (t) => {
    const { client } = await serveAlone(t);
    const named = await client.execute('SELECT 2 * :a, 2 * @a UNION SELECT 9, 9 ORDER BY 2 * :a', { ':a': 1, '@a': 2 });
    assert.deepEqual(named.toJSON().rows, [
      [2, 4],
      [9, 9],
    ]);
    assert.deepEqual(named.columns, ['2 * :a', '2 * @a']);
    const mixed = await client.execute('SELECT ?, :a, ?4, ?, ?2, $b(c), ?1', [1, 2, 3, 4, 5, 6]);
    assert.deepEqual(mixed.toJSON().rows, [[1, 2, 4, 5, 2, 6, 1]]);
    assert.deepEqual((await client.execute('SELECT ?3', { 3: 'a' })).toJSON().rows, [['a']]);
  });

  test('a plain BEGIN blocks no writer until it writes, and cannot write once what it read is outdated', async (t) => {
    const { url, database } = await serveAlone(t);
    const READ = 'SELECT count(*) FROM item';
    const [unused, outdated] = [await pipeline(url, ['BEGIN']), await pipeline(url, ['BEGIN', READ])];
    assert.deepEqual(codesOf(await pipeline(url, ['BEGIN', READ, insert('a'), 'COMMIT'])), ['OK', 'OK', 'OK', 'OK']);
    const refused = await pipeline(url, [READ, insert('lost'), 'COMMIT'], outdated);
    assert.deepEqual(refused.results?.[0]?.response?.result?.rows, [[{ type: 'integer', value: '0' }]]);
    assert.deepEqual(codesOf(refused), ['OK', 'SQLITE_BUSY', 'OK']);
    await pipeline(url, [READ, insert('b'), 'COMMIT'], unused);
    assert.deepEqual(await textsIn(database), ['a', 'b']);
  });

  test('a transaction that inherits the write lease sees that the previous one has changed what it read', async (t) => {
    const { database } = await serveAlone(t);
    const first = await database.begin();
    const reader = await database.begin({ readOnly: true });
    const next = database.begin();
    first.run(sql`INSERT INTO item (text) VALUES ('a')`);
    await first.commit();
    assert.notEqual((await next).dataVersion, reader.dataVersion);
  });

  test('a setting can be read, and incremental_vacuum frees every page', async (t) => {
    const { client } = await serveAlone(t);
    assert.deepEqual((await client.execute('PRAGMA read_uncommitted')).toJSON().rows, [[0]]);
    await client.executeMultiple('CREATE TABLE a AS SELECT zeroblob(50000); DROP TABLE a; PRAGMA incremental_vacuum');
    assert.deepEqual((await client.execute('PRAGMA freelist_count')).toJSON().rows, [[0]]);
  });

  test('a stream keeps its own last row ID and number of changes', async (t) => {
    const { url, database } = await serveAlone(t);
    const first = await pipeline(url, ['INSERT INTO item (id) VALUES (40), (41)']);
    await database.run(sql`INSERT INTO item VALUES (7, 'other')`);
    const copy = "UPDATE item SET text = last_insert_rowid() || ' ' || changes() WHERE id = 40";
    const { results } = await pipeline(url, [copy, 'SELECT last_insert_rowid()'], first);
    assert.deepEqual(results?.[1]?.response?.result?.rows, [[{ type: 'integer', value: '41' }]]);
    assert.deepEqual(await textsIn(database), ['other', '41 2', null]);
    assert.deepEqual(codesOf(await pipeline(url, [copy])), ['SQL_REJECTED']);
  });

  test('foreign keys can be deferred until a COMMIT, whose failure is followed by a ROLLBACK', async (t) => {
    const { url } = await serveAlone(t);
    const [defer, orphan] = ['PRAGMA defer_foreign_keys = ON', 'INSERT INTO child VALUES (1)'];
    await pipeline(url, ['CREATE TABLE child (item REFERENCES item)']);
    const failed = await pipeline(url, ['BEGIN', defer, orphan, 'COMMIT', 'ROLLBACK', 'ROLLBACK']);
    assert.deepEqual(codesOf(failed), ['OK', 'OK', 'OK', 'SQLITE_CONSTRAINT', 'OK', 'SQLITE_ERROR']);
    const next = await pipeline(url, ['BEGIN', orphan, defer, orphan, insert('a'), 'COMMIT']);
    assert.deepEqual(codesOf(next), ['OK', 'SQLITE_CONSTRAINT', 'OK', 'OK', 'OK', 'OK']);
  });
});

describe('the protocol', () => {
  test('runs a cursor with conditions and stored SQL, and describes statements', async (t) => {
    const { url } = await serveAlone(t);
    const first = await pipeline(url, [
      { type: 'store_sql', sql_id: 1, sql: 'VALUES (NULL)' },
      { type: 'store_sql', sql_id: 1, sql: 'SELECT 2' },
      { type: 'describe', sql: 'DELETE FROM item WHERE id IN (?, :a) RETURNING text' },
    ]);
    assert.deepEqual(codesOf(first), ['OK', 'PROTOCOL', 'OK']);
    const [params, cols] = [[{ name: null }, { name: ':a' }], [{ name: 'text', decltype: 'TEXT' }]];
    assert.deepEqual(first.results?.[2]?.response?.result, { params, cols, is_explain: false, is_readonly: false });
    const steps = [
      { stmt: { sql: 'SELECT missing' } },
      { stmt: { sql_id: 1 }, condition: { type: 'or', conds: [{ type: 'ok', step: 0 }] } },
      {
        stmt: { sql_id: 1 },
        condition: { type: 'and', conds: [{ type: 'error', step: 0 }, { type: 'is_autocommit' }] },
      },
    ];
    const body = JSON.stringify({ baton: first.baton, batch: { steps } });
    const lines = (await (await fetch(`${url}/v3/cursor`, { method: 'POST', body })).text()).trimEnd().split('\n');
    const [head, ...entries] = lines.map((line) => JSON.parse(line));
    assert.deepEqual(entries, [
      { type: 'step_error', step: 0, error: { message: 'no such column: missing', code: 'SQLITE_ERROR' } },
      { type: 'step_begin', step: 2, cols: [{ name: 'column1', decltype: null }] },
      { type: 'row', row: [{ type: 'null' }] },
      { type: 'step_end', affected_row_count: 0, last_insert_rowid: null },
    ]);
    const requests = [{ type: 'close_sql', sql_id: 1 }, { type: 'sequence', sql_id: 1 }, CLOSE, 'SELECT 1'];
    const last = await pipeline(url, requests, head);
    assert.deepEqual([last.baton, ...codesOf(last)], [null, 'OK', 'PROTOCOL', 'OK', 'STREAM_EXPIRED']);
  });

  test('runs nothing of a malformed or oversized request, and keeps its stream', async (t) => {
    const { url, database } = await serveAlone(t, { maxRequestBytes: 1000 });
    const { baton } = await pipeline(url, []);
    const withValue = (value: object) => ({ type: 'execute', stmt: { sql: 'SELECT ?', args: [value] } });
    const malformed: readonly (readonly [object, string])[] = [
      [{ type: 'other' }, 'type'],
      [{ type: 'execute', stmt: {} }, 'stmt'],
      [withValue({ type: 'integer', value: '9223372036854775808' }), 'stmt.args[0].value'],
      [withValue({ type: 'blob', base64: '*' }), 'stmt.args[0].base64'],
      [withValue({ type: 'blob', base64: 'AAAAA' }), 'stmt.args[0].base64'],
      [{ type: 'batch', batch: { steps: [{ condition: { type: 'ok', step: 0 } }] } }, 'batch.steps[0].condition.step'],
    ];
    for (const [invalid, path] of malformed) {
      const { status, code, message } = await pipeline(url, [insert('lost'), invalid], { baton });
      assert.deepEqual([status, code, message?.split(' ')[2]], [400, 'PROTOCOL', `body.requests[1].${path}`]);
    }
    for (const body of ['{', 'null', new Uint8Array([0xff])]) {
      assert.equal((await post(`${url}/v2/pipeline`, body)).code, 'PROTOCOL');
    }
    const oversized = await pipeline(url, [insert('x'.repeat(300_000))], { baton });
    assert.deepEqual([oversized.status, oversized.code], [413, 'PAYLOAD_TOO_LARGE']);
    assert.equal((await post(`${url}/v3-protobuf/pipeline`, '')).status, 404);
    assert.equal(Object(oversized).error, oversized.message);
    assert.deepEqual(codesOf(await pipeline(url, [insert('a')], { baton })), ['OK']);
    assert.deepEqual(await textsIn(database), ['a']);
  });

  test('accepts a baton once, and bounds the number of streams', async (t) => {
    const { url, database } = await serveAlone(t, { maxStreams: 2 });
    const idle = await pipeline(url, []);
    const first = await pipeline(url, ['BEGIN']);
    const second = await pipeline(url, [insert('a')], first);
    assert.deepEqual(codesOf(await pipeline(url, [insert('a')], first)), ['TRANSACTION_ABORTED']);
    assert.deepEqual(codesOf(await pipeline(url, ['BEGIN TRANSACTION READONLY'])), ['OK']);
    const { status, code } = await pipeline(url, [], idle);
    assert.deepEqual([status, code], [503, 'BUSY']);
    await pipeline(url, ['COMMIT'], second);
    assert.deepEqual(await textsIn(database), ['a']);
  });

  test('never commits the rest of a transaction that was rolled back', async (t) => {
    const { url, database } = await serveAlone(t);
    const conflict = 'INSERT OR ROLLBACK INTO item (id) VALUES (1)';
    const aborted = await pipeline(url, [
      'BEGIN',
      insert('lost'),
      conflict,
      insert('lost'),
      { type: 'get_autocommit' },
    ]);
    assert.deepEqual(codesOf(aborted), ['OK', 'OK', 'SQLITE_CONSTRAINT', 'TRANSACTION_ABORTED', 'OK']);
    assert.equal(aborted.results?.[4]?.response?.is_autocommit, true);
    await database.run(sql`INSERT INTO item (text) VALUES ('a')`);
    assert.deepEqual(codesOf(await pipeline(url, ['COMMIT', insert('b')], aborted)), ['TRANSACTION_ABORTED', 'OK']);
    assert.deepEqual(await textsIn(database), ['a', 'b']);
  });

  test('never commits the statements after an unsupported way to open a transaction', async (t) => {
    const { url, database } = await serveAlone(t);
    for (const opening of ['BEGIN CONCURRENT', 'BEGIN TRANSACTION named', 'SAVEPOINT first']) {
      const reply = await pipeline(url, [opening, insert('lost'), 'ROLLBACK']);
      assert.deepEqual(await textsIn(database), [], opening);
      assert.deepEqual(codesOf(reply), ['SQL_REJECTED', 'TRANSACTION_ABORTED', 'TRANSACTION_ABORTED']);
    }
    const nested = ['BEGIN', 'SAVEPOINT first', insert('lost'), 'ROLLBACK TO first', insert('a'), 'COMMIT'];
    await pipeline(url, nested);
    assert.deepEqual(await textsIn(database), ['a']);
  });

  test('stops listening when the database is closed, and tells a waiting writer', async (t) => {
    const { isWaiting, options } = observeArrival();
    const { url, database } = await serveAlone(t, {}, options);
    await database.begin({ limitMs: 600_000 });
    const waiting = pipeline(url, [insert('lost')], { token });
    await isWaiting;
    await database.close();
    assert.deepEqual(codesOf(await waiting), ['STOPPED']);
    await assert.rejects(pipeline(url, []), TypeError);
  });
});

describe('limits', () => {
  test('a transaction whose client has vanished ends at the idle limit', async (t) => {
    const { url, database } = await serveAlone(t, { idleLimitMs: 20 });
    const { baton } = await pipeline(url, ['BEGIN IMMEDIATE', insert('lost')]);
    await database.run(sql`INSERT INTO item (text) VALUES ('a')`);
    const reply = await pipeline(url, ['COMMIT'], { baton });
    assert.deepEqual([codesOf(reply), await textsIn(database)], [['TRANSACTION_ABORTED'], ['a']]);
    assert.match(reply.results?.[0]?.error?.message ?? '', /idleLimitMs/);
  });

  test('a client that disconnects while it waits for BEGIN does not keep the write lease', async (t) => {
    const { isWaiting, options } = observeArrival();
    const { url, database } = await serveAlone(t, {}, options);
    const blocker = await database.begin({ limitMs: 600_000 });
    const sent = request(`${url}/v2/pipeline`, { method: 'POST', headers: { authorization: `Bearer ${token}` } });
    sent.end(JSON.stringify({ requests: [{ type: 'execute', stmt: { sql: 'BEGIN IMMEDIATE' } }] }));
    await isWaiting;
    // The server closes its side in response, which shows that it has noticed.
    sent.socket?.end();
    await once(sent, 'error');
    blocker.rollBack();
    await database.run(sql`INSERT INTO item (text) VALUES ('a')`);
    assert.deepEqual(await textsIn(database), ['a']);
  });

  test('a transaction ends at its time limit', async (t) => {
    const { url, database } = await serveAlone(t, { transactionLimitMs: 20 });
    const begun = await pipeline(url, ['BEGIN IMMEDIATE']);
    await database.run(sql`INSERT INTO item (text) VALUES ('a')`);
    const reply = await pipeline(url, [insert('lost'), 'ROLLBACK'], begun);
    assert.deepEqual([codesOf(reply), await textsIn(database)], [['TRANSACTION_ABORTED', 'OK'], ['a']]);
    assert.match(reply.results?.[0]?.error?.message ?? '', /transactionLimitMs/);
  });

  test('a running statement is stopped, once, without harm to the writes in its batch', NEEDS_EXTENSION, async (t) => {
    const { isWaiting, options } = observeArrival();
    let startCount = 0;
    const limits = { statementLimitMs: 20 };
    const { url, database } = await serveAlone(t, limits, { ...options, functions: { start: () => ++startCount } });
    const slowWrite = `INSERT INTO item (text) SELECT start() UNION ALL SELECT * FROM (${countTo(SLOW_ROWS)})`;
    const blocker = await database.begin({ limitMs: 600_000 });
    const before = database.run(sql`INSERT INTO item (text) VALUES ('a')`);
    const stopped = pipeline(url, [slowWrite], { token });
    await isWaiting;
    const behind = database.run(sql`INSERT INTO item (text) VALUES ('b')`);
    blocker.rollBack();
    await Promise.all([before, behind]);
    assert.deepEqual(codesOf(await stopped), ['STATEMENT_TIMEOUT']);
    assert.ok(startCount <= 1);
    const reply = await pipeline(url, [countTo(SLOW_ROWS), 'BEGIN', slowWrite, insert('lost'), 'ROLLBACK'], { token });
    assert.deepEqual(codesOf(reply), ['STATEMENT_TIMEOUT', 'OK', 'STATEMENT_TIMEOUT', 'TRANSACTION_ABORTED', 'OK']);
    // The application's own statements have no limit, although the last one has expired.
    const long = database.prepare(countTo(1000)).pluck();
    assert.deepEqual([await database.read(() => long.get()), await textsIn(database)], [1000, ['a', 'b']]);
  });

  test('statements that have used up a turn of the event loop wait for the next', async () => {
    const turns = new Turns();
    const events: string[] = [];
    const slow = (): string[] => {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 30);
      events.push('statement');
      return events;
    };
    const application = pause(0).then(() => events.push('application'));
    await Promise.all([turns.run(slow), turns.run(slow), application]);
    assert.deepEqual(events, ['statement', 'application', 'statement']);
  });

  test('a result that is too large fails its statement, and a write with it', NEEDS_EXTENSION, async (t) => {
    const { url, client, database } = await serveAlone(t, { maxResponseBytes: 10_000 });
    await assert.rejects(client.execute(countTo(10_000).replace('count(*)', 'i')), { code: 'RESPONSE_TOO_LARGE' });
    await assert.rejects(client.execute('SELECT length(randomblob(20000))'), { code: 'SQLITE_TOOBIG' });
    const write = "INSERT INTO item (text) VALUES ('a'), ('b') RETURNING zeroblob(6000)";
    const reply = await pipeline(url, [write, 'BEGIN', write, 'COMMIT']);
    assert.deepEqual(codesOf(reply), ['RESPONSE_TOO_LARGE', 'OK', 'RESPONSE_TOO_LARGE', 'TRANSACTION_ABORTED']);
    assert.deepEqual(await textsIn(database), []);
    assert.equal(await database.read(() => database.prepare('SELECT length(randomblob(20000))').pluck().get()), 20_000);
  });

  test('escapes, declared types and error messages count towards the size of a response', async (t) => {
    const { url, client } = await serveAlone(t, { maxResponseBytes: 10_000 });
    await client.execute(`CREATE TABLE wide (value ${'t'.repeat(6000)})`);
    const selects = ['SELECT value, value FROM wide', "SELECT printf('%.2000c', char(1))"];
    assert.deepEqual(codesOf(await pipeline(url, selects)), ['RESPONSE_TOO_LARGE', 'RESPONSE_TOO_LARGE']);
    const { results = [] } = await pipeline(url, new Array(100).fill(`SELECT ${'c'.repeat(400)}`));
    assert.ok(results.every(({ error }) => error?.code === 'SQLITE_ERROR'));
    assert.ok(results.map(({ error }) => error?.message).join('').length < 20_000);
  });

  test('without the extension, a node starts only if the statement limit is off', async (t) => {
    const { mock } = t.mock.method(process.getBuiltinModule('node:module'), 'createRequire', () => ({
      resolve: () => '/absent/package.json',
    }));
    await assert.rejects(
      serveAlone(t, { statementLimitMs: 1000 }),
      /\/absent\/native\/limits-.* does not exist.*Infinity/,
    );
    const { client } = await serveAlone(t, { statementLimitMs: Number.POSITIVE_INFINITY });
    mock.restore();
    assert.equal((await client.execute('SELECT 1')).rows.length, 1);
  });

  test('rejects a statement limit that could cause an election, and other invalid options', async (t) => {
    await assert.rejects(
      serveAlone(t, { statementLimitMs: 60_001, idleLimitMs: 1e9 }),
      /statementLimitMs.*idleLimitMs/s,
    );
    await assert.rejects(serveAlone(t, { idleLimitMs: 0 }), TypeError);
    const { url } = await serveAlone(t);
    await assert.rejects(serveAlone(t, { address: new URL(url).host }), { code: 'CONFIG' });
  });
});
