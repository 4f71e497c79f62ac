import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { get } from 'node:http';
import { type ClientHttp2Session, connect, constants } from 'node:http2';
import { connect as connectSocket } from 'node:net';
import { platform } from 'node:process';
import { buffer } from 'node:stream/consumers';
import { after, before, describe, test } from 'node:test';
import { consoleLogger } from 'zlayer-consensus';
import { systemTimers } from 'zlayer-consensus/toolkit';
import { type ClientPort, type ClientPortDeps, openClientPort } from '../src/grpc/client-port.ts';
import type { Accept } from '../src/grpc/http2-stream.ts';

const GRPC = { ':method': 'POST', ':path': '/', 'content-type': 'application/grpc' };

const LOOPBACK = { endpoint: { host: '127.0.0.1', port: 0 } };
const PAGES: ClientPortDeps = {
  accept: () => assert.fail(),
  listener: (_request, response) => response.end('a page'),
  isAuthenticated: () => true,
  logger: consoleLogger,
};

describe('a client port', () => {
  let port: ClientPort;
  let session: ClientHttp2Session;
  let gone = 0;

  /** Echoes the request body, and one request header as a trailer. */
  const accept: Accept = (stream, headers) => {
    stream.sendHeaders({ ':status': 200 });
    return {
      onData: (bytes) => stream.sendData(bytes),
      onEnd: () => stream.end({ echo: headers['label'] }),
      onCancel: () => {
        gone += 1;
      },
    };
  };

  before(async () => {
    port = await openClientPort(LOOPBACK, { ...PAGES, accept });
    // Small flow-control windows force the sender to wait repeatedly.
    session = connect(`http://${port.address}`, { settings: { initialWindowSize: 1000 } });
  });
  after(() => {
    session.destroy();
    port.close();
  });

  async function echo(body: Buffer, label: string): Promise<{ readonly body: Buffer; readonly label: unknown }> {
    const request = session.request({ ...GRPC, label });
    request.end(body);
    const trailers = once(request, 'trailers');
    const received = await buffer(request);
    return { body: received, label: (await trailers)[0].echo };
  }

  test('transfers concurrent bodies of any size', async () => {
    const all = ['a', 'b', 'c', 'd'].map(async (label, index) => {
      const body = Buffer.alloc(index * 70_000, label);
      assert.deepEqual(await echo(body, label), { body, label });
    });
    await Promise.all(all);
  });

  test('enables TCP keep-alive, so that connections of dead clients are closed', {
    skip: platform !== 'linux' && 'reads /proc/net/tcp, which only Linux has',
  }, async () => {
    const own = Number(port.address.split(':')[1]);
    // Send nothing: while data is unacknowledged, the kernel reports a different timer.
    const quiet = connectSocket(own, '127.0.0.1');
    await once(quiet, 'connect');
    // Connections are accepted in order.
    await (await fetch(`http://${port.address}/`)).text();
    const [local, remote] = [own, quiet.localPort].map((number) => number?.toString(16).padStart(4, '0'));
    const sockets = await readFile('/proc/net/tcp', 'latin1');
    quiet.destroy();
    // The socket is established and its keep-alive timer is running.
    assert.match(sockets, new RegExp(`:${local} \\S+:${remote} 01 \\S+ 02:`, 'i'));
  });

  test('keeps a connection open after thousands of cancelled requests', async () => {
    const requests = Array.from({ length: 3000 }, () => session.request(GRPC));
    await Promise.all(requests.map((request) => once(request, 'response')));
    await Promise.all(
      requests.map((request) => {
        request.destroy();
        return once(request, 'close');
      }),
    );
    assert.equal((await echo(Buffer.alloc(0), 'still there')).label, 'still there');
    assert.equal(gone, 3000);
  });

  test('sets no timeout for idle HTTP/1.1 connections', async () => {
    const { headers } = await fetch(`http://${port.address}/`);
    // Node.js announces its timeout in the second header.
    assert.deepEqual([headers.get('connection'), headers.get('keep-alive')], ['keep-alive', null]);
  });

  test('serves HTTP/1.1 and survives a client that speaks neither protocol', async () => {
    const invalid = connectSocket(Number(port.address.split(':')[1]), '127.0.0.1');
    invalid.end('PRI * HTTP/3.0\r\n\r\nSM\r\n\r\n');
    await buffer(invalid);
    assert.equal(await (await fetch(`http://${port.address}/`)).text(), 'a page');
  });
});

