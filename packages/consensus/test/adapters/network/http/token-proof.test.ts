/** Nodes and clients prove their token, and never send it. */
import assert from 'node:assert/strict';
import { createServer, type RequestListener } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import { describe, type TestContext, test } from 'node:test';
import { neverAborted, RecordingEvents } from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import type { HttpNetworkOptions, RaftServiceOptions } from '../../../../src/adapters/network/http/options.ts';
import { NONCES_MAX, ProofChecker, provedTokenId } from '../../../../src/adapters/network/http/proof-server.ts';
import { raftService } from '../../../../src/adapters/network/http/raft-service.ts';
import { requestProof, toAuthorization, tokenIdOf } from '../../../../src/adapters/network/http/token-proof.ts';
import { PING_METHOD } from '../../../../src/adapters/network/http/wire.ts';
import { serve } from './http-fixture.ts';
import { startTcpProxy } from './proxies.ts';
import { call, GOOD_HEADERS, headerLines, requestStream, sendBytes } from './raw-http.ts';
import { makeCertificate } from './self-signed.ts';
import { asBearerOnly, type Balancer, pretendServersRemote, serveFor, startBalancer } from './token-servers.ts';

const authToken = 'the-cluster-secret';
const HELLO = toAuthorization([tokenIdOf(authToken), 'nonce']);

async function startNode(t: TestContext, nodeId = 2, options: RaftServiceOptions = { authToken }) {
  const handler = new RecordingHandler(nodeId);
  const served = await serve(handler, options);
  t.after(() => served.close());
  return { ...served, handler };
}

async function openNetwork(t: TestContext, options: HttpNetworkOptions = {}) {
  const network = new HttpNetwork({ authToken, ...options });
  t.after(() => network.close());
  await network.open(new RecordingHandler(1), {});
  const connect = (addr: string) => {
    const connection = network.connect({ nodeId: 2, addr, instanceId: 'instance-2' }, new RecordingEvents());
    const request = { method: PING_METHOD, body: new Uint8Array(0), timeoutMs: 60_000, isUrgent: true };
    return async () => (await connection.request(request, { signal: neverAborted() })).type;
  };
  const caller = { nodeId: 1, instanceId: 'instance-1', addr: '127.0.0.1:1' };
  return {
    connect,
    /** Opens a stream to node 2, and makes a call on it. */
    ping: (addr: string) => connect(addr)(),
    handshake: (addr: string) => network.handshake(addr, { signal: neverAborted(), caller }),
  };
}

function hasToken({ seen }: Pick<Balancer, 'seen'>): boolean {
  return JSON.stringify(seen).includes(authToken);
}

