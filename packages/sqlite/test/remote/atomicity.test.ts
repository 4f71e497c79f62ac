/** A transaction stays atomic for a client that opens a new stream whenever it has lost its baton. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, request } from 'node:http';
import { type TestContext, test } from 'node:test';
import { createClient } from '@libsql/client/http';
import { connect } from '@tursodatabase/serverless';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { sql } from '../../src/index.ts';
import { BodyOutline } from '../../src/remote/protocol.ts';
import { IN_THIS_THREAD, newCluster } from '../support/databases.ts';
import { codesOf, GENEROUS, pipeline, serveAlone, textsIn } from './support.ts';

const INSERT = 'INSERT INTO item (text) VALUES (?)';

/** Runs a transaction whose last statement is already queued when the one before it, with `fee`, fails. */
async function transfer(url: string, fee: unknown, meanwhile?: () => Promise<unknown>): Promise<void> {
  const client = connect({ url });
  await client.transaction(async () => {
    await client.run(INSERT, 'debit');
    await meanwhile?.();
    await Promise.all([client.run(INSERT, fee), client.run(INSERT, 'credit')]);
  })();
}

/** Returns the URL of a balancer that sends each request to the next address. */
async function roundRobin(t: TestContext, addresses: readonly string[]): Promise<string> {
  let count = 0;
  const server = createServer((incoming, response) => {
    const url = `http://${addresses[count++ % addresses.length]}${incoming.url}`;
    const forwarded = request(url, { method: incoming.method, agent: false }, (reply) =>
      reply.pipe(response.writeHead(reply.statusCode ?? 502, { 'content-type': 'application/json' })),
    );
    incoming.pipe(forwarded);
  });
  t.after(() => server.close().closeAllConnections());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `http://127.0.0.1:${Object(server.address()).port}`;
}

test('nothing is stored of a transaction that was idle for too long', async (t) => {
  const { url, database } = await serveAlone(t, { idleLimitMs: 20 });
  // This write has its turn once the transaction has been rolled back.
  const write = () => database.run(sql`INSERT INTO item (text) VALUES ('other')`);
  await assert.rejects(transfer(url, 'fee', write), { code: 'TRANSACTION_ABORTED' });
  assert.deepEqual(
    (await textsIn(database)).filter((text) => text !== 'other'),
    [],
  );
});

test('nothing is stored of a transaction with an oversized or malformed request', async (t) => {
  const { url, database, client } = await serveAlone(t, { maxRequestBytes: 1000 });
  await assert.rejects(transfer(url, 'x'.repeat(300_000)), { code: 'PAYLOAD_TOO_LARGE' });
  const malformed = await pipeline(url, [{ type: 'other' }], await pipeline(url, ['BEGIN']));
  assert.deepEqual([malformed.status, ...codesOf(malformed)], [200, 'PROTOCOL']);
  const transaction = await client.transaction('write');
  await transaction.execute({ sql: INSERT, args: ['debit'] });
  await assert.rejects(transaction.execute({ sql: INSERT, args: ['x'.repeat(2000)] }), { code: 'PAYLOAD_TOO_LARGE' });
  await assert.rejects(transaction.commit(), { code: 'TRANSACTION_ABORTED' });
  assert.deepEqual(await textsIn(database), []);
});

test('nothing is stored of a transaction whose request finds the node overloaded', async (t) => {
  const { url, database } = await serveAlone(t, { maxStreams: 1 });
  const client = connect({ url });
  await client.exec('BEGIN');
  const slow = request(`${url}/v3/pipeline`, { method: 'POST', headers: { expect: '100-continue' } });
  await once(slow, 'continue');
  await assert.rejects(client.run(INSERT, 'debit'), { code: 'BUSY' });
  await once(slow.end('{}'), 'response');
  await assert.rejects(client.run(INSERT, 'credit'), { code: 'TRANSACTION_ABORTED' });
  assert.deepEqual(await textsIn(database), []);
});

test('behind a round-robin balancer, a transaction that reaches the wrong node commits nothing', async (t) => {
  const migrations = { '001': 'CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT)' };
  const open = await newCluster(t, 2, { ...IN_THIS_THREAD, migrations });
  const addresses = await freeAddresses(2);
  // The transaction that stays behind on the first node blocks the next one until this limit.
  const limits = { ...GENEROUS, statementLimitMs: Number.POSITIVE_INFINITY, idleLimitMs: 200 };
  const [database] = await Promise.all(
    addresses.map((address, at) => open(at + 1, { remote: { address, ...limits } })),
  );
  assert.ok(database !== undefined);
  const url = await roundRobin(t, addresses);
  const serverless = connect({ url });
  await serverless.exec('BEGIN');
  for (const text of ['debit', 'fee', 'credit']) {
    await assert.rejects(serverless.run(INSERT, text), { code: 'TRANSACTION_ABORTED' });
  }
  await assert.rejects(serverless.exec('COMMIT'), { code: 'TRANSACTION_ABORTED' });
  const client = createClient({ url });
  const transaction = await client.transaction('write');
  await transaction.execute({ sql: INSERT, args: ['debit'] });
  await assert.rejects(transaction.execute({ sql: INSERT, args: ['credit'] }), { code: 'TRANSACTION_ABORTED' });
  await assert.rejects(transaction.commit(), { code: 'TRANSACTION_ABORTED' });
  const outside = await pipeline(url, ["INSERT INTO item (text) VALUES ('alone')"], await pipeline(url, []));
  assert.deepEqual(codesOf(outside), ['OK']);
  await client.batch([{ sql: INSERT, args: ['batch'] }], 'write');
  assert.deepEqual(await textsIn(database), ['alone', 'batch']);
});

test('a stream keeps its foreign keys disabled after its transaction was lost', async (t) => {
  const { url } = await serveAlone(t, { maxRequestBytes: 1000 });
  const begun = await pipeline(url, ['PRAGMA foreign_keys = off', 'BEGIN']);
  const refused = await pipeline(url, ['SELECT 1', ' '.repeat(1000)], begun);
  assert.deepEqual(codesOf(refused), ['PAYLOAD_TOO_LARGE', 'PAYLOAD_TOO_LARGE']);
  const { results } = await pipeline(url, ['ROLLBACK', 'PRAGMA foreign_keys'], refused);
  assert.deepEqual(results?.[1]?.response?.result?.rows, [[{ type: 'integer', value: '0' }]]);
});

test('the outline of a body does not depend on its chunks, or on its strings', () => {
  const stmt = { sql: '"baton":"other" "type":"close"', args: [{ type: 'null' }] };
  const body = JSON.stringify({ requests: [{ type: 'execute', stmt }, { type: 'close' }], baton: 'transaction-1' });
  const outline = new BodyOutline();
  for (const byte of Buffer.from(body)) {
    outline.add(Buffer.of(byte));
  }
  assert.deepEqual([outline.baton, outline.requestCount], ['transaction-1', 2]);
});
