import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { bulkRequest, RecordingEvents } from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import { IndeterminateError } from '../../../../src/base/errors.ts';
import { listen, loopbackService, serve } from './http-fixture.ts';
import { call, GOOD_HEADERS, requestStream } from './raw-http.ts';

test('leaves no timer or socket that keeps the process alive after close', async () => {
  const script = fileURLToPath(new URL('fixtures/exits-by-itself.ts', import.meta.url));
  const { stdout } = await promisify(execFile)(process.execPath, [...process.execArgv, script], { timeout: 20_000 });
  assert.equal(stdout, 'closed\n');
});

test('closes the service and the server while a snapshot installation hangs', async (t) => {
  const inbound = new RecordingHandler(2);
  const installing = Promise.withResolvers<void>();
  inbound.onRequest = () => installing.resolve();
  const stopping = new AbortController();
  const service = loopbackService({ inbound, shutdownSignal: stopping.signal });
  const server = createServer(service);
  const peer = { nodeId: 2, addr: await listen(server), instanceId: 'instance-2' };
  const network = new HttpNetwork();
  t.after(() => network.close());
  await network.open(new RecordingHandler(1));
  const sent = network
    .connect(peer, new RecordingEvents())
    .request(bulkRequest(new Uint8Array(8)), { signal: t.signal });
  await installing.promise;

  stopping.abort();
  await Promise.all([service.close(), server[Symbol.asyncDispose](), assert.rejects(sent, IndeterminateError)]);
});

test('a closed service accepts no handshake and no stream while its server keeps running', async (t) => {
  const { addr, server, service, close } = await serve(new RecordingHandler(2));
  t.after(close);
  service.attach(server);
  await service.close();
  assert.deepEqual([(await call(addr)).status, await requestStream(addr, GOOD_HEADERS)], [503, 503]);
});