test('keeps a connection only after a request has authenticated it', async (t) => {
  const checks: (() => void)[] = [];
  const own = await openClientPort(LOOPBACK, {
    ...PAGES,
    accept: (stream) => ({
      onData: () => undefined,
      onEnd: () => stream.end({ ':status': 200 }),
      onCancel: () => undefined,
    }),
    isAuthenticated: ({ authorization }) => authorization === 'valid',
    timers: {
      ...systemTimers,
      setTimer: (_delayMs, check) => {
        checks.push(check);
        return { cancel: () => undefined };
      },
    },
  });
  t.after(() => own.close());
  const call = async (session: ClientHttp2Session, headers: object): Promise<ClientHttp2Session> => {
    await buffer(session.request({ ...GRPC, ...headers }).end());
    return session;
  };
  const open = (): ClientHttp2Session => connect(`http://${own.address}`).on('error', () => undefined);
  const [known, unknown] = [await call(open(), { authorization: 'valid' }), await call(open(), {})];
  const closed = new Promise((resolve) => unknown.once('close', resolve));
  // Each check stands for a second, and schedules the next one while a connection is waiting.
  for (const check of checks) {
    check();
  }
  await closed;
  await call(known, {});
  for (const [authorization, connection] of [
    ['invalid', 'close'],
    ['valid', 'keep-alive'],
  ] as const) {
    const { headers } = await fetch(`http://${own.address}/`, { headers: { authorization } });
    assert.equal(headers.get('connection'), connection);
  }
});

test('rejects HTTP requests with a foreign Host or Origin', async (t) => {
  const own = await openClientPort({ ...LOOPBACK, allowedHosts: ['etcd.example'] }, PAGES);
  t.after(() => own.close());
  for (const [headers, status] of [
    [{ host: 'etcd.example:2379' }, 200],
    [{ host: 'page.example:2379', origin: 'http://page.example:2379' }, 403],
    [{ host: 'localhost:2379', origin: 'http://page.example:2379' }, 403],
  ] as const) {
    const [response] = await once(get(`http://${own.address}/v3/kv/range`, { headers, agent: false }), 'response');
    assert.equal(response.resume().statusCode, status, JSON.stringify(headers));
  }
});

for (const [isAuthenticated, overHttp1, overHttp2] of [
  [true, 12, 12],
  [false, 1, 8],
] as const) {
  test(`serves ${isAuthenticated ? 'all concurrent requests with' : 'few concurrent requests without'} a credential`, async (t) => {
    const listener = t.mock.fn(PAGES.listener);
    const own = await openClientPort(LOOPBACK, { ...PAGES, listener, isAuthenticated: () => isAuthenticated });
    t.after(() => own.close());
    const socket = connectSocket(Number(own.address.split(':')[1]), '127.0.0.1');
    const head = 'GET / HTTP/1.1\r\nhost: localhost\r\n';
    socket.write(`${`${head}\r\n`.repeat(11)}${head}connection: close\r\n\r\n`);
    const pages = `${await buffer(socket)}`.match(/a page/g);
    assert.deepEqual([pages?.length, listener.mock.callCount()], [overHttp1, overHttp1]);

    const session = connect(`http://${own.address}`);
    t.after(() => session.destroy());
    await once(session, 'connect');
    const streams = Array.from({ length: 12 }, () => session.request());
    await Promise.allSettled(streams.map((stream) => buffer(stream)));
    const refused = streams.filter(({ rstCode }) => rstCode === constants.NGHTTP2_REFUSED_STREAM);
    assert.deepEqual([listener.mock.callCount() - overHttp1, refused.length], [overHttp2, 12 - overHttp2]);
  });
}
