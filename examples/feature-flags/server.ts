/**
 * Feature flags on three nodes. A change on any node is pushed to the browsers that are connected to all of them.
 *
 *   node examples/feature-flags/server.ts 1     and the same with 2 and 3
 */
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import fastify from 'fastify';
import { startNode, stopOnSignals } from 'zlayer-consensus';

type Flags = Map<string, boolean>;

const id = Number(process.argv[2]);
const { PEERS = '127.0.0.1:9001,127.0.0.1:9002,127.0.0.1:9003', PORT = `800${id}`, DATA = 'data' } = process.env;
const peers = PEERS.split(',');

const node = await startNode({
  id,
  address: peers[id - 1] ?? '',
  peers,
  directory: `${DATA}/flags-${id}`,
  initialState: (): Flags =>
    new Map([
      ['dark-mode', false],
      ['new-checkout', false],
    ]),
  apply(flags, { name, isOn }: { name: string; isOn: boolean }) {
    flags.set(name, isOn);
  },
});

const app = fastify();

// Sends all flags now, and whenever they change. A browser reconnects by itself if the response ends.
app.get('/events', async (_request, reply) => {
  const leaving = new AbortController();
  const { signal } = leaving;
  const browser = reply.hijack().raw.on('close', () => leaving.abort());
  browser.writeHead(200, { 'content-type': 'text/event-stream', 'cache-control': 'no-store' });
  try {
    for await (const flags of node.watch((state) => Object.fromEntries(state), { signal, consistency: 'stale' })) {
      if (!browser.write(`data: ${JSON.stringify(flags)}\n\n`)) await once(browser, 'drain', { signal });
    }
  } catch (error) {
    if (!signal.aborted) console.error('cannot watch the flags:', error);
  }
  browser.end();
});

app.put<{ Params: { name: string }; Body: boolean }>(
  '/flags/:name',
  { schema: { body: { type: 'boolean' } } },
  async ({ params, body }) => {
    await node.propose({ name: params.name, isOn: body });
    return { [params.name]: body };
  },
);

const page = await readFile(new URL('page.html', import.meta.url));
app.get('/', (_request, reply) => reply.type('text/html').send(page));

stopOnSignals(node);
await app.listen({ port: Number(PORT), host: '127.0.0.1' });
console.log(`node ${id}: http://127.0.0.1:${PORT}`);