describe('the proof of a token', () => {
  test('opens a stream with four requests on two connections, none with the token or counted as rejected', async (t) => {
    const { addr, service } = await startNode(t);
    const balancer = await startBalancer(t, [addr]);
    const proxy = await startTcpProxy(addr);
    t.after(() => proxy.close());
    const { ping } = await openNetwork(t);
    assert.deepEqual([await ping(balancer.addr), await ping(proxy.addr)], ['ok', 'ok']);
    assert.deepEqual([balancer.seen.length, proxy.connections(), hasToken(balancer)], [4, 2, false]);
    assert.equal(service.stats().rejected.unauthenticated, 0);
  });

  test('passes a balancer that sends each request to another node, and nothing recorded there works again', async (t) => {
    const nodes = [await startNode(t), await startNode(t), await startNode(t)];
    const addresses = nodes.map(({ addr }) => addr);
    const balancer = await startBalancer(t, addresses);
    assert.equal(await (await openNetwork(t)).ping(balancer.addr), 'ok');
    assert.equal(balancer.seen.length, 8);
    for (const addr of addresses) {
      for (const { method, path, ...recorded } of balancer.seen) {
        const headers = recorded.headers as Record<string, string>;
        const isUpgrade = path === '/raft/stream';
        const status = isUpgrade
          ? await requestStream(addr, headers)
          : (await call(addr, { method, path, headers })).status;
        assert.equal(status, 401);
      }
    }
  });

  test('passes a node behind a balancer that has not read the token yet', async (t) => {
    const behind = await startNode(t, 2, { authToken: 'the-previous-secret' });
    const current = await startNode(t);
    const balancer = await startBalancer(t, [current.addr, behind.addr, current.addr]);
    assert.equal(await (await openNetwork(t)).ping(balancer.addr), 'ok');
    assert.deepEqual([balancer.seen.length, hasToken(balancer)], [6, false]);
  });

  test('works with any token that the node accepts, and names tokens that differ', async (t) => {
    const { addr, service } = await startNode(t, 2, { authToken: ['the-previous-secret', authToken] });
    assert.equal(await (await openNetwork(t, { authToken: [authToken, 'the-future-secret'] })).ping(addr), 'ok');
    const balancer = await startBalancer(t, [addr]);
    const stranger = await openNetwork(t, { authToken: 'the-future-secret' });
    await assert.rejects(stranger.ping(balancer.addr), { code: 'UNAUTHENTICATED', message: /the tokens differ/ });
    assert.deepEqual([balancer.seen.length, service.stats().rejected.unauthenticated], [1, 1]);
  });

  test('is not served by a node that a relay has chosen instead of the addressed one', async (t) => {
    const other = await startNode(t, 3);
    const relay = await startBalancer(t, [other.addr]);
    const { ping } = await openNetwork(t);
    await assert.rejects(ping(relay.addr), { code: 'PEER_REFUSED', reason: 'node' });
    relay.alter = ({ path, headers }) => {
      if (path === '/raft/stream') {
        Object.assign(headers, { 'x-zlayer-to': '3', 'x-zlayer-to-instance': 'instance-3' });
      }
    };
    await assert.rejects(ping(relay.addr), { code: 'UNAUTHENTICATED' });
    assert.equal(other.handler.admitted.items.length, 0);
  });

  test('does not get a relay the members from a node other than the addressed one', async (t) => {
    const addresses = ['member-1.example:9000'];
    for (const nodeId of [2, 3]) {
      const { addr, handler } = await startNode(t, nodeId);
      const response = { ...handler.handshakeResponse(), addresses };
      t.mock.method(handler, 'handshakeResponse', () => response);
      const relay = await startBalancer(t, [addr]);
      const alterResponse = t.mock.method(relay, 'alterResponse');
      await Promise.allSettled([(await openNetwork(t)).ping(relay.addr)]);
      const received = alterResponse.mock.calls.map(({ result }) => String(result)).join();
      assert.equal(received.includes('member-1.example'), nodeId === 2);
    }
  });

  test('covers the path and the address of a call back', async (t) => {
    const relay = await startBalancer(t, [(await startNode(t)).addr]);
    const { handshake } = await openNetwork(t);
    relay.alter = ({ headers }) => void Object.assign(headers, { 'x-zlayer-call-back': '127.0.0.1%3A2' });
    await assert.rejects(handshake(relay.addr), { code: 'UNAUTHENTICATED' });
    relay.alter = (passed) => void Object.assign(passed, { path: '/raft/stream' });
    await assert.rejects(handshake(relay.addr), { code: 'UNAUTHENTICATED' });
  });

  test("covers the node's response", async (t) => {
    const relay = await startBalancer(t, [(await startNode(t)).addr]);
    relay.alterResponse = (body) => Buffer.from(body).reverse();
    await assert.rejects((await openNetwork(t)).ping(relay.addr), { code: 'UNREACHABLE', message: /did not prove/ });
  });
});

