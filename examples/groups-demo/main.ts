/**
 * Runs five hosts with a group for each of 10,000 tenants, and serves a page with buttons to kill, add and remove hosts.
 *
 *   npm run demo -- groups               prints the URL of the page; stop with Ctrl-C
 *   npm run demo -- groups --port 9300   the port of the page
 *   npm run demo -- groups --tenants N   the number of tenants
 *   npm run demo -- groups --smoke       kills and replaces a host, and exits with 0 if no order was lost
 */
import { once } from 'node:events';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { freeAddresses } from '../../tools/shared/free-addresses.ts';
import { Hosts } from './hosts.ts';
import { Tenants } from './tenants.ts';

const { values } = parseArgs({
  options: {
    port: { type: 'string', default: '9300' },
    tenants: { type: 'string', default: '10000' },
    smoke: { type: 'boolean', default: false },
  },
});
if (!/^[1-9]\d{0,5}$/.test(values.tenants)) throw new RangeError('--tenants must be an integer from 1 to 999999');

const directory = await mkdtemp(join(tmpdir(), 'zlayer-groups-'));
const hosts = new Hosts(await freeAddresses(5), directory);
const tenants = new Tenants(hosts.client, Number(values.tenants));
const stopping = new AbortController();
const { signal } = stopping;
/** The outcome of the latest action. */
let notice = '';

async function audit(): Promise<string> {
  const { orderCount } = tenants;
  const wrong = await tenants.audit(signal);
  if (wrong.length > 0) throw new Error(wrong.join('; '));
  return `ok: the tenants have all ${orderCount} acknowledged orders, each once`;
}

const actions = new Map<string, (id: number) => Promise<string>>([
  ['/kill', (id) => hosts.kill(id).then(() => `killed host ${id} with SIGKILL`)],
  ['/start', (id) => hosts.start(id).then(() => `host ${id} is back with its data`)],
  ['/add', () => hosts.add().then((id) => `added host ${id}`)],
  ['/remove', (id) => hosts.remove(id).then(() => `drained and removed host ${id}`)],
  ['/audit', audit],
]);

async function handleRequest(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { pathname, searchParams } = new URL(request.url ?? '/', 'http://localhost');
  const action = actions.get(pathname);
  if (request.method === 'POST' && action !== undefined) {
    response.writeHead(204).end();
    notice = `${pathname.slice(1)}: in progress ...`;
    notice = await action(Number(searchParams.get('id'))).catch((error) => `${pathname.slice(1)} failed: ${error}`);
  } else if (pathname === '/state') {
    const status = await hosts.client.status();
    const { runningIds, authToken } = hosts;
    response.end(JSON.stringify({ status, runningIds, authToken, notice, ...tenants }));
  } else {
    const page = await readFile(new URL('./page.html', import.meta.url));
    response.writeHead(200, { 'content-type': 'text/html; charset=utf-8' }).end(page);
  }
}

function startHosts(): Promise<unknown> {
  return Promise.all([1, 2, 3, 4, 5].map((id) => hosts.start(id)));
}

async function serve(): Promise<void> {
  const server = createServer((request, response) => {
    handleRequest(request, response).catch((error: unknown) => response.writeHead(503).end(String(error)));
  });
  await once(server.listen(Number(values.port), '127.0.0.1'), 'listening');
  await startHosts();
  console.log(`five hosts are running: open http://127.0.0.1:${values.port}`);
  console.log(`their data and logs are in ${directory} until you press Ctrl-C`);
  await Promise.all([tenants.create(signal), tenants.serveCustomers(signal)]);
}

async function printStatus(event: string): Promise<void> {
  const { health, underReplicatedCount, hosts: all } = await hosts.client.status();
  const counts = all.map(({ id, replicaCount }) => `${id}: ${replicaCount}`).join(', ');
  const seconds = (performance.now() / 1000).toFixed(0);
  console.log(`${seconds} s  ${event}: ${health}, ${underReplicatedCount} under-replicated; replicas on ${counts}`);
}

async function smoke(): Promise<void> {
  await startHosts();
  await tenants.create(signal);
  await printStatus(`created ${tenants.count} tenants`);
  const replaceHost = async (): Promise<void> => {
    await hosts.kill(2);
    await printStatus('killed host 2');
    const id = await hosts.add();
    await hosts.remove(2);
    while ((await hosts.client.status()).health !== 'healthy') await setTimeout(250, undefined, { signal });
    await printStatus(`replaced it with host ${id}`);
  };
  const closing = new AbortController();
  await Promise.all([tenants.serveCustomers(closing.signal), replaceHost().finally(() => closing.abort())]);
  console.log(await audit());
}

process.once('SIGINT', () => stopping.abort());
process.once('SIGTERM', () => stopping.abort());
try {
  await Promise.race([values.smoke ? smoke() : serve(), once(signal, 'abort')]);
} catch (error) {
  if (!signal.aborted) {
    console.error(`the demo failed, and its data remains in ${directory}: ${error}`);
    process.exitCode = 1;
  }
}
stopping.abort();
await hosts.stop();
if (process.exitCode === undefined) await rm(directory, { recursive: true });
process.exit();
