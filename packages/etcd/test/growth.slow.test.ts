/** What clients can leave open or send, against a member with a small heap. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type ClientHttp2Session, type ClientHttp2Stream, connect } from 'node:http2';
import { connect as connectTcp } from 'node:net';
import { after, before, type TestContext, test } from 'node:test';
import { NODE_COMMAND, NodeProcess } from '../../../test/support/node-process.ts';
import { decodeMessage, encodeMessage } from '../src/wire/schema.ts';

const PROGRAM = `
  import { startEtcd } from '${new URL('../src/index.ts', import.meta.url)}';
  process.send((await startEtcd({ inMemory: true })).clientAddresses[0]);`;

let member: NodeProcess;
let address = '';
before(async () => {
  const command = [...NODE_COMMAND, '--max-old-space-size=128', '--max-semi-space-size=4'];
  member = new NodeProcess(null, ['--input-type=module', '--eval', PROGRAM], { command });
  address = await member.nextMessage<string>();
});
after(() => member.kill());

interface WatchResponse {
  readonly watchId: bigint;
  readonly canceled: boolean;
  readonly cancelReason: string;
}

function newSession(t: TestContext): ClientHttp2Session {
  const session = connect(`http://${address}`, { maxSessionMemory: 1000 });
  t.after(() => session.destroy());
  return session;
}

function frames(...messages: readonly object[]): Buffer {
  const framed = messages.map((message) => {
    const body = encodeMessage('WatchRequest', message);
    return Buffer.concat([Buffer.of(0, 0, 0, 0, body.byteLength), body]);
  });
  return Buffer.concat(framed);
}

/** Opens a Watch call. `next` returns its responses, and `undefined` once it has ended. */
function openCall(session: ClientHttp2Session): {
  stream: ClientHttp2Stream;
  next(): Promise<WatchResponse | undefined>;
} {
  const headers = { ':method': 'POST', ':path': '/etcdserverpb.Watch/Watch', 'content-type': 'application/grpc' };
  const stream = session.request(headers).on('error', () => undefined);
  const chunks = stream.iterator();
  let unread = Buffer.alloc(0);
  const next = async (): Promise<WatchResponse | undefined> => {
    while (unread.byteLength < 5 || unread.byteLength < 5 + unread.readUInt32BE(1)) {
      const { done, value } = await chunks.next();
      if (done === true) {
        return undefined;
      }
      unread = Buffer.concat([unread, value]);
    }
    const body = unread.subarray(5, 5 + unread.readUInt32BE(1));
    unread = unread.subarray(5 + body.byteLength);
    // Safe: this is the response type of the method.
    return decodeMessage('WatchResponse', body) as WatchResponse;
  };
  return { stream, next };
}

const create = (key: string): object => ({ createRequest: { key: Buffer.from(key) } });

async function post(path: string, body: object): Promise<{ readonly message?: string }> {
  const response = await fetch(`http://${address}/v3/${path}`, { method: 'POST', body: JSON.stringify(body) });
  return Object(await response.json());
}

test('ends the oldest half-closed calls without a watch, and no call that has one', async (t) => {
  const session = newSession(t);
  const watching = openCall(session);
  watching.stream.end(frames(create('live')));
  await watching.next();
  const closeWatcher = async (): Promise<ReturnType<typeof openCall>> => {
    const call = openCall(session);
    call.stream.end(frames(create('k'), { cancelRequest: { watchId: 0 } }));
    await call.next();
    assert.equal((await call.next())?.canceled, true);
    return call;
  };
  const oldest = await closeWatcher();
  for (let count = 0; count < 1200; count += 100) {
    await Promise.all(Array.from({ length: 100 }, closeWatcher));
  }
  assert.equal(await oldest.next(), undefined);
  await post('kv/put', { key: btoa('live') });
  assert.equal((await watching.next())?.canceled, false);
  watching.stream.close();
});

test('refuses watches before they fill the heap, even with a call for each, until some have ended', async (t) => {
  const session = newSession(t);
  const calls: ReturnType<typeof openCall>[] = [];
  let refusal: WatchResponse | undefined;
  while (refusal === undefined) {
    const round = Array.from({ length: 200 }, async () => {
      const call = openCall(session);
      call.stream.write(frames(create(`key ${calls.push(call)}`)));
      return await call.next();
    });
    refusal = (await Promise.all(round)).find((response) => response?.canceled);
    assert.ok(calls.length < 10_000, 'no watch was refused');
  }
  assert.match(refusal.cancelReason, /too many watches: this member allows 4\d{3}; .*--max-old-space-size/);
  assert.equal((await post('kv/put', { key: btoa('a') })).message, undefined);
  const first = calls[0] ?? assert.fail();
  first.stream.write(frames({ cancelRequest: { watchId: 0 } }, create('again')));
  assert.deepEqual([(await first.next())?.canceled, (await first.next())?.canceled], [true, false]);
});

test('serves the next request on a connection whose body was refused', async (t) => {
  const { hostname, port } = new URL(`http://${address}`);
  const socket = connectTcp(Number(port), hostname).setEncoding('utf8');
  t.after(() => socket.destroy());
  for (const body of [' '.repeat(8 * 2 ** 20), '{"key":"YQ=="}']) {
    socket.write(`POST /v3/kv/put HTTP/1.1\r\nHost: ${address}\r\nContent-Length: ${body.length}\r\n\r\n${body}`);
  }
  let text = '';
  socket.on('data', (chunk) => {
    text += chunk;
  });
  while (!text.includes('revision')) {
    await once(socket, 'data', { signal: AbortSignal.timeout(30_000) });
  }
  assert.match(text, /^HTTP\/1.1 429.*exceeds 4194304 bytes.*HTTP\/1.1 200/s);
});

test('refuses names, passwords, permissions and peer URLs beyond 4,096 bytes', async () => {
  const [longest, long] = ['n'.repeat(4096), 'n'.repeat(4097)];
  assert.equal((await post('auth/role/add', { name: longest })).message, undefined);
  assert.equal((await post('auth/user/add', { name: longest, options: { no_password: true } })).message, undefined);
  for (const [path, body] of [
    ['auth/user/add', { name: long, password: 'p' }],
    ['auth/role/add', { name: long }],
    ['auth/authenticate', { name: 'n', password: long }],
    ['auth/role/grant', { name: longest, perm: { key: btoa(long) } }],
    ['auth/role/grant', { name: longest, perm: { key: btoa('a'), range_end: btoa(long) } }],
    ['cluster/member/add', { peerURLs: Array(300).fill('http://127.0.0.1:1') }],
  ] as const) {
    assert.match((await post(path, body)).message ?? '', /exceeds? 4096/, path);
  }
});
