/** A transaction goes on when its requests reach another node. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, request } from 'node:http';
import { type TestContext, test } from 'node:test';
import { createClient } from '@libsql/client/http';
import { connect } from '@tursodatabase/serverless';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { openStream } from '../../../consensus/test/adapters/network/http/open-stream.ts';
import type { RemoteOptions } from '../../src/index.ts';
import { RELAY_METHOD } from '../../src/node/thread/relay.ts';
import { IN_THIS_THREAD, newCluster, type TestOptions } from '../support/databases.ts';
import { LibsqlStream } from './libsql-stream.ts';
import { codesOf, GENEROUS, pipeline, textsIn } from './support.ts';

const INSERT = 'INSERT INTO item (text) VALUES (?)';
const insert = (text: string): string => INSERT.replace('?', `'${text}'`);
const [WRITER, OTHER] = [{ token: 'the-secret-token-of-a-writer' }, { token: 'the-secret-token-of-another' }];

/** Two of three nodes serve SQL. The holder of a transaction and the node that relays it are on different threads. */
async function serveTwo(t: TestContext, options: TestOptions = {}, remote: Partial<RemoteOptions> = {}) {
  const migrations = { '001': 'CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT)' };
  const credentials = { writer: { role: 'write', ...WRITER }, other: { role: 'write', ...OTHER } } as const;
  const open = await newCluster(t, 3, { migrations, authToken: 'the-secret-token-of-the-nodes', credentials });
  const [addresses, limits] = [await freeAddresses(2), { ...GENEROUS, statementLimitMs: Number.POSITIVE_INFINITY }];
  const [first, second] = addresses.map((address) => ({ address, ...limits, maxRequestBytes: 2000, ...remote }));
  const [holder, database] = await Promise.all([
    open(1, { remote: first, ...options }),
    open(2, { remote: second, ...IN_THIS_THREAD }),
    open(3, IN_THIS_THREAD),
  ]);
  const [holderUrl = '', url = ''] = addresses.map((address) => `http://${address}`);
  const begin = async () => ({ ...(await pipeline(holderUrl, ['BEGIN', insert('a')], WRITER)), ...WRITER });
  return { holder, database, addresses, holderUrl, url, begin };
}

/** Returns the URL of a balancer that sends each request to the next address. */
async function roundRobin(t: TestContext, addresses: readonly string[]): Promise<string> {
  let count = 0;
  const server = createServer((incoming, response) => {
    const url = `http://${addresses[count++ % addresses.length]}${incoming.url}`;
    const forwarded = request(url, { method: incoming.method, headers: incoming.headers, agent: false }, (reply) =>
      reply.pipe(response.writeHead(reply.statusCode ?? 502, { 'content-type': 'application/json' })),
    );
    incoming.pipe(forwarded);
  });
  t.after(() => server.close().closeAllConnections());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `http://127.0.0.1:${Object(server.address()).port}`;
}

test('behind a round-robin balancer, the requests of a transaction reach the node that has it', async (t) => {
  const { database, addresses } = await serveTwo(t, {}, { allowUnsafeTransactions: true });
  const url = await roundRobin(t, addresses);
  const serverless = connect({ url, authToken: WRITER.token });
  for (const statement of ['BEGIN', insert('lost'), insert('lost'), 'ROLLBACK']) {
    await serverless.run(statement);
  }
  const transaction = await createClient({ url, authToken: WRITER.token }).transaction('write');
  for (const text of ['debit', 'fee', 'credit']) {
    await transaction.execute({ sql: INSERT, args: [text] });
  }
  assert.deepEqual(await textsIn(database), []);
  await transaction.commit();
  assert.deepEqual(await textsIn(database), ['debit', 'fee', 'credit']);
});

test('a relayed request is authorized as its client, and one that is refused on its way aborts the transaction', async (t) => {
  const { database, holderUrl, url, begin } = await serveTwo(t, {
    authorize: (_, { argument }) => argument !== 'SELECT 2',
  });
  const begun = await begin();
  assert.deepEqual(codesOf(await pipeline(url, ['COMMIT'], { ...begun, ...OTHER })), ['TRANSACTION_ABORTED']);
  const denied = await pipeline(url, ['SELECT 1', 'SELECT 2'], begun);
  assert.deepEqual(codesOf(denied), ['OK', 'PERMISSION_DENIED']);
  const refused = await pipeline(url, [`ROLLBACK -- ${'x'.repeat(2000)}`], { ...denied, ...WRITER });
  assert.deepEqual(codesOf(await pipeline(holderUrl, ['COMMIT'], { ...refused, ...WRITER })), ['TRANSACTION_ABORTED']);
  assert.deepEqual(await textsIn(database), []);
});

test('a transaction whose node has stopped commits nothing on another', async (t) => {
  const { holder, database, url, begin } = await serveTwo(t);
  let reply = await begin();
  await holder.close();
  // The first request may still find the old connection to that node.
  reply = { ...(await pipeline(url, [insert('b')], reply)), ...WRITER };
  assert.match(codesOf(reply).join(), /^(?:TRANSACTION_ABORTED|INDETERMINATE)$/);
  const rest = await pipeline(url, [insert('c'), 'ROLLBACK', insert('d')], reply);
  assert.deepEqual([codesOf(rest), await textsIn(database)], [['TRANSACTION_ABORTED', 'OK', 'OK'], ['d']]);
});

test('a transaction of libsql is relayed only if it cannot write', async (t) => {
  const { database, holderUrl, url } = await serveTwo(t);
  const stream = new LibsqlStream(t, holderUrl, { authorization: `Bearer ${WRITER.token}` });
  for (const [begin, statement, code] of [
    ['BEGIN READONLY', 'SELECT 1', 'OK'],
    ['BEGIN', insert('lost'), 'TRANSACTION_ABORTED'],
  ] as const) {
    stream.url = holderUrl;
    await stream.run(begin);
    stream.url = url;
    assert.deepEqual([await stream.run(statement), await stream.run('COMMIT')], [code, code]);
  }
  assert.deepEqual(await textsIn(database), []);
});

test('a client cannot pose as a node that relays', async (t) => {
  const { holder } = await serveTwo(t);
  const send = await openStream(t, holder.node.address ?? '', { authToken: WRITER.token });
  assert.equal(await send(RELAY_METHOD, Buffer.from('{}')), 'PERMISSION_DENIED');
});
