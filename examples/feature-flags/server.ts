/**
 * Feature flags on three nodes. A change on any node is pushed to the browsers that are connected to all of them.
 *
 *   node examples/feature-flags/server.ts 1     and the same with 2 and 3
 */
import { readFile } from 'node:fs/promises';
import type { ServerResponse } from 'node:http';
import fastify from 'fastify';
import { startNode, stopOnSignals } from 'zlayer-consensus';

type Flags = Map<string, boolean>;

const id = Number(process.argv[2]);
const { PEERS = '127.0.0.1:9001,127.0.0.1:9002,127.0.0.1:9003', PORT = `800${id}`, DATA = 'data' } = process.env;
const peers = PEERS.split(',');
const browsers = new Set<ServerResponse>();
let isPushDue = false;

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
    pushSoon();
  },
});

/** Schedules a push. Work that is slow or may fail must not run inside `apply`. */
function pushSoon(): void {
  if (isPushDue || browsers.size === 0) return;
  isPushDue = true;
  setImmediate(push);
}

/** Sends all flags each time, so that a missed update does no harm. */
async function push(): Promise<void> {
  isPushDue = false;
  const event = await currentFlags().catch(() => null);
  for (const browser of browsers) {
    // Disconnect a browser that has stopped reading, and all browsers when this node stops. They reconnect
    // automatically.
    if (event === null || browser.writableLength > 1_000_000) browser.destroy();
    else browser.write(event);
  }
}

/** Reads this node's state without contacting other nodes. */
async function currentFlags(): Promise<string> {
  const flags = await node.read((state) => Object.fromEntries(state), { consistency: 'stale' });
  return `data: ${JSON.stringify(flags)}\n\n`;
}

const app = fastify();

app.get('/events', async (_request, reply) => {
  reply.hijack();
  const browser = reply.raw.writeHead(200, { 'content-type': 'text/event-stream', 'cache-control': 'no-store' });
  browser.on('close', () => browsers.delete(browser));
  browsers.add(browser);
  browser.write(await currentFlags());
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

// Keeps proxies from closing idle connections, and sends changes that arrived in a snapshot rather than by `apply`.
setInterval(push, 15_000).unref();

stopOnSignals(node);
await app.listen({ port: Number(PORT), host: '127.0.0.1' });
console.log(`node ${id}: http://127.0.0.1:${PORT}`);
