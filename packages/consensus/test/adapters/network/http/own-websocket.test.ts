/** An application's own WebSocket server on the peer port, using popular packages. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { describe, test } from 'node:test';
import websocket from '@fastify/websocket';
import fastify from 'fastify';
import { WebSocket, WebSocketServer } from 'ws';
import { heartbeat, neverAborted, RecordingEvents } from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import type { RaftService } from '../../../../src/adapters/network/http/raft-service.ts';
import { closeServer, listen, loopbackService } from './http-fixture.ts';

interface App {
  readonly addr: string;
  close(): Promise<void>;
}

/** Uses `ws` as in the first example of its README, with an echo at `/ws`. */
async function appWithWs(raft: RaftService, isAttachedBefore: boolean): Promise<App> {
  const server = createServer(raft);
  if (isAttachedBefore) {
    raft.attach(server);
  }
  const webSockets = new WebSocketServer({ server, path: '/ws' });
  webSockets.on('connection', (socket) => socket.on('message', (data) => socket.send(data)));
  return { addr: await listen(server), close: async () => await closeServer(server) };
}

/** Mounts the service as described in docs/operations/networking.md. */
async function appWithFastify(raft: RaftService): Promise<App> {
  const app = fastify();
  await app.register(websocket);
  app.addHook('onRequest', (request, reply, done) => {
    if (!raft.handles(request.raw)) {
      done();
      return;
    }
    reply.hijack();
    raft(request.raw, reply.raw);
  });
  app.get('/ws', { websocket: true }, (socket) => {
    socket.on('message', (data: Buffer) => socket.send(data));
  });
  await app.listen({ port: 0, host: '127.0.0.1' });
  return {
    // Safe: the server listens on a TCP port.
    addr: `127.0.0.1:${(app.server.address() as AddressInfo).port}`,
    async close(): Promise<void> {
      app.server.closeAllConnections();
      await app.close();
    },
  };
}

const APPS: Readonly<Record<string, (raft: RaftService) => Promise<App>>> = {
  'ws, which listens before the service': async (raft) => await appWithWs(raft, false),
  'ws, which listens after the service': async (raft) => await appWithWs(raft, true),
  '@fastify/websocket': appWithFastify,
};

async function echo(addr: string): Promise<string> {
  const socket = new WebSocket(`ws://${addr}/ws`);
  await once(socket, 'open');
  socket.send('hello');
  const [response] = await once(socket, 'message');
  socket.close();
  await once(socket, 'close');
  return String(response);
}

describe('an application with its own WebSocket server', () => {
  for (const [name, start] of Object.entries(APPS)) {
    test(`shares the port with the peers (${name})`, async (t) => {
      const handler = new RecordingHandler(2);
      handler.onMessage = ({ message, reply }) => reply(message);
      const raft = loopbackService({ inbound: handler });
      const { addr, close } = await start(raft);
      const network = new HttpNetwork();
      await network.open(new RecordingHandler(1));
      t.after(async () => {
        await network.close();
        await raft.close();
        await close();
      });
      assert.equal(await echo(addr), 'hello');
      assert.equal((await network.handshake(addr, { signal: neverAborted() })).nodeId, 2);
      const events = new RecordingEvents();
      const connection = network.connect({ nodeId: 2, addr, instanceId: 'instance-2' }, events);
      for (const round of [1, 2]) {
        connection.send(heartbeat(round));
        await events.messages.reach(round);
        assert.equal(await echo(addr), 'hello');
      }
      assert.equal(raft.stats().openStreams, 1);
      assert.deepEqual([events.unreachable.items, raft.stats().rejected['no-such-endpoint']], [[], 0]);
    });
  }
});
