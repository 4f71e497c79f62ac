/** The limits of requests: their bytes, their time and their depth. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Agent, request } from 'node:http';
import { type TestContext, test } from 'node:test';
import { codesOf, pipeline, post, type Served, serveAlone, textsIn } from './support.ts';

const insert = (text: string): string => `INSERT INTO item (text) VALUES ('${text}')`;
const CLOSE = { type: 'close' };
/** A query of this many bytes. */
const padded = (length: number): string => 'SELECT 1'.padEnd(length);

/** A server that holds 128 KiB of requests, and as many of stored SQL. */
async function serveWithSmallHeap(t: TestContext): Promise<Served> {
  const { mock } = t.mock.property(process, 'execArgv', ['--max-old-space-size=2']);
  return await serveAlone(t).finally(() => mock.restore());
}

test('large requests are refused while others hold the memory, but not those that can free it', async (t) => {
  const { url, database } = await serveWithSmallHeap(t);
  const begun = await pipeline(url, ['BEGIN IMMEDIATE']);
  // Each is larger than the budget, so the second to arrive is refused while the first waits for the transaction.
  const writes = [1, 2].map(() => pipeline(url, [insert('b').padEnd(150_000), CLOSE]));
  const refused = await Promise.race(writes);
  assert.deepEqual([refused.status, refused.code], [503, 'BUSY']);
  assert.match(refused.message ?? '', /--max-old-space-size/);
  assert.deepEqual(codesOf(await pipeline(url, ['SELECT 1'])), ['OK']);
  assert.equal((await pipeline(url, new Array(100).fill('SELECT 1'))).code, 'BUSY');
  assert.deepEqual(codesOf(await pipeline(url, [insert('a').padEnd(150_000), 'COMMIT'], begun)), ['OK', 'OK']);
  await Promise.all(writes);
  assert.deepEqual(await textsIn(database), ['a', 'b']);
  assert.deepEqual(codesOf(await pipeline(url, [padded(150_000)])), ['OK']);
});

test('the SQL that all streams store is bounded, until they close it or end', async (t) => {
  const { url } = await serveWithSmallHeap(t);
  const store = { type: 'store_sql', sql_id: 1, sql: padded(150_000) };
  for (const release of [CLOSE, { type: 'close_sql', sql_id: 1 }]) {
    const first = await pipeline(url, [store]);
    assert.deepEqual([codesOf(first), codesOf(await pipeline(url, [store]))], [['OK'], ['BUSY']]);
    await pipeline(url, [release], first);
  }
  assert.deepEqual(codesOf(await pipeline(url, [store])), ['OK']);
});

test('a script runs to its end, however long it takes', async (t) => {
  const now = performance.now.bind(performance);
  let skippedMs = 0;
  t.mock.method(performance, 'now', () => now() + skippedMs);
  const skipMinute = (): string => {
    skippedMs += 61_000;
    return 'slow';
  };
  const { database, client } = await serveAlone(t, {}, { functions: { skipMinute } });
  await client.executeMultiple(`${insert('a')}; SELECT skipMinute(); ${insert('b')}`);
  assert.deepEqual(await textsIn(database), ['a', 'b']);
});

test('the connection of a refused body carries the next request', async (t) => {
  const { url } = await serveAlone(t, { maxRequestBytes: 1000 });
  const agent = new Agent({ keepAlive: true, maxSockets: 1 });
  t.after(() => agent.destroy());
  const send = async (path: string, body: string, headers = {}): Promise<number> => {
    const [response] = await once(request(url + path, { method: 'POST', agent, headers }).end(body), 'response');
    await response.toArray();
    return response.statusCode;
  };
  const large = ' '.repeat(5_000_000);
  for (const [path, headers, status] of [
    ['/v3/pipeline', {}, 413],
    ['/v3/cursor', { 'transfer-encoding': 'chunked' }, 413],
    ['/v1/execute', {}, 404],
  ] as const) {
    assert.deepEqual([await send(path, large, headers), await send('/v3/pipeline', '{"requests":[]}')], [status, 200]);
  }
});

test('a deep input gets an error that names its depth or its field', async (t) => {
  const { url } = await serveAlone(t);
  const nest = (open: string, inner: string, close: string): string =>
    open.repeat(100_000) + inner + close.repeat(100_000);
  const condition = nest('{"type":"not","cond":', '{"type":"is_autocommit"}', '}');
  const steps = `[{"condition":${condition},"stmt":{"sql":"SELECT 1"}}]`;
  assert.match((await post(`${url}/v3/cursor`, `{"batch":{"steps":${steps}}}`)).message ?? '', /32 levels deep$/);
  assert.match((await post(`${url}/v3/pipeline`, `{"requests":${nest('[', '', ']')}}`)).message ?? '', /an object$/);
  const { results = [] } = await pipeline(url, [`SELECT ${nest('-(', '1', ')')}`, `SELECT ${nest('1+', '1', '')}`]);
  assert.equal(results.length, 2);
  for (const { error } of results) {
    assert.match(`${error?.code} ${error?.message}`, /^SQLITE_\w+ .*(?:Recursion limit|parser stack|maximum depth)/);
  }
});
