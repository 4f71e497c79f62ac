/** A stream behaves like a connection to a file. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sql } from '../../src/index.ts';
import { codesOf, pipeline, post, serveAlone, textsIn } from './support.ts';

const insert = (value: string): string => `INSERT INTO item (text) VALUES ('${value}')`;
const CLOSE = { type: 'close' };

test('describe does not start a deferred transaction, and sees the tables of one that has started', async (t) => {
  const { url, database } = await serveAlone(t);
  const begun = await pipeline(url, ['BEGIN', { type: 'describe', sql: insert('b') }]);
  await database.run(sql`INSERT INTO item (text) VALUES ('a')`);
  const rest = [insert('b'), 'CREATE TABLE new (id)', { type: 'describe', sql: 'SELECT * FROM new' }, 'COMMIT'];
  assert.deepEqual(codesOf(await pipeline(url, rest, begun)), ['OK', 'OK', 'OK', 'OK']);
  assert.deepEqual(await textsIn(database), ['a', 'b']);
});

test('a stream that the node does not have goes on, with its setting for foreign keys', async (t) => {
  const { url, database } = await serveAlone(t);
  const used = await pipeline(url, ['PRAGMA foreign_keys = off']);
  await pipeline(url, [CLOSE], used);
  const { results } = await pipeline(url, ['BEGIN', insert('a'), 'COMMIT', 'PRAGMA foreign_keys'], used);
  assert.deepEqual(results?.[3]?.response?.result?.rows, [[{ type: 'integer', value: '0' }]]);
  assert.deepEqual(await textsIn(database), ['a']);
});

test('a statement that depends on the state of a lost stream fails, and so does what may be its transaction', async (t) => {
  const { url, database } = await serveAlone(t);
  const used = await pipeline(url, [insert('a'), { type: 'store_sql', sql_id: 1, sql: 'BEGIN' }]);
  await pipeline(url, [CLOSE], used);
  const stored = { type: 'execute', stmt: { sql_id: 1 } };
  const reply = await pipeline(url, ['SELECT last_insert_rowid()', stored, insert('lost')], used);
  assert.deepEqual(codesOf(reply), ['SQL_REJECTED', 'STREAM_EXPIRED', 'TRANSACTION_ABORTED']);
  assert.deepEqual(codesOf(await pipeline(url, [insert('b')], reply)), ['OK']);
  assert.deepEqual(await textsIn(database), ['a', 'b']);
});

test('PRAGMA foreign_keys is described with the column that it returns, and describing it sets nothing', async (t) => {
  const { url } = await serveAlone(t);
  const described = ['PRAGMA foreign_keys', 'PRAGMA foreign_keys = off'].map((sql) => ({ type: 'describe', sql }));
  const { results = [] } = await pipeline(url, [...described, 'PRAGMA foreign_keys']);
  const [query, setting, executed] = results.map(({ response }) => response?.result);
  assert.deepEqual([query?.cols, setting?.cols], [[{ name: 'foreign_keys', decltype: null }], []]);
  assert.deepEqual([executed?.cols, executed?.rows], [query?.cols, [[{ type: 'integer', value: '1' }]]]);
});

test('a write fails if its request closes the stream without ending the transaction', async (t) => {
  const { url, database } = await serveAlone(t);
  const script = (text: string) => ({ type: 'sequence', sql: text });
  const lost = insert('lost');
  for (const [requests, expected] of [
    [[lost], 'SQL_REJECTED'],
    [[lost, `${lost} RETURNING id`, 'CREATE TABLE new (id)', 'SELECT 1'], 'SQL_REJECTED SQL_REJECTED SQL_REJECTED OK'],
    [[script(`${lost}; SELECT 1`)], 'SQL_REJECTED'],
    [[lost, script(`ROLLBACK; BEGIN; ${lost}`)], 'OK SQL_REJECTED'],
    [[insert('a'), 'COMMIT', insert('b'), 'BEGIN', lost], 'OK OK OK OK SQL_REJECTED'],
    [[lost, 'ROLLBACK'], 'OK OK'],
    [[script(`${insert('c')}; COMMIT`)], 'OK'],
  ] as const) {
    const reply = await pipeline(url, [...requests, CLOSE], await pipeline(url, ['BEGIN']));
    assert.equal(codesOf(reply).join(' '), `${expected} OK`);
  }
  assert.deepEqual(await textsIn(database), ['a', 'b', 'c']);
});

test('a step of a batch fails if the request discards it, with the error of a later step if there is one', async (t) => {
  const { url, database } = await serveAlone(t);
  const send = async (...texts: string[]): Promise<string> => {
    const steps = texts.map((text) => ({ stmt: { sql: text } }));
    const { results } = await pipeline(url, [{ type: 'batch', batch: { steps } }, CLOSE]);
    const batch = Object(results?.[0]?.response?.result);
    return texts.map((_, at) => (batch.step_results[at] === null ? batch.step_errors[at].code : 'OK')).join(' ');
  };
  assert.equal(await send(insert('a'), 'BEGIN', insert('lost'), 'SELECT 1'), 'OK OK SQL_REJECTED OK');
  assert.equal(await send('BEGIN', insert('lost'), 'SELECT missing'), 'OK SQLITE_ERROR SQLITE_ERROR');
  assert.deepEqual(await textsIn(database), ['a']);
});

test('a stream stores a limited number and length of statements, and closing one makes room', async (t) => {
  const { url } = await serveAlone(t);
  const store = (id: number, length = 0) => ({ type: 'store_sql', sql_id: id, sql: 'SELECT 1'.padEnd(length) });
  const closeFirst = { type: 'close_sql', sql_id: 0 };
  const expected = ['PAYLOAD_TOO_LARGE', 'OK', 'OK'];

  const long = await pipeline(url, [store(0, 600_000), store(1, 600_000), closeFirst, store(1, 600_000)]);
  assert.deepEqual(codesOf(long), ['OK', ...expected]);

  const first = await pipeline(
    url,
    Array.from({ length: 500 }, (_, id) => store(id)),
  );
  const full = await pipeline(
    url,
    Array.from({ length: 500 }, (_, id) => store(500 + id)),
    first,
  );
  assert.deepEqual(new Set(codesOf(full)), new Set(['OK']));
  assert.deepEqual(codesOf(await pipeline(url, [store(1000), closeFirst, store(1000)], full)), expected);
});

test('a response in a transaction lets the client keep its connection for a pause of 30 seconds', async (t) => {
  const { url } = await serveAlone(t);
  const body = JSON.stringify({ requests: [{ type: 'execute', stmt: { sql: 'BEGIN' } }] });
  const response = await fetch(`${url}/v3/pipeline`, { method: 'POST', body });
  await pipeline(url, [CLOSE], Object(await response.json()));
  // Without this header, `fetch` closes an idle connection after 4 seconds, which ends the transaction of a migration.
  const [, timeoutSeconds] = /timeout=(\d+)/.exec(response.headers.get('keep-alive') ?? '') ?? [];
  assert.ok(Number(timeoutSeconds) > 30, `the timeout is ${timeoutSeconds}`);
});

test('zero keeps its sign, as an argument and in a result', async (t) => {
  const { url, client } = await serveAlone(t);
  const stmt = '{"sql":"SELECT ?, 0.0","args":[{"type":"float","value":-0.0}]}';
  const { results } = await post(`${url}/v3/pipeline`, `{"requests":[{"type":"execute","stmt":${stmt}}]}`);
  assert.deepEqual(results?.[0]?.response?.result?.rows, [[-0, 0].map((value) => ({ type: 'float', value }))]);
  assert.equal((await client.execute('SELECT -0.0')).rows[0]?.[0], -0);
});
