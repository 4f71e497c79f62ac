// Runs one host, and serves every room over HTTP, whether or not this host has a replica of it.
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import Fastify from 'fastify';
import { stopOnSignals } from 'zlayer-consensus';
import { httpError, httpStatus } from 'zlayer-consensus/app';
import { startHost } from 'zlayer-groups';
import { kinds } from './room.ts';

const id = Number(process.argv[2]);
const LOCAL_PEERS = [1, 2, 3, 4, 5].map((each) => `127.0.0.1:900${each}`).join();
const { PEERS = LOCAL_PEERS, PORT, DATA } = process.env;
const peers = PEERS.split(',');
const page = await readFile(new URL('page.html', import.meta.url));

const http = Fastify().setErrorHandler((error, _request, reply) => {
  const status = httpStatus(error);
  if (status === 500) console.error(error);
  return reply.code(status).send(httpError(error));
});

http.get('/', (_request, reply) => reply.redirect('/rooms/lobby'));
http.get('/rooms/:room', (_request, reply) => reply.type('text/html').send(page));

interface Route {
  Params: { room: string };
  Headers: { 'idempotency-key'?: string };
  Body: { author: string; text: string };
}

// The first message creates the room. With an idempotency key, a browser can repeat a request that has failed.
http.post<Route>('/rooms/:room/messages', async ({ params, headers, body }, reply) => {
  const room = host.group('room', params.room);
  const result = await room.commands.post(body, { idempotencyKey: headers['idempotency-key'] });
  return reply.code(httpStatus(result)).send(result);
});

// Sends the recent messages now, and whenever they change. A browser reconnects by itself if the response ends.
http.get<Route>('/rooms/:room/events', async ({ params }, reply) => {
  const leaving = new AbortController();
  const signal = AbortSignal.any([leaving.signal, stopping]);
  const watch = host.group('room', params.room).queries.recent.watch(undefined, { signal });
  const browser = reply.hijack().raw.on('close', () => leaving.abort());
  browser.writeHead(200, { 'content-type': 'text/event-stream', 'cache-control': 'no-store' });
  // A comment keeps proxies from closing an idle connection. A host that is cut off lets its browsers know.
  const timer = setInterval(() => (watch.freshness().error ? leaving.abort() : browser.write(':\n\n')), 10_000);
  try {
    // The result is undefined while the room does not exist.
    for await (const messages of watch) {
      if (!browser.write(`data: ${JSON.stringify(messages ?? [])}\n\n`)) await once(browser, 'drain', { signal });
    }
  } catch (error) {
    if (!signal.aborted) console.error(`cannot watch room ${params.room}:`, error);
  }
  clearInterval(timer);
  browser.end();
});

const starting = startHost({
  id,
  address: peers[id - 1] ?? '',
  peers,
  directory: `${DATA || 'data'}/host-${id}`,
  kinds,
});
const stopping = stopOnSignals(starting, { server: http.server });
const host = await starting;
console.log(`host ${id} serves ${await http.listen({ host: '127.0.0.1', port: Number(PORT || 8000 + id) })}`);
