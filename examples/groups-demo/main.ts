/**
 * Runs five hosts with a group for each tenant. A page shows how a killed host is replaced under load, and then has
 * buttons to kill, add and remove hosts.
 */
import { once } from 'node:events';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { program } from 'commander';
import { freeAddresses } from '../../test/support/free-addresses.ts';
import { Hosts } from './hosts.ts';
import { Tenants } from './tenants.ts';

const values = program
  .name('npm run demo -- groups')
  .description('Runs five hosts with a group for each tenant, and prints the URL of a page. Stop it with Ctrl-C.')
  .option('--port <port>', 'the port of the page', '9300')
  .option('--tenants <n>', 'the number of tenants; 10000 take several minutes', '500')
  .option('--smoke', 'run without the page, and exit with 0 if no order was lost', false)
  .showSuggestionAfterError(false)
  .parse()
  .opts<{ port: string; tenants: string; smoke: boolean }>();
if (!/^[1-9]\d{0,5}$/.test(values.tenants)) program.error('error: --tenants must be an integer from 1 to 999999');
if (!/^\d+$/.test(values.port) || Number(values.port) > 65_535) program.error('error: --port must be from 0 to 65535');

const directory = await mkdtemp(join(tmpdir(), 'zlayer-groups-'));
const hosts = new Hosts(await freeAddresses(5), directory);
const tenants = new Tenants(hosts.client, Number(values.tenants));
const stopping = new AbortController();
const { signal } = stopping;
/** The outcome of the latest action. */
let notice = '';

/** The steps that run by themselves. The outcome of one that returns no text is the cluster's status. */
const TOUR: readonly (readonly [string, () => Promise<string> | Promise<void>])[] = [
  ['Start five hosts', startHosts],
  [`Create ${tenants.count} tenants`, () => tenants.create(signal)],
  ['Kill host 2 while customers order', killHost],
  ['Replace it with host 6', replaceHost],
  ['Check every tenant', audit],
];
const outcomes: string[] = [];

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
    const status = outcomes.length === 0 ? null : await hosts.client.status();
    const tour = TOUR.map(([title], position) => ({ title, outcome: outcomes[position] }));
    const { runningIds, authToken } = hosts;
    response.end(JSON.stringify({ status, tour, runningIds, authToken, notice, ...tenants }));
  } else {
    const page = await readFile(new URL('./page.html', import.meta.url));
    response.writeHead(200, { 'content-type': 'text/html; charset=utf-8' }).end(page);
  }
}

async function serve(): Promise<void> {
  const server = createServer((request, response) => {
    handleRequest(request, response).catch((error: unknown) => response.writeHead(503).end(String(error)));
  });
  await once(server.listen(Number(values.port), '127.0.0.1'), 'listening');
  console.log(`open http://127.0.0.1:${values.port}`);
  console.log(`the hosts' data and logs are in ${directory} until you press Ctrl-C`);
  await runTour();
  notice = 'Now try the buttons.';
  await tenants.serveCustomers(signal);
}

async function describeStatus(): Promise<string> {
  const { health, underReplicatedCount, hosts: all } = await hosts.client.status();
  const counts = all.map(({ id, replicaCount }) => `${id}: ${replicaCount}`).join(', ');
  return `${health}, ${underReplicatedCount} under-replicated; replicas on ${counts}`;
}

async function runTour(): Promise<void> {
  const closing = new AbortController();
  let customers: Promise<void> | undefined;
  for (const [title, run] of TOUR) {
    const outcome = await (customers === undefined ? run() : Promise.race([run(), customers]));
    outcomes.push(outcome ?? (await describeStatus()));
    console.log(`${(performance.now() / 1000).toFixed(0)} s  ${title}: ${outcomes.at(-1)}`);
    customers ??= tenants.serveCustomers(closing.signal);
  }
  closing.abort();
  await customers;
}

async function startHosts(): Promise<string> {
  await Promise.all([1, 2, 3, 4, 5].map((id) => hosts.start(id)));
  return 'each is a process with its own directory';
}

async function killHost(): Promise<void> {
  await hosts.kill(2);
  // Leaves the viewer time to see that orders continue.
  if (!values.smoke) await setTimeout(6000, undefined, { signal });
}

async function replaceHost(): Promise<void> {
  await hosts.add();
  await hosts.remove(2);
  while ((await hosts.client.status()).health !== 'healthy') await setTimeout(250, undefined, { signal });
}

process.once('SIGINT', () => stopping.abort());
process.once('SIGTERM', () => stopping.abort());
try {
  await Promise.race([values.smoke ? runTour() : serve(), once(signal, 'abort')]);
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