describe('a server without the token', () => {
  const node = { 'x-zlayer-protocol': '6-7' };
  const refusal = JSON.stringify({ code: 'UNAUTHENTICATED', message: 'no', details: {} });
  const superseded = JSON.stringify({ code: 'PEER_REFUSED', message: 'no', details: { reason: 'superseded' } });
  const cases: Record<string, readonly [number, Record<string, string>, string, RegExp]> = {
    'an unrelated server': [404, {}, '', /no Raft endpoint/],
    'a server that accepts everything': [200, {}, '', /did not prove/],
    'a server that asks for a bearer token': [401, { 'www-authenticate': 'Bearer' }, refusal, /the tokens differ/],
    'a server that imitates a handshake': [200, node, '', /did not prove/],
    'a server that imitates a refusal': [409, node, superseded, /not a node/],
    'a server that imitates a challenge': [401, { 'x-zlayer-proof': 'nonce.proof' }, '', /did not prove/],
    'a node without a token': [200, { ...node, 'x-zlayer-proof': 'refused' }, '', /has no token.*allowUnauthenticated/],
  };
  for (const [name, [status, headers, body, message]] of Object.entries(cases)) {
    test(`gets only a hello: ${name}`, async (t) => {
      pretendServersRemote(t);
      const seen: object[] = [];
      const respond: RequestListener = (request, response) => {
        seen.push(request.headers);
        response.writeHead(status, headers).end(body);
      };
      await assert.rejects((await openNetwork(t)).handshake(await serveFor(t, createServer(respond))), { message });
      assert.equal(seen.length, 1);
      assert.doesNotMatch(JSON.stringify(seen), /the-cluster-secret|instance-1/);
    });
  }

  test('cannot repeat a recorded challenge, or make up an error after it has relayed one', async (t) => {
    const { addr } = await startNode(t);
    let recorded: string | null = null;
    const respond: RequestListener = async ({ headers: { authorization = '' } }, response) => {
      if (authorization.split('.').length > 2) {
        response.writeHead(409, node).end(superseded);
        return;
      }
      recorded ??= String((await call(addr, { headers: { authorization } })).headers['x-zlayer-proof']);
      response.writeHead(401, { 'x-zlayer-proof': recorded }).end();
    };
    const wrong = await serveFor(t, createServer(respond));
    const { ping } = await openNetwork(t);
    await assert.rejects(ping(wrong), { code: 'UNREACHABLE', message: /not a node \(HTTP 409\)/ });
    await assert.rejects(ping(wrong), { code: 'UNREACHABLE', message: /did not prove/ });
  });

  test('is not sent the token on loopback, although it responds like a node that wants a bearer token', async (t) => {
    const balancer = Object.assign(await startBalancer(t, [(await startNode(t)).addr]), { alter: asBearerOnly });
    await assert.rejects((await openNetwork(t)).ping(balancer.addr), { code: 'UNAUTHENTICATED' });
    assert.deepEqual([balancer.seen.length, hasToken(balancer)], [1, false]);
  });

  test('is called over TLS only if its certificate was verified', async (t) => {
    const certificate = makeCertificate('node');
    const service = raftService({ inbound: new RecordingHandler(2) }, { allowUnauthenticated: true });
    t.after(() => service.close());
    const server = createTlsServer(certificate, service);
    server.on('secureConnection', () => service.attach(server));
    const addr = await serveFor(t, server);
    pretendServersRemote(t);
    const unverified = await openNetwork(t, { tls: { rejectUnauthorized: false } });
    await assert.rejects(unverified.ping(addr), { message: /has no token/ });
    assert.equal(await (await openNetwork(t, { tls: { ca: certificate.cert } })).ping(addr), 'ok');
  });

  test('is called without the token on loopback, if it is a node that admits the caller', async (t) => {
    const balancer = await startBalancer(t, [(await startNode(t, 2, {})).addr]);
    assert.equal(await (await openNetwork(t)).ping(balancer.addr), 'ok');
    assert.equal(hasToken(balancer), false);
  });
});

describe('a caller that knows only the ID of a token', () => {
  test('is not admitted, and cannot keep its connection open with further hellos', async (t) => {
    const { addr } = await startNode(t);
    const headers = headerLines({ ...GOOD_HEADERS, host: 'localhost', authorization: HELLO, 'content-length': '0' });
    const received = await sendBytes(addr, `POST /raft/handshake HTTP/1.1\r\n${headers}\r\n`.repeat(5));
    assert.deepEqual(received.match(/HTTP\/1\.1 \d+/g), ['HTTP/1.1 401', 'HTTP/1.1 401']);
    assert.doesNotMatch(received, /x-zlayer-protocol/);
  });

  test("cannot send the node's proof back as its own", async (t) => {
    const { addr } = await startNode(t);
    const { headers } = await call(addr, { headers: { authorization: HELLO } });
    const authorization = `${HELLO}.${headers['x-zlayer-proof']}`;
    assert.equal((await call(addr, { headers: { ...GOOD_HEADERS, authorization } })).status, 401);
  });

  test('makes a node keep a limited number of nonces, for a limited time', () => {
    let nowMs = 0;
    const checker = new ProofChecker(() => authToken, { nowMs: () => nowMs });
    const requestWith = (authorization: string) => Object({ method: 'GET', socket: {}, headers: { authorization } });
    const issue = (): string => checker.check(requestWith(HELLO), '/')?.headers['x-zlayer-proof']?.split('.')[0] ?? '';
    const isAccepted = (serverNonce = ''): boolean => {
      const exchange = { token: authToken, callerNonce: 'nonce', serverNonce };
      const proof = requestProof(exchange, { method: 'GET', route: '/', headers: {} });
      const request = requestWith(`${HELLO}.${serverNonce}.${proof}`);
      return checker.check(request, '/') === null && provedTokenId(request) !== null;
    };
    const [oldest, second, third] = Array.from({ length: NONCES_MAX + 1 }, issue);
    assert.deepEqual([oldest, second, second].map(isAccepted), [false, true, false]);
    nowMs = 10_001;
    assert.equal(isAccepted(third), false);
  });
});
