import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:http2';
import { createConnection } from 'node:net';
import { json } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { storeNodeOf } from '../../../test/support/store-node.ts';
import { status } from '../src/grpc/status.ts';
import { encodeMessage } from '../src/wire/schema.ts';
import { rawCall } from './support/raw-call.ts';
import { startMember } from './support/start-member.ts';

async function start(t: TestContext) {
  const member = await startMember(t, { advertisePeerUrl: `http://${await freeAddresses(1)}`, maxRequestBytes: 1000 });
  return { ...member, address: member.clientAddresses[0] ?? '' };
}

test('accepts gzip, and applies the size limit to the decompressed request', async (t) => {
  const { address, keys } = await start(t);
  const send = (body: Buffer, encoding = 'gzip') =>
    rawCall(address, { ':path': '/etcdserverpb.KV/Put', 'grpc-encoding': encoding }, body);
  const put = (bytes: number) =>
    gzipSync(encodeMessage('PutRequest', { key: Buffer.from('a'), value: Buffer.alloc(bytes, 'x') }));
  assert.deepEqual(await Promise.all([put(3), put(2000), put(600_000), Buffer.of(1)].map((body) => send(body))), [
    0,
    status.INVALID_ARGUMENT,
    status.RESOURCE_EXHAUSTED,
    status.INTERNAL,
  ]);
  assert.equal(await send(put(1), 'snappy'), status.UNIMPLEMENTED);
  assert.equal(Buffer.from((await keys.get('a'))?.value ?? []).toString(), 'xxx');
});

test('ends a call at its grpc-timeout even if the client does not cancel it', async (t) => {
  const { address } = await start(t);
  const watch = encodeMessage('WatchRequest', { createRequest: { key: Buffer.from('a') } });
  const send = (timeout: string) =>
    rawCall(address, { ':path': '/etcdserverpb.Watch/Watch', 'grpc-timeout': timeout }, watch);
  assert.deepEqual([await send('5m'), await send('soon')], [status.DEADLINE_EXCEEDED, status.INTERNAL]);
  const list = { ':path': '/etcdserverpb.Lease/LeaseLeases', 'grpc-timeout': '99999999H' };
  assert.equal(await rawCall(address, list, Buffer.alloc(0)), 0);
});

test('reports its health over gRPC until its node stops', async (t) => {
  const { client, keys } = await start(t);
  assert.deepEqual(await client.call('Health.Check', {}), { status: 1 });
  assert.deepEqual(await client.call('Health.Check', { service: 'x' }), { code: 5, details: 'unknown service' });
  const statuses = client.listen('Health.Watch', {})[Symbol.asyncIterator]();
  assert.deepEqual((await statuses.next()).value, { status: 1 });
  await storeNodeOf(keys).shutdown();
  assert.deepEqual((await statuses.next()).value, { status: 2 });
});

test('serves the JSON gateway over HTTP/2, including watches and the origin check', async (t) => {
  const { address } = await start(t);
  const session = connect(`http://${address}`);
  const post = (path: string, body: object, headers = {}) =>
    session.request({ ':method': 'POST', ':path': `/v3/${path}`, ...headers }).end(JSON.stringify(body));
  const watch = post('watch', { create_request: { key: 'YQ==' } });
  const lines = watch[Symbol.asyncIterator]();
  assert.equal(JSON.parse((await lines.next()).value).result.created, true);
  await json(post('kv/put', { key: 'YQ==', value: 'Yg==' }, { origin: `http://${address}` }));
  assert.equal(JSON.parse((await lines.next()).value).result.events[0].kv.value, 'Yg==');
  const [headers] = await once(post('kv/put', { key: 'YQ==' }, { origin: 'http://example.com' }), 'response');
  assert.equal(headers[':status'], 403);
  session.destroy();
});

/** Starts a watch over HTTP/1.1, and returns a function that lists the complete chunks of its response. */
function watchInChunks(t: TestContext, address: string): () => string[] {
  const { hostname, port } = new URL(`http://${address}`);
  const body = JSON.stringify({ create_request: { key: 'YQ==' } }).repeat(5);
  const received: Buffer[] = [];
  const socket = createConnection(Number(port), hostname).on('data', (data) => received.push(data));
  t.after(() => socket.destroy());
  socket.write(`POST /v3/watch HTTP/1.1\r\nHost: ${address}\r\nContent-Length: ${body.length}\r\n\r\n${body}`);
  return () =>
    Buffer.concat(received)
      .toString()
      .match(/^\{[^\r]*(?=\r\n)/gm) ?? [];
}

test('the JSON gateway sends each message of a stream in its own chunk, and an error as an object', async (t) => {
  const { address, keys, shutdown } = await start(t);
  const chunks = watchInChunks(t, address);
  const whenReceived = (count: number) =>
    t.waitFor(() => assert.equal(chunks().join('').split('\n').length - 1, count), { timeout: 30_000 });
  await whenReceived(5);
  await keys.put('a', 'b');
  await whenReceived(10);
  assert.equal(chunks().length, 10);
  await shutdown();
  await whenReceived(11);
  const { message, ...codes } = JSON.parse(chunks().at(-1) ?? '').error;
  assert.deepEqual(
    [typeof message, codes],
    ['string', { code: 14, grpc_code: 14, http_code: 503, http_status: 'Service Unavailable' }],
  );
});

test('the JSON gateway rejects a malformed request for a stream like any other request', async (t) => {
  const { address } = await start(t);
  const response = await fetch(`http://${address}/v3/election/observe`, { method: 'POST', body: '{"name":5}' });
  assert.deepEqual([response.status, Object(await response.json()).code], [400, status.INVALID_ARGUMENT]);
});
