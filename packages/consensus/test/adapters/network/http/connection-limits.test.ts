import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { type TestContext, test } from 'node:test';
import { connect as connectTls, createServer as createTlsServer } from 'node:tls';
import {
  limitConnections,
  markAuthenticated,
  UNAUTHENTICATED_BYTES_MAX,
  UNAUTHENTICATED_CONNECTIONS_MAX,
  UNAUTHENTICATED_TIMEOUT_MS,
} from '../../../../src/adapters/network/http/connection-limits.ts';
import { FakeTime } from '../../../support/fake-time.ts';
import { makeCertificate } from './self-signed.ts';

/** `open` connects, and resolves with both ends once the server has emitted `event`. */
async function start(t: TestContext, server: Server) {
  const time = new FakeTime({ immediates: 'real' });
  const count = t.mock.fn();
  // Safe: the limits use no other method of the observer.
  limitConnections(server, { timers: time, observer: { count } as never });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  const { port } = server.address() as AddressInfo;
  const open = async (event = 'connection'): Promise<{ readonly client: Socket; readonly accepted: Socket }> => {
    const target = { port, host: '127.0.0.1' };
    const client = event === 'connection' ? connect(target) : connectTls({ ...target, rejectUnauthorized: false });
    t.after(() => client.destroy());
    client.on('error', () => undefined);
    const [accepted] = await once(server, event);
    return { client, accepted: accepted.on('error', () => undefined) };
  };
  return { time, open, count };
}

test('closes connections that are not authenticated in time, before or after the TLS handshake', async (t) => {
  const { time, open } = await start(t, createTlsServer(makeCertificate('server')));
  const all = [await open(), await open('secureConnection'), await open('secureConnection')] as const;
  markAuthenticated(all[2].accepted);
  time.tick(UNAUTHENTICATED_TIMEOUT_MS - 1);
  assert.deepEqual(
    all.map(({ accepted }) => accepted.destroyed),
    [false, false, false],
  );
  time.tick(1);
  assert.deepEqual(
    all.map(({ accepted }) => accepted.destroyed),
    [true, true, false],
  );
});

test('closes a connection that sends too much before it is authenticated', async (t) => {
  const { time, open } = await start(t, createServer());
  const { client, accepted } = await open();
  client.write(Buffer.alloc(UNAUTHENTICATED_BYTES_MAX + 1));
  while (accepted.bytesRead <= UNAUTHENTICATED_BYTES_MAX) {
    await once(accepted, 'data');
  }
  time.tick(1000);
  assert.ok(accepted.destroyed);
});

test('does not count a connection as rejected if its client has closed it, as a TCP health check does', async (t) => {
  const { time, open, count } = await start(t, createServer());
  const { client, accepted } = await open();
  client.end();
  await once(accepted.resume(), 'close');
  await open();
  time.tick(UNAUTHENTICATED_TIMEOUT_MS);
  assert.deepEqual(
    count.mock.calls.map((call) => call.arguments),
    [['http.rejected.connection', 1]],
  );
});

test('makes room for a new connection by closing the oldest that is not authenticated', async (t) => {
  const { open } = await start(t, createServer());
  const all = [await open()];
  markAuthenticated(all[0]?.accepted ?? assert.fail());
  while (all.length < UNAUTHENTICATED_CONNECTIONS_MAX + 3) {
    all.push(await open());
  }
  assert.deepEqual(
    all.flatMap(({ accepted }, index) => (accepted.destroyed ? [index] : [])),
    [1, 2],
  );
});
