import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type Server } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import { describe, type TestContext, test } from 'node:test';
import { connect as connectTls } from 'node:tls';
import { heartbeat, RecordingEvents } from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import type { RaftServiceOptions } from '../../../../src/adapters/network/http/options.ts';
import type { RaftService } from '../../../../src/adapters/network/http/raft-service.ts';
import { ROUTES } from '../../../../src/adapters/network/http/wire.ts';
import { closeServer, listen, loopbackService, serve } from './http-fixture.ts';
import { GOOD_HEADERS, requestStream, sendBytes } from './raw-http.ts';
import { makeCertificate } from './self-signed.ts';

interface Started {
  readonly addr: string;
  readonly server: Server;
  readonly raft: RaftService;
  readonly handler: RecordingHandler;
}

/** Starts a server with the service and an application that echoes request bodies. */
async function startApp(t: TestContext, options: RaftServiceOptions = {}): Promise<Started> {
  const handler = new RecordingHandler(2);
  handler.onMessage = ({ message, reply }) => reply(message);
  const raft = loopbackService({ inbound: handler }, options);
  const server = createServer((request, response) => {
    if (raft.handles(request)) {
      raft(request, response);
    } else {
      void echo(request).then((text) => response.end(text));
    }
  });
  const addr = await listen(server);
  t.after(async () => {
    await raft.close();
    await closeServer(server);
  });
  return { addr, server, raft, handler };
}

async function echo(request: IncomingMessage): Promise<string> {
  const chunks = await request.toArray();
  return `${request.method} ${request.url} ${request.headers.connection ?? '-'} ${Buffer.concat(chunks).toString()}`;
}

async function sendHeartbeat(t: TestContext, addr: string): Promise<RecordingEvents> {
  const network = new HttpNetwork();
  t.after(async () => await network.close());
  await network.open(new RecordingHandler(1));
  const events = new RecordingEvents();
  network.connect({ nodeId: 2, addr, instanceId: 'instance-2' }, events).send(heartbeat(1));
  await events.messages.first();
  return events;
}

const H2C = 'host: localhost\r\nconnection: Upgrade, HTTP2-Settings, close\r\nupgrade: h2c\r\n';

