/** The network must never crash the process. An uncaught error fails these tests. */
import assert from 'node:assert/strict';
import { createServer, type RequestListener } from 'node:http';
import { describe, type TestContext, test } from 'node:test';
import { heartbeat, RecordingEvents } from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import type { RaftService } from '../../../../src/adapters/network/http/raft-service.ts';
import { closeServer, listen, loopbackService, serve } from './http-fixture.ts';
import { call, GOOD_HEADERS, headerLines, sendBytes } from './raw-http.ts';

async function startApp(t: TestContext, app: (raft: RaftService) => RequestListener): Promise<string> {
  const raft = loopbackService({ inbound: new RecordingHandler(2) });
  const server = createServer(app(raft));
  t.after(async () => {
    await raft.close();
    await closeServer(server);
  });
  return await listen(server);
}

describe('the service', () => {
  test('ignores a request that middleware has already responded to', async (t) => {
    const addr = await startApp(t, (raft) => (request, response) => {
      response.writeHead(503).end('it took too long');
      raft(request, response);
    });
    for (const path of ['/raft/handshake', '/raft/stream', '/elsewhere']) {
      const { status, body } = await call(addr, { path });
      assert.deepEqual([status, body.toString()], [503, 'it took too long']);
    }
  });

  test('ignores a request whose response middleware has started', async (t) => {
    const addr = await startApp(t, (raft) => (request, response) => {
      response.write('it took ');
      raft(request, response);
      response.end('too long');
    });
    assert.equal((await call(addr)).body.toString(), 'it took too long');
  });

  test('survives a node whose handler always throws', async (t) => {
    const handler = new RecordingHandler(2);
    const fail = (): never => {
      throw new TypeError('out of order');
    };
    const served = await serve(handler);
    t.after(async () => await served.close());
    await call(served.addr);
    const upgrade = { ...GOOD_HEADERS, host: 'localhost', connection: 'Upgrade', upgrade: 'zlayer-consensus' };
    const open = async (): Promise<string> =>
      await sendBytes(served.addr, `GET /raft/stream HTTP/1.1\r\n${headerLines(upgrade)}\r\n`);
    handler.identity = fail;
    handler.handshakeResponse = fail;
    assert.equal((await call(served.addr)).status, 500);
    handler.admit = fail;
    assert.equal((await call(served.addr)).status, 500);
    assert.match(await open(), /^HTTP\/1\.1 500 /);
  });
});

test('closes the connection and reports the error when the node throws on a reply', async (t) => {
  const handler = new RecordingHandler(2);
  handler.onMessage = ({ message, reply }) => reply(message);
  const served = await serve(handler);
  const network = new HttpNetwork();
  t.after(async () => {
    await network.close();
    await served.close();
  });
  await network.open(new RecordingHandler(1));
  const events = new RecordingEvents();
  events.onMessage = () => {
    throw new TypeError('out of order');
  };
  network.connect({ nodeId: 2, addr: served.addr, instanceId: 'instance-2' }, events).send(heartbeat(1));
  assert.match((await events.unreachable.first()).message, /out of order/);
});
