/** The clients that lose writes after a lost request. test/interop runs the real `libsql` packages. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createClient } from '@libsql/client/http';
import { connect } from '@tursodatabase/serverless';
import { safeguardOf } from '../../src/remote/safeguards.ts';
import { LibsqlStream } from './libsql-stream.ts';
import { codesOf, pipeline, serveAlone, textsIn } from './support.ts';

const insert = (text: string): string => `INSERT INTO item (text) VALUES ('${text}')`;
const TOKEN = 'the-secret-token-of-a-writer';
/** A node serves no proxy without credentials. */
const ACCESS = { authToken: `${TOKEN}-2`, credentials: { app: { role: 'write', token: TOKEN } } } as const;
const DIRECT = { authorization: `Bearer ${TOKEN}` };
const PROXY = { ...DIRECT, 'x-forwarded-for': '127.0.0.1' };
/** The end of every error of a safeguard. It also shows that the message was not cut. */
const REMEDY = /@libsql\/client, or set remote\.allowUnsafeTransactions .* after any error$/;

test('a transaction of libsql ends with its connection, and fails until its ROLLBACK', async (t) => {
  const { url, database } = await serveAlone(t);
  const stream = new LibsqlStream(t, url);
  for (const begin of ['BEGIN', 'BEGIN IMMEDIATE']) {
    assert.deepEqual([await stream.run(begin), await stream.run(insert('debit'))], ['OK', 'OK']);
    await stream.disconnect();
    assert.equal(await stream.run(insert('lost')), 'TRANSACTION_ABORTED');
    assert.match(stream.message, /its connection closed/);
    assert.match(stream.message, REMEDY);
    assert.deepEqual([stream.isAutocommit, await stream.run('ROLLBACK')], [false, 'OK']);
  }
  for (const statement of ['BEGIN', insert('a'), 'COMMIT']) {
    assert.equal(await stream.run(statement), 'OK');
  }
  assert.deepEqual(await textsIn(database), ['a']);
});

test('a transaction survives its connection if it cannot write, is of another client, or is allowed to', async (t) => {
  const [guarded, allowing] = [
    await serveAlone(t, {}, ACCESS),
    await serveAlone(t, { allowUnsafeTransactions: true }, ACCESS),
  ];
  for (const [stream, begin] of [
    [new LibsqlStream(t, guarded.url, DIRECT), 'BEGIN READONLY'],
    [new LibsqlStream(t, guarded.url, PROXY), 'BEGIN READONLY'],
    [new LibsqlStream(t, guarded.url, { ...PROXY, 'x-libsql-client-version': 'libsql-remote-go-9d5d30a' }), 'BEGIN'],
    [new LibsqlStream(t, allowing.url, DIRECT), 'BEGIN'],
    [new LibsqlStream(t, allowing.url, PROXY), 'BEGIN'],
  ] as const) {
    assert.equal(await stream.run(begin), 'OK');
    await stream.disconnect();
    assert.deepEqual([await stream.run('SELECT 1'), await stream.run('COMMIT')], ['OK', 'OK']);
  }
});

test('behind an HTTP proxy, libsql cannot leave a transaction open, but can write without one', async (t) => {
  const { url, database } = await serveAlone(t, {}, ACCESS);
  const stream = new LibsqlStream(t, url, PROXY);
  for (const [script, codes] of [
    [['BEGIN', 'SELECT 1'], 'SQL_REJECTED OK'],
    [['BEGIN IMMEDIATE', insert('lost'), 'SELECT 1'], 'SQL_REJECTED SQL_REJECTED OK'],
    [['BEGIN', insert('a'), 'COMMIT', 'BEGIN', insert('lost')], 'OK OK OK SQL_REJECTED SQL_REJECTED'],
  ] as const) {
    assert.equal(await stream.run(...script), codes);
    assert.match(stream.message, /behind an HTTP proxy/);
    assert.match(stream.message, REMEDY);
    assert.deepEqual([stream.isAutocommit, await stream.run('ROLLBACK')], [true, 'OK']);
  }
  assert.equal(await stream.run(insert('b')), 'OK');
  assert.equal(await stream.run('BEGIN', insert('c'), 'COMMIT'), 'OK OK OK');
  assert.deepEqual(await textsIn(database), ['a', 'b', 'c']);
});

test('behind an HTTP proxy, the transaction of a lone BEGIN of libsql fails in every later statement', async (t) => {
  const { url, database } = await serveAlone(t, {}, ACCESS);
  const stream = new LibsqlStream(t, url, PROXY);
  assert.deepEqual([await stream.run('BEGIN IMMEDIATE'), stream.isAutocommit], ['OK', false]);
  assert.equal(await new LibsqlStream(t, url, PROXY).run(insert('a')), 'OK');
  for (const statement of [insert('lost'), 'SELECT 1', 'COMMIT']) {
    assert.equal(await stream.run(statement), 'TRANSACTION_ABORTED');
    assert.match(stream.message, /behind an HTTP proxy/);
    assert.match(stream.message, REMEDY);
  }
  assert.deepEqual([await stream.run(insert('b')), await textsIn(database)], ['OK', ['a', 'b']]);
});

