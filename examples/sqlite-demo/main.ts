/** Runs three local nodes, and serves a page that shows their sales and has buttons to kill them. */
import { readFileSync, rmSync } from 'node:fs';
import { mkdtemp } from 'node:fs/promises';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { program } from 'commander';
import { Machines } from './machines.ts';

const SENT_EVERY_MS = 250;

const values = program
  .name('npm run demo -- sqlite')
  .description('Runs a shop on three nodes of replicated SQLite, and prints the URL of a page. Stop it with Ctrl-C.')
  .option('--port <port>', 'the port of the page; the nodes use the next three', '9200')
  .option('--smoke', 'kill each node once, and exit with 0 if no sale was lost', false)
  .showSuggestionAfterError(false)
  .parse()
  .opts<{ port: string; smoke: boolean }>();
const port = Number(values.port);
if (!/^\d+$/.test(values.port) || port > 65_532) program.error('error: --port must be from 0 to 65532');
const directory = await mkdtemp(join(tmpdir(), 'zlayer-shop-'));
const machines = new Machines(
  [1, 2, 3].map((id) => `127.0.0.1:${port + id}`),
  directory,
);
/** The result of the audit after the shop was closed; null while it is open. */
let verdict: string | null = null;

async function close(): Promise<string> {
  verdict = 'completing the last orders ...';
  const wrong = await machines.close();
  const right = `right: every node has all ${machines.saleCount} sales, and the sums match`;
  verdict = wrong.length > 0 ? `WRONG: ${wrong.join('; ')}` : right;
  return verdict;
}

function open(): void {
  verdict = null;
  machines.open();
}

const actions: { readonly [path: string]: (id: number) => unknown } = {
  '/kill': (id) => machines.kill(id),
  '/start': (id) => machines.start(id),
  '/close': close,
  '/open': open,
};

async function handleRequest(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { pathname, searchParams } = new URL(request.url ?? '/', 'http://localhost');
  const action = actions[pathname];
  if (request.method === 'POST' && action !== undefined) {
    void action(Number(searchParams.get('id')));
    response.writeHead(204).end();
  } else if (pathname === '/events') {
    response.writeHead(200, { 'content-type': 'text/event-stream', 'cache-control': 'no-store' });
    while (!response.destroyed) {
      response.write(`data: ${JSON.stringify({ machines: machines.all, saleCount: machines.saleCount, verdict })}\n\n`);
      await setTimeout(SENT_EVERY_MS);
    }
  } else {
    response.writeHead(200, { 'content-type': 'text/html; charset=utf-8' });
    response.end(readFileSync(new URL('./page.html', import.meta.url)));
  }
}

/** Resolves after `count` more sales. */
async function whenSold(count: number): Promise<void> {
  const enough = machines.saleCount + count;
  while (machines.saleCount < enough) await setTimeout(50);
}

async function end(exitCode: number): Promise<never> {
  await Promise.all(machines.ids.map((id) => machines.kill(id)));
  rmSync(directory, { recursive: true });
  process.exit(exitCode);
}

process.once('SIGINT', () => end(0));
process.once('SIGTERM', () => end(0));

if (values.smoke) {
  await whenSold(100);
  for (const id of machines.ids) {
    await machines.kill(id);
    await whenSold(100);
    machines.start(id);
  }
  const found = await close();
  console.log(found);
  await end(found.startsWith('right') ? 0 : 1);
}
createServer((request, response) => void handleRequest(request, response)).listen(port, '127.0.0.1', () => {
  console.log(`the shop is running at http://127.0.0.1:${port}; kill its nodes on that page or with kill -9`);
});
