import assert from 'node:assert/strict';
import { createServer, type ServerOptions } from 'node:https';
import { describe, type TestContext, test } from 'node:test';
import {
  append,
  heartbeat,
  neverAborted,
  RecordingEvents,
} from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import type { HttpNetworkOptions } from '../../../../src/adapters/network/http/options.ts';
import { CREDENTIAL_CHECK_MS } from '../../../../src/adapters/network/http/tls.ts';
import { FakeTime } from '../../../support/fake-time.ts';
import { closeServer, listen, loopbackService, serve } from './http-fixture.ts';
import { makeCertificate } from './self-signed.ts';

const server = makeCertificate('server');
const client = makeCertificate('client');

async function serveTls(t: TestContext, options: ServerOptions): Promise<{ addr: string; handler: RecordingHandler }> {
  const handler = new RecordingHandler(2);
  handler.onMessage = ({ message, reply }) => reply(message);
  const service = loopbackService({ inbound: handler });
  const tlsServer = createServer(options, service);
  const addr = await listen(tlsServer);
  t.after(async () => {
    await service.close();
    await closeServer(tlsServer);
  });
  return { addr, handler };
}

async function openNetwork(t: TestContext, options: HttpNetworkOptions): Promise<HttpNetwork> {
  const network = new HttpNetwork(options);
  await network.open(new RecordingHandler(1));
  t.after(async () => await network.close());
  return network;
}

describe('TLS', () => {
  test('carries small and large messages', async (t) => {
    const { addr, handler } = await serveTls(t, server);
    const network = await openNetwork(t, { tls: { ca: server.cert } });
    const events = new RecordingEvents();
    const connection = network.connect({ nodeId: 2, addr, instanceId: 'instance-2' }, events);
    connection.send(heartbeat(1));
    connection.send(append(2, 1, 3 * 1024 * 1024));
    assert.equal((await events.messages.reach(2)).length, 2);
    assert.equal(handler.messages.items.length, 2);
    assert.equal((await network.handshake(addr, { signal: neverAborted() })).nodeId, 2);
  });

  test('keeps its stream while a new certificate has been written but its key has not', async (t) => {
    const { addr, handler } = await serveTls(t, server);
    const time = new FakeTime({ immediates: 'real' });
    let own = client;
    const network = await openNetwork(t, { tls: () => ({ ...own, ca: server.cert }), clock: time, timers: time });
    const events = new RecordingEvents();
    const connection = network.connect({ nodeId: 2, addr, instanceId: 'instance-2' }, events);
    connection.send(heartbeat(1));
    await events.messages.reach(1);
    own = { ...client, cert: makeCertificate('renewed').cert };
    time.tick(CREDENTIAL_CHECK_MS);
    connection.send(heartbeat(2));
    await Promise.race([events.messages.reach(2), events.unreachable.first()]);
    assert.deepEqual([events.unreachable.items, handler.admitted.items.length], [[], 1]);
  });

  test('presents a client certificate, which may change between connections', async (t) => {
    const { addr } = await serveTls(t, { ...server, ca: client.cert, requestCert: true, rejectUnauthorized: true });
    const untrusted = await openNetwork(t, { tls: { ca: server.cert } });
    await assert.rejects(untrusted.handshake(addr, { signal: neverAborted() }), { code: 'UNREACHABLE' });
    let uses = 0;
    const network = await openNetwork(t, {
      tls: () => {
        uses += 1;
        return { ca: server.cert, ...(uses === 1 ? {} : client) };
      },
    });
    await assert.rejects(network.handshake(addr, { signal: neverAborted() }), { code: 'UNREACHABLE' });
    assert.equal((await network.handshake(addr, { signal: neverAborted() })).nodeId, 2);
  });

  test('reports an unknown certificate with a remedy', async (t) => {
    const { addr } = await serveTls(t, server);
    const network = await openNetwork(t, { tls: {} });
    await assert.rejects(network.handshake(addr, { signal: neverAborted() }), {
      code: 'UNREACHABLE',
      message: /TLS verification failed.*check certificate, ca and servername/,
    });
  });

  test('fails with an explanation when only one side uses it', async (t) => {
    const { addr } = await serveTls(t, server);
    const plain = await openNetwork(t, {});
    await assert.rejects(plain.handshake(addr, { signal: neverAborted() }), { code: 'UNREACHABLE' });
    const served = await serve(new RecordingHandler(2));
    t.after(async () => await served.close());
    const encrypted = await openNetwork(t, { tls: { ca: server.cert } });
    await assert.rejects(encrypted.handshake(served.addr, { signal: neverAborted() }), {
      code: 'UNREACHABLE',
      message: /does the other side use TLS/,
    });
  });
});