test('a proxy is recognized by a header that it adds, or by how it rewrites the request', () => {
  const headers = { 'x-libsql-client-version': 'libsql-remote-0.10.0' };
  const direct = { url: '/v3/pipeline', headers, rawHeaders: ['host', 'db'], httpVersion: '1.1' };
  const added = ['forwarded', 'via', 'x-forwarded-for', 'x-forwarded-proto', 'x-real-ip', 'connection'];
  const proxied = [
    ...added.map((name) => ({ ...direct, headers: { ...headers, [name]: 'close' } })),
    { ...direct, httpVersion: '1.0' },
    { ...direct, rawHeaders: ['Host', 'db'] },
  ];
  assert.equal(safeguardOf(direct, { requests: [] })?.endsWith, 'connection');
  for (const head of proxied) {
    assert.equal(safeguardOf(head, { requests: [] })?.endsWith, 'request', JSON.stringify(head));
  }
});

test('the serverless driver cannot open a transaction in any way, and its batches work', async (t) => {
  const { url, database } = await serveAlone(t);
  const db = connect({ url });
  for (const open of [
    db.transaction(() => db.run(insert('lost'))),
    db.transactionAsync((tx) => tx.run(insert('lost'))).immediate,
    () => db.run('BEGIN'),
    () => db.exec(`BEGIN; ${insert('lost')}`),
    () => db.batch(['BEGIN', insert('lost')]),
  ]) {
    await assert.rejects(open(), { code: 'SQL_REJECTED', message: REMEDY });
    assert.equal(db.inTransaction, false);
  }
  await db.run(insert('a'));
  await db.batch([insert('b'), insert('c')], 'write');
  await db.batch(['CREATE TABLE other (id)', insert('d')], 'write');
  await db.exec(`BEGIN; ${insert('e')}; COMMIT`);
  await assert.rejects(db.batch([insert('lost'), 'SELECT missing'], 'write'), { code: 'SQLITE_ERROR' });
  await db.exec('BEGIN TRANSACTION READONLY');
  assert.equal((await db.all('SELECT * FROM item')).length, 5);
  await db.exec('COMMIT');
  assert.deepEqual(await textsIn(database), ['a', 'b', 'c', 'd', 'e']);
});

test('the probe of a cursor sees that its BEGIN was refused', async (t) => {
  const { url } = await serveAlone(t);
  const probe = { stmt: { sql: 'SELECT 1', want_rows: false }, condition: { type: 'is_autocommit' } };
  const body = JSON.stringify({ batch: { steps: [{ stmt: { sql: 'BEGIN' } }, probe] } });
  const response = await fetch(`${url}/v3/cursor`, { method: 'POST', body });
  const [, ...entries] = (await response.text()).trim().split('\n');
  assert.deepEqual(
    entries.map((line) => JSON.parse(line).type),
    ['step_error', 'step_begin', 'step_end'],
  );
});

test('if a script fails before its COMMIT, the rest of its transaction is refused, not committed', async (t) => {
  const { url, database } = await serveAlone(t);
  const db = connect({ url });
  const script = ['BEGIN', insert('lost'), 'SELECT missing', 'COMMIT'];
  for (const run of [() => db.exec(script.join(';')), () => db.batch(script)]) {
    await assert.rejects(run(), { code: 'SQLITE_ERROR' });
    assert.deepEqual(codesOf(await pipeline(url, ['DELETE FROM item'])), ['OK']);
    await assert.rejects(db.run(insert('lost')), { code: 'TRANSACTION_ABORTED', message: REMEDY });
    await db.exec('ROLLBACK');
  }
  assert.deepEqual(await textsIn(database), []);
});

test('allowUnsafeTransactions permits those of the serverless driver', async (t) => {
  const { url, database } = await serveAlone(t, { allowUnsafeTransactions: true });
  await connect({ url }).transactionAsync((tx) => tx.run(insert('a')))();
  assert.deepEqual(await textsIn(database), ['a']);
});

test('the transactions of @libsql/client work behind an HTTP proxy', async (t) => {
  const { url, database } = await serveAlone(t, {}, ACCESS);
  const viaProxy = (request: Request): Promise<Response> =>
    fetch(request, { headers: { ...Object.fromEntries(request.headers), ...PROXY } });
  const client = createClient({ url, fetch: viaProxy });
  const transaction = await client.transaction('write');
  await transaction.executeMultiple(insert('a'));
  await transaction.batch([insert('b')]);
  await transaction.commit();
  assert.deepEqual(await textsIn(database), ['a', 'b']);
});
