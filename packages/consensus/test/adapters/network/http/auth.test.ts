/** Secure by default: without a token or a certificate, nodes connect only over loopback. */

import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { createServer, type Server } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import type { Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { describe, type TestContext, test } from 'node:test';
import { connect as connectTls, type PeerCertificate } from 'node:tls';
import { heartbeat, neverAborted, RecordingEvents } from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { identifyByAltName } from '../../../../src/adapters/network/http/auth.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import type { HttpNetworkOptions, RaftServiceOptions } from '../../../../src/adapters/network/http/options.ts';
import { type RaftService, raftService } from '../../../../src/adapters/network/http/raft-service.ts';
import { PING_METHOD } from '../../../../src/adapters/network/http/wire.ts';
import { ConfigError } from '../../../../src/base/errors.ts';
import { clientId } from '../../../../src/base/ports/network.ts';
import type { Logger } from '../../../../src/base/ports/telemetry.ts';
import { withTuning } from '../../../../src/base/tuning.ts';
import { FakeTime } from '../../../support/fake-time.ts';
import { closeServer, listen, loopbackService } from './http-fixture.ts';
import { call, GOOD_HEADERS, headerLines, sendBytes } from './raw-http.ts';
import { makeCertificate } from './self-signed.ts';
import { pretendServersRemote } from './token-servers.ts';

interface Started {
  readonly addr: string;
  readonly raft: RaftService;
  readonly handler: RecordingHandler;
}

async function start(
  t: TestContext,
  options: RaftServiceOptions,
  makeServer: (raft: RaftService) => Server = createServer,
): Promise<Started> {
  const handler = new RecordingHandler(2);
  handler.onMessage = ({ message, reply }) => reply(message);
  const raft = loopbackService({ inbound: handler }, options);
  const server = makeServer(raft);
  t.after(async () => {
    await raft.close();
    await closeServer(server);
  });
  return { addr: await listen(server), raft, handler };
}

async function openNetwork(t: TestContext, options: HttpNetworkOptions, nodeId = 1): Promise<HttpNetwork> {
  const network = new HttpNetwork(options);
  t.after(async () => await network.close());
  await network.open(new RecordingHandler(nodeId));
  return network;
}

async function handshake(network: HttpNetwork, addr: string): Promise<number> {
  return (await network.handshake(addr, { signal: neverAborted() })).nodeId;
}

/** Makes a loopback connection appear remote, because the tests send nothing beyond this machine. */
function pretendRemote(socket: Socket): void {
  Object.defineProperty(socket, 'remoteAddress', { value: '10.0.0.7' });
}

function remoteServer(raft: RaftService): Server {
  return createServer(raft).prependListener('connection', pretendRemote);
}

const UPGRADE = { ...GOOD_HEADERS, host: 'localhost', connection: 'Upgrade', upgrade: 'zlayer-consensus' };

/** A logger that records its warnings as JSON. */
function recordingLogger(): { readonly logger: Logger; readonly lines: string[] } {
  const lines: string[] = [];
  const ignore = (): void => undefined;
  const warn = (fields: object): void => {
    lines.push(JSON.stringify(fields));
  };
  return { lines, logger: { debug: ignore, info: ignore, error: ignore, warn } };
}

describe('without a token or certificates', () => {
  test('a service accepts only loopback callers, and rejects those forwarded by a local proxy', async (t) => {
    const { logger, lines } = recordingLogger();
    const remote = await start(t, { logger }, remoteServer);
    const { status, headers, body } = await call(remote.addr);
    assert.equal(status, 401);
    assert.deepEqual(
      Object.keys(headers).filter((name) => name.startsWith('x-zlayer')),
      [],
    );
    assert.equal(JSON.parse(body.toString()).message, 'a valid credential is required');
    assert.match(
      lines.join(),
      /cannot authenticate a caller on another machine: set an authToken .*allowUnauthenticated/,
    );
    const local = await start(t, {});
    assert.equal((await call(local.addr)).status, 200);
    for (const name of ['forwarded', 'x-forwarded-for', 'via']) {
      assert.equal((await call(local.addr, { headers: { ...GOOD_HEADERS, [name]: 'x' } })).status, 401, name);
      const upgrade = headerLines({ ...UPGRADE, [name]: 'x' });
      assert.match(
        await sendBytes(local.addr, `GET /raft/stream HTTP/1.1\r\n${upgrade}\r\n`),
        /^HTTP\/1\.1 401 /,
        name,
      );
    }
  });

  test('a network connects only to loopback, and sends nothing before checking', async (t) => {
    const { addr, handler } = await start(t, {});
    pretendServersRemote(t);
    const closed = await openNetwork(t, {});
    await assert.rejects(handshake(closed, addr), {
      code: 'UNAUTHENTICATED',
      message: /cannot authenticate a server on another machine: set an authToken on every node \(in startNode,/,
    });
    assert.equal(handler.admitted.items.length + handler.refused.items.length, 0);
    assert.equal(await handshake(await openNetwork(t, { allowUnauthenticated: true }), addr), 2);
    const token = { authToken: 'the-cluster-secret' };
    assert.equal(await handshake(await openNetwork(t, token), (await start(t, token)).addr), 2);
  });

  test('allowUnauthenticated accepts remote callers', async (t) => {
    const { addr } = await start(t, { allowUnauthenticated: true }, remoteServer);
    assert.equal((await call(addr)).status, 200);
  });

  test('a service rejects a foreign Host or Origin', async (t) => {
    const { addr } = await start(t, { allowedHosts: ['Node-1'] });
    for (const [headers, status] of [
      [{ host: 'page.example:9000' }, 401],
      [{ host: 'localhost:9000', origin: 'http://page.example:9000' }, 401],
      [{ host: 'localhost:9000', origin: 'null' }, 401],
      [{ host: 'localhost:9000', origin: 'http://localhost:9000' }, 200],
      [{ host: '[::1]:9000' }, 200],
      [{ host: 'node-1:9000' }, 200],
    ] as const) {
      assert.equal(
        (await call(addr, { headers: { ...GOOD_HEADERS, ...headers } })).status,
        status,
        JSON.stringify(headers),
      );
    }
  });
});

describe('a token', () => {
  test('that is undefined or invalid fails at startup instead of disabling authentication', () => {
    for (const authToken of [undefined, null, 5, {}, [], '', [undefined]]) {
      // Plain JavaScript callers can pass any of these.
      const options = { authToken } as unknown as HttpNetworkOptions & RaftServiceOptions;
      assert.throws(() => new HttpNetwork(options), ConfigError, String(authToken));
      assert.throws(() => raftService({ inbound: null }, options), ConfigError, String(authToken));
    }
    assert.throws(
      () => new HttpNetwork({ authToken: undefined } as never),
      /authToken = undefined: .*is the variable set/,
    );
  });

  test('function that fails causes a 503 that reveals no details', async (t) => {
    const responses: (() => string)[] = [
      () => {
        throw new Error('ENOENT: /run/secrets/token');
      },
      () => undefined as never,
    ];
    for (const authToken of responses) {
      let read = (): string => 'the-cluster-secret';
      const { addr } = await start(t, { authToken: () => read() });
      read = authToken;
      const { status, headers, body } = await call(addr, { headers: { ...GOOD_HEADERS, authorization: 'Bearer x' } });
      assert.equal(status, 503);
      assert.equal(headers['x-zlayer-protocol'], undefined);
      assert.doesNotMatch(body.toString(), /secrets|authToken/);
    }
  });

  test('that is revoked closes its streams, and the peer reconnects with the new token', async (t) => {
    const time = new FakeTime({ immediates: 'real' });
    let accepted: () => readonly string[] = () => ['the-old-cluster-secret', 'the-new-cluster-secret'];
    const { addr, raft } = await start(t, { authToken: () => accepted(), clock: time, timers: time });
    let shown = 'the-old-cluster-secret';
    const network = await openNetwork(t, withTuning({ authToken: () => shown, backoffMinMs: 1, backoffMaxMs: 1 }));
    const events = new RecordingEvents();
    const connection = network.connect({ nodeId: 2, addr, instanceId: 'instance-2' }, events);
    const beat = async (round: number): Promise<void> => {
      connection.send(heartbeat(round));
      await events.messages.reach(round);
    };
    await beat(1);
    accepted = () => {
      throw new Error('the file is temporarily missing');
    };
    time.tick(1000);
    await beat(2);
    accepted = () => ['the-new-cluster-secret'];
    shown = 'the-new-cluster-secret';
    time.tick(1000);
    connection.send(heartbeat(3));
    assert.match(
      (await events.unreachable.first()).message,
      /credential that opened this stream is no longer accepted/,
    );
    await beat(3);
    assert.equal(raft.stats().openStreams, 1);
  });

  test("that can no longer be read closes a client's streams", async (t) => {
    const time = new FakeTime({ immediates: 'real' });
    const authToken = 'the-token-of-a-client';
    let read = (): string => authToken;
    const credentials = { orders: { role: 'write', token: () => read() } } as const;
    const { addr, raft } = await start(t, { credentials, clock: time, timers: time });
    const network = await openNetwork(t, { authToken }, clientId(0.5));
    const connection = network.connect({ nodeId: 2, addr, instanceId: 'instance-2' }, new RecordingEvents());
    const ping = { method: PING_METHOD, body: new Uint8Array(0), timeoutMs: 60_000, isUrgent: false };
    await connection.request(ping, { signal: t.signal });
    time.tick(1000);
    assert.equal(raft.stats().openStreams, 1);
    read = () => assert.fail('the file was deleted');
    time.tick(1000);
    assert.equal(raft.stats().openStreams, 0);
  });
});

describe('a certificate', () => {
  const two = makeCertificate('two', 'zlayer-consensus:/suite/2');
  const one = makeCertificate('one', 'zlayer-consensus:/suite/1');
  const three = makeCertificate('three', 'zlayer-consensus:/suite/3');
  const foreign = makeCertificate('foreign', 'zlayer-consensus:/other/1');
  const nameless = makeCertificate('nameless');
  const application = makeCertificate('application', 'spiffe://example/application', { isClientOnly: true });
  // Each certificate is self-signed. Trusting all of them simulates a common CA.
  const ca = [one, two, three, foreign, nameless, application].map(({ cert }) => cert);

  async function startTls(t: TestContext, options: RaftServiceOptions = {}, own = two): Promise<Started> {
    return await start(t, options, (raft) => {
      const server = createTlsServer({ ...own, ca, requestCert: true, rejectUnauthorized: true }, raft);
      return server.prependListener('secureConnection', pretendRemote);
    });
  }

  test('authenticates a caller only as the node and cluster that it names', async (t) => {
    const { addr, handler } = await startTls(t);
    const good = await openNetwork(t, { tls: { ...one, ca } });
    assert.equal(await handshake(good, addr), 2);
    const events = new RecordingEvents();
    good.connect({ nodeId: 2, addr, instanceId: 'instance-2' }, events).send(heartbeat(1));
    await events.messages.first();
    const cases = [
      [three, 'node', /issued to node 3 of the cluster "suite", not to node 1/],
      [foreign, 'cluster', /issued to node 1 of the cluster "other", but this cluster is "suite"/],
    ] as const;
    for (const [certificate, reason, message] of cases) {
      const network = await openNetwork(t, { tls: { ...certificate, ca } });
      const refused = new RecordingEvents();
      network.connect({ nodeId: 2, addr, instanceId: 'instance-2' }, refused).send(heartbeat(1));
      const error = await refused.unreachable.first();
      assert.match(error.message, message);
      assert.equal('reason' in error && error.reason, reason);
    }
    const unnamed = await openNetwork(t, { tls: { ...nameless, ca } });
    await assert.rejects(handshake(unnamed, addr), { code: 'UNAUTHENTICATED' });
    assert.equal(handler.messages.items.length, 1);
  });

  test('from an unknown CA is rejected, and the log gives the reason', async (t) => {
    const { logger, lines } = recordingLogger();
    const { addr } = await start(t, { logger }, (raft) => {
      const server = createTlsServer({ ...two, ca: one.cert, requestCert: true, rejectUnauthorized: false }, raft);
      return server.prependListener('secureConnection', pretendRemote);
    });
    assert.equal(await handshake(await openNetwork(t, { tls: { ...one, ca } }), addr), 2);
    const untrusted = await openNetwork(t, { tls: { ...three, ca } });
    await assert.rejects(handshake(untrusted, addr), { code: 'UNAUTHENTICATED' });
    assert.match(lines.join(), /cannot authenticate a caller on another machine \(\w*CERT\w*\)/);
  });

  test("of a node is accepted while a client's token cannot be read", async (t) => {
    let read = (): string => 'the-token-of-a-client';
    const { addr } = await startTls(t, { credentials: { orders: { role: 'write', token: () => read() } } });
    read = () => assert.fail('the file was deleted');
    assert.equal(await handshake(await openNetwork(t, { tls: { ...one, ca } }), addr), 2);
  });

  /** Returns a function that resolves with the status of a handshake of node 1. Later calls resume the first session. */
  function resumingCaller(addr: string, certificate: object, extra: object = {}): () => Promise<number> {
    const headers = { ...GOOD_HEADERS, host: 'localhost', 'x-zlayer-call-back': addr, ...extra };
    let first: Buffer | undefined;
    return async () => {
      const session = first;
      const socket = connectTls({ ...certificate, ca, port: Number(addr.split(':')[1]), host: '127.0.0.1', session });
      socket.on('session', (issued: Buffer) => {
        first ??= issued;
      });
      await once(socket, 'secureConnect');
      assert.equal(socket.isSessionReused(), session !== undefined);
      socket.write(`POST /raft/handshake HTTP/1.1\r\n${headerLines(headers)}\r\n`);
      const [, status] = (await text(socket)).split(' ');
      assert.ok(first !== undefined);
      return Number(status);
    };
  }

  test('restricts the holder of the authToken in a resumed session too', async (t) => {
    const authToken = 'the-cluster-secret';
    const { addr } = await startTls(t, { authToken, credentials: { a: { role: 'read', certificate: 'nameless' } } });
    for (const [certificate, status] of [
      [one, 200],
      [three, 409],
      [application, 403],
      [nameless, 403],
    ] as const) {
      const ask = resumingCaller(addr, certificate, { authorization: `Bearer ${authToken}` });
      assert.deepEqual([await ask(), await ask()], [status, status]);
    }
  });

  test('is rejected in a resumed session if it was never verified, or has expired since', async (t) => {
    const { addr } = await start(t, {}, (raft) => {
      const server = createTlsServer({ ...two, ca: one.cert, requestCert: true, rejectUnauthorized: false }, raft);
      return server.prependListener('secureConnection', pretendRemote);
    });
    for (const unverified of [{}, makeCertificate('other', 'zlayer-consensus:/suite/1')]) {
      const ask = resumingCaller(addr, unverified);
      assert.deepEqual([await ask(), await ask()], [401, 401]);
    }
    const ask = resumingCaller(addr, one);
    assert.deepEqual([await ask(), await ask()], [200, 200]);
    t.mock.timers.enable({ apis: ['Date'], now: Date.parse(new X509Certificate(one.cert).validTo) + 1 });
    assert.equal(await ask(), 401);
  });

  test('authenticates the server', async (t) => {
    const network = await openNetwork(t, { tls: { ...one, ca } });
    const impostor = await startTls(t, {}, three);
    await assert.rejects(handshake(network, impostor.addr), {
      code: 'PEER_REFUSED',
      message: /issued to node 3 of the cluster "suite", not to node 2/,
    });
    const elsewhere = await startTls(t, {}, foreign);
    await assert.rejects(handshake(network, elsewhere.addr), { code: 'PEER_REFUSED', message: /cluster "other"/ });
  });

  test('can be mapped to a node by a custom identifyCertificate', async (t) => {
    const identifyCertificate = ({ subject }: PeerCertificate): { clusterName: string; nodeId: number } => ({
      clusterName: 'suite',
      nodeId: String(subject.CN) === 'nameless' ? 1 : 2,
    });
    const { addr } = await startTls(t, { identifyCertificate });
    assert.equal(await handshake(await openNetwork(t, { identifyCertificate, tls: { ...nameless, ca } }), addr), 2);
  });

  test('is identified by its alternative names, and look-alike names are ignored', () => {
    const nodeIn = (subjectaltname: string): unknown => identifyByAltName({ subjectaltname } as PeerCertificate);
    const good = { clusterName: 'my orders', nodeId: 12 };
    assert.deepEqual(nodeIn('URI:zlayer-consensus:/my%20orders/12'), good);
    assert.deepEqual(nodeIn('DNS:a, IP Address:0:0:0:0:0:0:0:1, URI:zlayer-consensus:/my%20orders/12, DNS:b'), good);
    for (const bad of [
      '',
      'DNS:zlayer-consensus:/orders/1',
      'URI:zlayer-consensus:/orders/0',
      'URI:zlayer-consensus:/orders/1x',
      'URI:zlayer-consensus:/a/b/1',
      'URI:"http://x/, URI:zlayer-consensus:/orders/1, x"',
      'URI:"http://x/\\", URI:zlayer-consensus:/orders/1, x"',
    ]) {
      assert.equal(nodeIn(bad), null, bad);
    }
  });
});

test('treats a connection that was reset before its address was read as lost, not as unauthenticated', async (t) => {
  const { addr } = await start(t, {});
  const network = await openNetwork(t, {});
  const loseAddress = (message: unknown): void =>
    void Object.defineProperty(Object(message).socket, 'remoteAddress', { value: undefined });
  subscribe('net.client.socket', loseAddress);
  t.after(() => unsubscribe('net.client.socket', loseAddress));
  await assert.rejects(handshake(network, addr), { code: 'UNREACHABLE' });
  unsubscribe('net.client.socket', loseAddress);
  assert.equal(await handshake(network, addr), 2);
});