describe('upgrades', () => {
  test('are intercepted after the first request, on a server without an upgrade listener', async (t) => {
    const { addr, server, raft } = await startApp(t);
    assert.equal(server.listenerCount('upgrade'), 0);
    await sendHeartbeat(t, addr);
    assert.equal(server.listenerCount('upgrade'), 1);
    assert.equal(raft.stats().openStreams, 1);
    await raft.close();
    assert.equal(server.listenerCount('upgrade'), 0);
  });

  test('get a 503, not a configuration error, while the service is stopping', async (t) => {
    const { addr, raft } = await startApp(t);
    await sendHeartbeat(t, addr);
    await raft.close();
    const response = await sendBytes(addr, `GET /raft${ROUTES.stream} HTTP/1.1\r\n${H2C}\r\n`);
    assert.match(response, /^HTTP\/1\.1 503 .*the node is starting or stopping/s);
  });

  test('are counted, but cause no warning, while the node is starting or stopping', async (t) => {
    const warn = t.mock.fn();
    const { addr, raft } = await startApp(t, { logger: { debug: warn, info: warn, warn, error: warn } });
    await raft.close();
    await sendBytes(addr, `GET /raft${ROUTES.stream} HTTP/1.1\r\n${H2C}\r\n`);
    assert.equal(raft.stats().rejected['not-ready'], 1);
    assert.equal(warn.mock.callCount(), 0);
  });

  test('that no listener claims are served as plain requests, before and after the service listens', async (t) => {
    const { addr } = await startApp(t);
    const bare = `GET /a HTTP/1.1\r\n${H2C}\r\n`;
    const withBody = `POST /b HTTP/1.1\r\n${H2C}content-length: 5\r\n\r\nhello`;
    const before = [await sendBytes(addr, bare), await sendBytes(addr, withBody)];
    await sendHeartbeat(t, addr);
    const after = [await sendBytes(addr, bare), await sendBytes(addr, withBody)];
    const connection = 'Upgrade, HTTP2-Settings, close';
    for (const responses of [before, after]) {
      assert.ok(responses[0]?.endsWith(`GET /a ${connection} `), responses[0]);
      assert.ok(responses[1]?.endsWith(`POST /b ${connection} hello`), responses[1]);
    }
  });

  test('that no listener claims are served as plain requests on a TLS server', async (t) => {
    const certificate = makeCertificate('x');
    const raft = loopbackService({ inbound: new RecordingHandler(2) });
    const server = createTlsServer(certificate, (request, response) => {
      void echo(request).then((text) => response.end(text));
    });
    raft.attach(server);
    const addr = await listen(server);
    t.after(async () => {
      await raft.close();
      await closeServer(server);
    });
    const socket = connectTls({ host: '127.0.0.1', port: Number(addr.split(':')[1]), ca: certificate.cert });
    socket.write(`GET /a HTTP/1.1\r\n${H2C}\r\n`);
    const response = Buffer.concat(await socket.toArray()).toString();
    assert.match(response, /GET \/a (Upgrade, )?HTTP2-Settings, close $/);
  });

  test('reach other listeners unless they are for the service', async (t) => {
    const { addr, server } = await startApp(t);
    const seen: unknown[] = [];
    server.on('upgrade', (request, socket) => {
      seen.push(request.url);
      socket.end('HTTP/1.1 101 Other\r\n\r\n');
    });
    await sendHeartbeat(t, addr);
    const response = await sendBytes(
      addr,
      'GET /ws HTTP/1.1\r\nhost: localhost\r\nconnection: Upgrade\r\nupgrade: other\r\n\r\n',
    );
    assert.match(response, /^HTTP\/1\.1 101 Other/);
    assert.deepEqual(seen, ['/ws']);
  });

  test('reach other listeners after the service has closed', async (t) => {
    const { addr, server, raft } = await startApp(t);
    server.on('upgrade', (_request, socket) => socket.end('HTTP/1.1 101 Other\r\n\r\n'));
    raft.attach(server);
    await raft.close();
    assert.match(await sendBytes(addr, `GET /ws HTTP/1.1\r\n${H2C}\r\n`), /^HTTP\/1\.1 101 Other/);
  });

  test('are not taken from a service by a closed one on the same server', async (t) => {
    const { addr, server, raft } = await startApp(t);
    const closed = loopbackService({ inbound: new RecordingHandler(2) });
    await closed.close();
    closed.attach(server);
    raft.attach(server);
    assert.equal(await requestStream(addr, GOOD_HEADERS), 101);
  });

  test('are routed to the right service when two share a server', async (t) => {
    const [two, three] = [new RecordingHandler(2), new RecordingHandler(3)];
    const services = [
      loopbackService({ inbound: two }, { prefix: '/a' }),
      loopbackService({ inbound: three }, { prefix: '/b' }),
    ];
    const server = createServer((request, response) => {
      const service = services.find((candidate) => candidate.handles(request));
      if (service === undefined) {
        void echo(request).then((text) => response.end(text));
      } else {
        service(request, response);
      }
    });
    const addr = await listen(server);
    t.after(async () => {
      for (const service of services) {
        await service.close();
      }
      await closeServer(server);
    });
    for (const [prefix, handler] of [
      ['/a', two],
      ['/b', three],
    ] as const) {
      const network = new HttpNetwork({ prefix });
      t.after(async () => await network.close());
      await network.open(new RecordingHandler(1));
      const nodeId = handler.local.nodeId;
      network
        .connect({ nodeId, addr, instanceId: `instance-${nodeId}` }, new RecordingEvents())
        .send(heartbeat(nodeId));
      assert.equal((await handler.messages.first()).from, 1);
    }
    assert.deepEqual(
      services.map((service) => service.stats().openStreams),
      [1, 1],
    );
    assert.ok((await sendBytes(addr, `GET /c HTTP/1.1\r\n${H2C}\r\n`)).includes('GET /c'));
  });

  test('are rejected above maxStreams', async (t) => {
    const handler = new RecordingHandler(2);
    const served = await serve(handler, { maxStreams: 1 });
    t.after(async () => await served.close());
    const events = new RecordingEvents();
    for (const nodeId of [4, 5]) {
      const network = new HttpNetwork();
      t.after(async () => await network.close());
      await network.open(new RecordingHandler(nodeId));
      network.connect({ nodeId: 2, addr: served.addr, instanceId: 'instance-2' }, events).send(heartbeat(nodeId));
      await Promise.race([handler.messages.reach(nodeId - 3), events.unreachable.first()]);
    }
    assert.equal(served.service.stats().openStreams, 1);
    assert.equal(served.service.stats().rejected['not-ready'], 1);
    assert.match((await events.unreachable.first()).message, /streams are already open/);
  });

  test('are closed with the service, so that the server can close', async (t) => {
    const { addr, server, raft } = await startApp(t);
    const events = await sendHeartbeat(t, addr);
    const closed = once(server, 'close');
    server.close();
    await raft.close();
    await closed;
    assert.match((await events.unreachable.first()).message, /closed/);
    assert.equal(raft.stats().openStreams, 0);
  });

  test('are closed when the target shuts down', async (t) => {
    const shutdown = new AbortController();
    const handler = new RecordingHandler(2);
    handler.onMessage = ({ message, reply }) => reply(message);
    const raft = loopbackService({ inbound: handler, shutdownSignal: shutdown.signal });
    const server = createServer(raft);
    const addr = await listen(server);
    await sendHeartbeat(t, addr);
    const closed = once(server, 'close');
    server.close();
    shutdown.abort();
    await closed;
    assert.equal(raft.stats().openStreams, 0);
  });
});
