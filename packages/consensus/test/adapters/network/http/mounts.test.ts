import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, get, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { describe, test } from 'node:test';
import { type HttpBindings, serve as serveHono } from '@hono/node-server';
import { RESPONSE_ALREADY_SENT } from '@hono/node-server/utils/response';
import express from 'express';
import fastify from 'fastify';
import { Hono } from 'hono';
import {
  append,
  bulkRequest,
  neverAborted,
  RecordingEvents,
} from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import type { RaftService } from '../../../../src/adapters/network/http/raft-service.ts';
import type { Message } from '../../../../src/core/message.ts';
import { closeServer, listen, loopbackService } from './http-fixture.ts';

/** An application that mounts the service next to its own `/hello` route. */
interface Mounted {
  readonly addr: string;
  close(): Promise<void>;
}

const MOUNTS: Readonly<Record<string, (raft: RaftService) => Promise<Mounted>>> = {
  async 'node:http'(raft) {
    const server = createServer((request: IncomingMessage, response: ServerResponse) => {
      if (raft.handles(request)) {
        raft(request, response);
      } else {
        response.end('hello');
      }
    });
    return { addr: await listen(server), close: async () => await closeServer(server) };
  },

  async Express(raft) {
    const app = express();
    app.use(raft);
    app.use(express.json());
    app.get('/hello', (_request, response) => {
      response.send('hello');
    });
    const server = createServer(app);
    return { addr: await listen(server), close: async () => await closeServer(server) };
  },

  async 'Express below a path, after a body parser'(raft) {
    const app = express();
    app.use(express.raw({ type: '*/*', limit: '64mb' }));
    app.use('/raft', raft);
    app.get('/hello', (_request, response) => {
      response.send('hello');
    });
    const server = createServer(app);
    return { addr: await listen(server), close: async () => await closeServer(server) };
  },

  async Fastify(raft) {
    const app = fastify();
    app.addHook('onRequest', (request, reply, done) => {
      if (!raft.handles(request.raw)) {
        done();
        return;
      }
      reply.hijack();
      raft(request.raw, reply.raw);
    });
    app.get('/hello', async () => 'hello');
    await app.listen({ port: 0, host: '127.0.0.1' });
    return {
      addr: `127.0.0.1:${(app.server.address() as AddressInfo).port}`,
      async close(): Promise<void> {
        app.server.closeAllConnections();
        await app.close();
      },
    };
  },

  async Hono(raft) {
    const app = new Hono<{ Bindings: HttpBindings }>();
    app.all('/raft/*', (context) => {
      raft(context.env.incoming, context.env.outgoing);
      return RESPONSE_ALREADY_SENT;
    });
    app.get('/hello', (context) => context.text('hello'));
    const server = serveHono({ fetch: app.fetch, port: 0, hostname: '127.0.0.1' }) as Server;
    await once(server, 'listening');
    return {
      addr: `127.0.0.1:${(server.address() as AddressInfo).port}`,
      close: async () => await closeServer(server),
    };
  },
};

const VOTE: Message = { type: 'vote-request', term: 2 ** 40, lastLogId: { term: 1, index: 9 }, transfer: false };

for (const [name, mount] of Object.entries(MOUNTS)) {
  describe(`the service in ${name}`, () => {
    test("carries votes, appends above 2 MB and snapshots next to the application's routes", async (t) => {
      const handler = new RecordingHandler(2);
      handler.onMessage = ({ message, reply }) => reply(message);
      // The clock is stopped, because the sender opens a second stream if a large frame takes over 100 ms to arrive.
      const raft = loopbackService({ inbound: handler }, { clock: { nowMs: () => 0 } });
      const { addr, close } = await mount(raft);
      const network = new HttpNetwork();
      t.after(async () => {
        await network.close();
        await raft.close();
        await close();
      });
      await network.open(new RecordingHandler(1));
      const events = new RecordingEvents();
      const connection = network.connect({ nodeId: 2, addr, instanceId: 'instance-2' }, events);
      connection.send(VOTE);
      assert.deepEqual(await events.messages.first(), VOTE);
      connection.send(append(7, 3, 1024 * 1024));
      const [, response] = await events.messages.reach(2);
      assert.ok(response?.type === 'append-request' && response.entries.length === 3);
      const chunk = bulkRequest(new Uint8Array(1_000_000).fill(7));
      handler.onRequest = ({ request, respond }) => {
        assert.deepEqual(request, chunk);
        respond(Uint8Array.of(7));
      };
      const arrived = await connection.request(chunk, { signal: neverAborted() });
      assert.deepEqual(arrived, { type: 'ok', body: Uint8Array.of(7) });
      assert.equal(raft.stats().openStreams, 1);
      assert.equal(await fetchText(addr, '/hello'), 'hello');
      assert.equal(events.unreachable.items.length, 0);
    });
  });
}

test('Fastify closes while peers are connected, when the node is shut down in preClose', async (t) => {
  const handler = new RecordingHandler(2);
  handler.onMessage = ({ message, reply }) => reply(message);
  const shutdown = new AbortController();
  const raft = loopbackService({ inbound: handler, shutdownSignal: shutdown.signal });
  const app = fastify();
  app.addHook('onRequest', (request, reply) => {
    reply.hijack();
    raft(request.raw, reply.raw);
  });
  app.addHook('preClose', async () => shutdown.abort());
  await app.listen({ port: 0, host: '127.0.0.1' });
  const network = new HttpNetwork();
  t.after(async () => await network.close());
  await network.open(new RecordingHandler(1));
  const events = new RecordingEvents();
  // Safe: the server listens on a TCP port.
  const addr = `127.0.0.1:${(app.server.address() as AddressInfo).port}`;
  network.connect({ nodeId: 2, addr, instanceId: 'instance-2' }, events).send(VOTE);
  await events.messages.first();
  await app.close();
});

async function fetchText(addr: string, path: string): Promise<string> {
  const request = get(`http://${addr}${path}`, { agent: false });
  const [response] = (await once(request, 'response')) as [IncomingMessage];
  const chunks = await response.toArray();
  return Buffer.concat(chunks).toString();
}
