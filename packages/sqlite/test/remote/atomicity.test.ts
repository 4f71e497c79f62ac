/** A transaction stays atomic for a client that opens a new stream whenever it has lost its baton. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { request } from 'node:http';
import { test } from 'node:test';
import { connect } from '@tursodatabase/serverless';
import { sql } from '../../src/index.ts';
import { resolveRemote } from '../../src/remote/options.ts';
import { BodyOutline } from '../../src/remote/protocol.ts';
import { Turns } from '../../src/remote/statement-limits.ts';
import { RemoteTransaction } from '../../src/remote/transaction.ts';
import { MemoryBudget } from '../../src/sql/memory-budget.ts';
import { codesOf, pipeline, serveAlone, textsIn } from './support.ts';

const INSERT = 'INSERT INTO item (text) VALUES (?)';
const ALLOWED = { allowUnsafeTransactions: true };

/** Runs a transaction whose last statement is already queued when the one before it, with `fee`, fails. */
async function transfer(url: string, fee: unknown, meanwhile?: () => Promise<unknown>): Promise<void> {
  const client = connect({ url });
  await client.transaction(async () => {
    await client.run(INSERT, 'debit');
    await meanwhile?.();
    await Promise.all([client.run(INSERT, fee), client.run(INSERT, 'credit')]);
  })();
}

test('nothing is stored of a transaction that was idle for too long', async (t) => {
  const { url, database } = await serveAlone(t, { ...ALLOWED, idleLimitMs: 20 });
  // This write has its turn once the transaction has been rolled back.
  const write = () => database.run(sql`INSERT INTO item (text) VALUES ('other')`);
  await assert.rejects(transfer(url, 'fee', write), { code: 'TRANSACTION_ABORTED' });
  assert.deepEqual(
    (await textsIn(database)).filter((text) => text !== 'other'),
    [],
  );
});

test('nothing is stored of a transaction with an oversized or malformed request', async (t) => {
  const { url, database, client } = await serveAlone(t, { ...ALLOWED, maxRequestBytes: 1000 });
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
  const { url, database } = await serveAlone(t, { ...ALLOWED, maxStreams: 1 });
  const client = connect({ url });
  await client.exec('BEGIN');
  const slow = request(`${url}/v3/pipeline`, { method: 'POST', headers: { expect: '100-continue' } });
  await once(slow, 'continue');
  await assert.rejects(client.run(INSERT, 'debit'), { code: 'BUSY' });
  await once(slow.end('{}'), 'response');
  await assert.rejects(client.run(INSERT, 'credit'), { code: 'TRANSACTION_ABORTED' });
  assert.deepEqual(await textsIn(database), []);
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

test('a transaction that is rolled back before its time limit reports the real reason', async (t) => {
  const { database } = await serveAlone(t);
  const address = '127.0.0.1:0';
  const config = resolveRemote({ address }, { id: 1, address, peers: [address], directory: null }, 'worker');
  const backend = {
    database,
    config,
    turns: new Turns(),
    storedSql: new MemoryBudget('statements'),
    isMigration: false,
  };
  const transaction = new RemoteTransaction(backend, { role: 'read', enforcesForeignKeys: true });
  await transaction.startReading();
  await database.close();
  assert.throws(() => transaction.assertIntact(), { code: 'TRANSACTION_ABORTED', message: /closed or replaced/ });
});
