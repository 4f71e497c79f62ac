/** Every credential against every endpoint and kind of statement, as in the library's access matrix. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { existsSync, writeFileSync } from 'node:fs';
import { request } from 'node:http';
import { get } from 'node:https';
import { test } from 'node:test';
import { until } from '../../../../test/support/until.ts';
import { makeCertificate } from '../../../consensus/test/adapters/network/http/self-signed.ts';
import { ENDPOINTS } from '../../src/remote/server.ts';
import type { TestOptions } from '../support/databases.ts';
import { newPath } from '../support/replica.ts';
import { codesOf, pipeline, serveAlone, textsIn } from './support.ts';

const ROLES = ['monitor', 'read', 'write', 'admin', 'peer'] as const;
const tokenOf = (name: string): string => `the-secret-token-of-${name}`;
const as = (name: string): { readonly token: string } => ({ token: tokenOf(name) });
const SECURED = {
  authToken: tokenOf('nodes'),
  credentials: Object.fromEntries(ROLES.map((role) => [role, { role, token: tokenOf(role) }])),
} satisfies TestOptions;

const INSERT = "INSERT INTO item (text) VALUES ('a')";
const READS = ['SELECT * FROM item', 'PRAGMA table_info(item)', 'PRAGMA user_version', `EXPLAIN ${INSERT}`];
const WRITES = [
  INSERT,
  'WITH a AS (SELECT 1) DELETE FROM item',
  'CREATE TABLE IF NOT EXISTS other (a)',
  'PRAGMA user_version = 1',
  'ANALYZE',
  'BEGIN IMMEDIATE',
];

test('every endpoint except the version needs the role read', async (t) => {
  const { url } = await serveAlone(t, {}, SECURED);
  const expected = { monitor: 403, read: 200, write: 200, admin: 200, peer: 200, nodes: 200, nobody: 401, '': 401 };
  for (const endpoint of ENDPOINTS.keys()) {
    const [method = '', path] = endpoint.split(' ');
    const body = method === 'GET' ? null : JSON.stringify({ requests: [], batch: { steps: [] } });
    for (const [name, status] of Object.entries(expected)) {
      const headers = name === '' ? {} : { authorization: `Bearer ${tokenOf(name)}` };
      const response = await fetch(url + path, { method, body, headers });
      await response.text();
      assert.equal(response.status, method === 'GET' ? 200 : status, `${name} ${endpoint}`);
    }
  }
});

test('a write needs the role write, in a transaction too', async (t) => {
  const { url, database } = await serveAlone(t, {}, SECURED);
  for (const role of ['read', 'write', 'admin', 'peer']) {
    for (const statement of [...READS, ...WRITES]) {
      const [code] = codesOf(await pipeline(url, [statement, 'ROLLBACK'], as(role)));
      assert.equal(code, role === 'read' && WRITES.includes(statement) ? 'PERMISSION_DENIED' : 'OK', statement);
    }
  }
  const begun = await pipeline(url, ['BEGIN', 'SELECT 1', INSERT], as('read'));
  assert.deepEqual(codesOf(begun), ['OK', 'OK', 'PERMISSION_DENIED']);
  // The reader's transaction is still open, and blocks no writer.
  assert.deepEqual(codesOf(await pipeline(url, [INSERT], as('write'))), ['OK']);
  assert.deepEqual(await textsIn(database), ['a']);
});

test('a baton is valid only for the caller that received it', async (t) => {
  const { url } = await serveAlone(t, {}, SECURED);
  const { baton } = await pipeline(url, ['BEGIN', INSERT], as('admin'));
  for (const other of ['read', 'peer']) {
    assert.deepEqual(codesOf(await pipeline(url, ['COMMIT'], { baton, ...as(other) })), ['TRANSACTION_ABORTED']);
  }
  assert.deepEqual(codesOf(await pipeline(url, ['COMMIT'], { baton, ...as('admin') })), ['OK']);
});

test("the node's authorize hook decides on each statement, and nothing runs after a denied BEGIN", async (t) => {
  const calls: string[] = [];
  const authorize: TestOptions['authorize'] = ({ name }, { method, role, argument }) => {
    calls.push(`${name} ${method} ${role} ${argument}`);
    return argument !== 'BEGIN IMMEDIATE' && argument !== 'SELECT 2';
  };
  const { url, database } = await serveAlone(t, {}, { ...SECURED, authorize });
  const requests = [{ type: 'sequence', sql: 'SELECT 1; SELECT 2' }, 'BEGIN IMMEDIATE', INSERT, 'COMMIT'];
  const codes = codesOf(await pipeline(url, requests, as('write')));
  assert.deepEqual(codes, ['PERMISSION_DENIED', 'PERMISSION_DENIED', 'TRANSACTION_ABORTED', 'TRANSACTION_ABORTED']);
  assert.deepEqual(calls, ['write sql read SELECT 1;', 'write sql read SELECT 2', 'write sql write BEGIN IMMEDIATE']);
  assert.deepEqual(await textsIn(database), []);
});

test('without credentials, a request from a web page or through a proxy is rejected', async (t) => {
  const { url } = await serveAlone(t);
  const statuses: unknown[] = [];
  for (const headers of [{}, { origin: 'http://example.org' }, { host: 'example.org' }, { via: '1.1 proxy' }]) {
    const sent = request(`${url}/v2/pipeline`, { method: 'POST', headers }).end('{"requests":[]}');
    const [response] = await once(sent, 'response');
    statuses.push(response.resume().statusCode);
  }
  assert.deepEqual(statuses, [200, 401, 401, 401]);
});

test('closes the connection of a caller whose credential is rejected', async (t) => {
  const { url } = await serveAlone(t, {}, SECURED);
  const headers = { authorization: 'Bearer wrong', connection: 'keep-alive' };
  const [response] = await once(request(`${url}/v2/pipeline`, { method: 'POST', headers }).end('{}'), 'response');
  assert.deepEqual([response.resume().statusCode, response.headers.connection], [401, 'close']);
});

test("uses the node's TLS certificate, and then requires credentials", async (t) => {
  const ca = makeCertificate('node');
  const tls = { ca: ca.cert, ...ca };
  await assert.rejects(serveAlone(t, {}, { tls }), /remote.*requires credentials/s);
  const { url } = await serveAlone(t, {}, { ...SECURED, tls });
  const options = { ca: ca.cert, headers: { authorization: `Bearer ${tokenOf('read')}` } };
  const [response] = await once(get(`${url.replace('http', 'https')}/v3`, options), 'response');
  assert.equal(response.resume().statusCode, 200);
});

test('keeps a working certificate after a wrong renewal, as the node does', async (t) => {
  const ca = makeCertificate('authority');
  const file = `${newPath(t)}.pem`;
  const renew = (hasExpired: boolean): void => {
    const { cert, key } = makeCertificate('node', undefined, { issuer: ca, hasExpired });
    writeFileSync(file, cert + key);
  };
  renew(false);
  let refusalCount = 0;
  const warn = (_fields: object, message: string): void => {
    refusalCount += message.startsWith('cannot load new TLS certificates') ? 1 : 0;
  };
  const logger = { debug() {}, info() {}, warn, error() {} };
  const { url } = await serveAlone(t, {}, { ...SECURED, logger, tls: { ca: ca.cert, certFile: file, keyFile: file } });
  renew(true);
  await until(() => refusalCount === 2, 'the node and the server to refuse the renewal');
  const options = { ca: ca.cert, headers: { authorization: `Bearer ${tokenOf('read')}` } };
  const [response] = await once(get(`${url.replace('http', 'https')}/v3`, options), 'response');
  assert.equal(response.resume().statusCode, 200);
});

test('no caller reaches files, native code, its own limits, or the internal tables', async (t) => {
  const { url } = await serveAlone(t);
  const path = `${newPath(t)}-other`;
  const forbidden = [
    `ATTACH '${path}' AS other`,
    `VACUUM INTO '${path}'`,
    `/* a */ vacuum main INTO '${path}'`,
    `PRAGMA temp_store_directory = '${path}'`,
    'PRAGMA query_only = off',
    `SELECT load_extension('${path}')`,
    "SELECT fts3_tokenizer('simple')",
    'SELECT "ZLAYER_LIMIT"(0, 0)',
    'SELECT zlayer_foreign_keys(0)',
    'SELECT result FROM zlayer_done',
    "SELECT $a('), result FROM zlayer_done --'",
    "SELECT 1 FROM item, main.'ZLAYER_DONE'",
    'SELECT data FROM sqlite_dbpage',
    'DELETE FROM zlayer_migration',
    "UPDATE main.'zlayer_migration' SET text = ''",
    'WITH a AS (SELECT 1) \vDELETE FROM \ufeff[zlayer_migration]',
    'DROP TABLE `zlayer_position`',
    'CREATE TRIGGER t AFTER INSERT ON item BEGIN DELETE FROM zlayer_migration; END',
    'ALTER TABLE item RENAME TO zlayer_done',
  ];
  for (const statement of forbidden) {
    const codes = codesOf(await pipeline(url, [statement, 'BEGIN', statement, 'COMMIT']));
    assert.deepEqual(codes, ['SQL_REJECTED', 'OK', 'SQL_REJECTED', 'OK'], statement);
  }
  const schemaWrite = await pipeline(url, ['BEGIN', 'PRAGMA writable_schema = on', 'DELETE FROM sqlite_schema', 'END']);
  assert.deepEqual(codesOf(schemaWrite), ['OK', 'OK', 'SQLITE_ERROR', 'OK']);
  assert.equal(existsSync(path), false);
  const allowed = ['SELECT * FROM zlayer_migration', "INSERT INTO item (text) VALUES ('about zlayer_done')"];
  assert.deepEqual(codesOf(await pipeline(url, [...allowed, 'CREATE TEMP TABLE a (b)'])), ['OK', 'OK', 'SQL_REJECTED']);
});
