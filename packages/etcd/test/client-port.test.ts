import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { type ClientHttp2Session, connect } from 'node:http2';
import { connect as connectSocket } from 'node:net';
import { platform } from 'node:process';
import { buffer } from 'node:stream/consumers';
import { after, before, describe, test } from 'node:test';
import { type ClientPort, openClientPort } from '../src/rpc/client-port.ts';
import type { Accept } from '../src/rpc/http2-stream.ts';

describe('a port for clients', () => {
  let port: ClientPort;
  let session: ClientHttp2Session;
  let gone = 0;

  /** Sends back the body, and as the last header what the client said in one of its own. */
  const answer: Accept = (stream, headers) => {
    stream.sendHeaders({ ':status': 200 });
    return {
      onData: (bytes) => stream.sendData(bytes),
      onEnd: () => stream.end({ echo: headers['said'] }),
      onGone: () => {
        gone += 1;
      },
    };
  };

  before(async () => {
    port = await openClientPort({ host: '127.0.0.1', port: 0 }, answer, (_request, response) => response.end('a page'));
    // Small windows: what is sent has to wait for them again and again.
    session = connect(`http://${port.address}`, { settings: { initialWindowSize: 1000 } });
  });
  after(() => {
    session.destroy();
    port.close();
  });

  async function echo(body: Buffer, said: string): Promise<{ readonly body: Buffer; readonly said: unknown }> {
    const request = session.request({ ':method': 'POST', ':path': '/', said });
    request.end(body);
    const trailers = once(request, 'trailers');
    const received = await buffer(request);
    return { body: received, said: (await trailers)[0].echo };
  }

  test('carries bodies of any size, many at a time', async () => {
    const all = ['a', 'b', 'c', 'd'].map(async (said, index) => {
      const body = Buffer.alloc(index * 70_000, said);
      assert.deepEqual(await echo(body, said), { body, said });
    });
    await Promise.all(all);
  });

  test('probes quiet connections, so that those of vanished clients end', { skip: platform !== 'linux' }, async () => {
    const own = Number(port.address.split(':')[1]);
    // Nothing is sent to it: while something waits to be acknowledged, the system shows another timer.
    const quiet = connectSocket(own, '127.0.0.1');
    await once(quiet, 'connect');
    // Connections are accepted in their order.
    await (await fetch(`http://${port.address}/`)).text();
    const [local, remote] = [own, quiet.localPort].map((number) => number?.toString(16).padStart(4, '0'));
    const sockets = await readFile('/proc/net/tcp', 'latin1');
    quiet.destroy();
    // Established, and with the timer of keep-alive.
    assert.match(sockets, new RegExp(`:${local} \\S+:${remote} 01 \\S+ 02:`, 'i'));
  });

  test('does not mind thousands of requests that are given up', async () => {
    const requests = Array.from({ length: 3000 }, () => session.request({ ':method': 'POST', ':path': '/' }));
    await Promise.all(requests.map((request) => once(request, 'response')));
    await Promise.all(
      requests.map((request) => {
        request.destroy();
        return once(request, 'close');
      }),
    );
    assert.equal((await echo(Buffer.alloc(0), 'still there')).said, 'still there');
    assert.equal(gone, 3000);
  });

  test('has pages for clients that speak HTTP/1.1, and goes on after one that speaks neither', async () => {
    const stranger = connectSocket(Number(port.address.split(':')[1]), '127.0.0.1');
    stranger.end('PRI * HTTP/3.0\r\n\r\nSM\r\n\r\n');
    await buffer(stranger);
    assert.equal(await (await fetch(`http://${port.address}/`)).text(), 'a page');
  });
});
