/** Checks with HTTP services: the recipes of docs/guide/frameworks.md, and the Express example of zlayer-sqlite. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { request } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout } from 'node:timers/promises';
import { findCodeBlocks, readRepositoryFile } from '../docs/markdown.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../support/real-time.ts';
import { type Command, documentedCommand, type Project } from './project.ts';

const CLUSTER_TOKEN = 'the-token-of-this-test';
const POLL_INTERVAL_MS = 50;
const WAIT_MS_MAX = 120_000;
/** A connection that `node:cluster` has passed to a killed worker is never closed. */
const ATTEMPT_MS_MAX = 10_000;

/** Adds the guide's options, with timeouts that a busy machine cannot exceed. */
function addOptions(project: Project): void {
  project.addRecipes('options.mjs');
  const config = `Object.assign(options, { config: ${JSON.stringify(REAL_TIME_CONFIG)} });\n`;
  project.write('options.mjs', project.read('options.mjs') + config);
}

/** Sends a request on a new connection, because the server may have been replaced. */
async function send(
  method: string,
  url: string,
  signal?: AbortSignal,
): Promise<{ readonly status: number; readonly body: string }> {
  const [response] = await once(request(`http://${url}`, { method, agent: false, signal }).end(), 'response');
  return { status: response.statusCode, body: await text(response) };
}

async function post(url: string): Promise<string> {
  return (await send('POST', url)).body;
}

/** Repeats a GET until it has the expected status, or the expected body if that is a string. */
async function until(url: string, expected: number | string, server?: Command): Promise<void> {
  const signal = AbortSignal.timeout(WAIT_MS_MAX);
  for (;;) {
    const attempt = send('GET', url, AbortSignal.timeout(ATTEMPT_MS_MAX));
    const { status, body } = await attempt.catch((error) => ({ status: 0, body: String(error) }));
    if (status === expected || body === expected) {
      return;
    }
    server?.assertRunning();
    assert.ok(!signal.aborted, `${url} gave ${status} ${body}, not ${expected}\n${server?.output}`);
    await setTimeout(POLL_INTERVAL_MS);
  }
}

/**
 * Runs three nodes, each mounted in its framework's server: writes, `kill -9`, a stale read without a majority, and a
 * graceful shutdown during a write. `inspect` receives a node of the running cluster.
 */
async function checkMounted(
  project: Project,
  command: string,
  inspect: (server: Command, address: string) => Promise<unknown>,
): Promise<void> {
  const peers = await freeAddresses(3);
  const [first = '', second = ''] = peers;
  const start = (position: number): Command =>
    project.start(command, { NODE_ID: String(position + 1), PEERS: peers.join(), CLUSTER_TOKEN });
  const allReady = (servers: readonly Command[]) =>
    Promise.all(peers.map((peer, position) => until(`${peer}/readyz`, 200, servers[position])));

  const initial = start(0);
  await until(`${first}/readyz`, 503, initial);
  const servers = [initial, start(1), start(2)];
  await allReady(servers);
  for (const [position, peer] of peers.entries()) {
    assert.equal(await post(`${peer}/visits`), String(position + 1));
  }
  await inspect(initial, first);
  await until(`${first}/visits`, '3', initial);
  await Promise.all(servers.slice(1).map((server) => server.kill()));
  assert.equal((await send('GET', `${first}/visits`)).body, '3');
  await initial.kill();

  // A restarted node applies only the entries that it knows to be committed.
  const alone = start(0);
  await until(`${first}/visits`, 200, alone);
  assert.match((await send('GET', `${first}/visits`)).body, /^[0-3]$/);
  assert.equal((await send('GET', `${first}/readyz`)).status, 503);
  await allReady([alone, start(1), start(2)]);

  // The server has the request once it asks for the body, and runs its handler only when the body is complete.
  const headers = { expect: '100-continue', 'content-type': 'application/json' };
  const inFlight = request(`http://${first}/visits`, { method: 'POST', agent: false, headers });
  await once(inFlight, 'continue');
  process.kill(alone.pid, 'SIGTERM');
  await until(`${first}/readyz`, 503, alone);
  const [response] = await once(inFlight.end('{}'), 'response');
  assert.equal(await text(response), '4');
  assert.equal(await alone.exit, 'SIGTERM');
  assert.doesNotMatch(alone.output, /shutdown failed/);
  await until(`${second}/visits`, '4');
}

export async function checkFastify(project: Project): Promise<void> {
  addOptions(project);
  project.addRecipes('server.mjs');
  await checkMounted(project, 'node server.mjs', async (server, address) => {
    assert.match((await send('GET', `${address}/metrics`)).body, /^zlayer_consensus_term\{.*\} [1-9]/m);
    await server.printed(/^(?=.*"msg":"node 1 ).*"nodeId":1/m);
  });
}

export async function checkNest(project: Project): Promise<void> {
  addOptions(project);
  project.addRecipes('main.mts');
  const decorators = '--experimentalDecorators --emitDecoratorMetadata';
  await project.run(
    `npx tsc --module nodenext --types node --strict --allowJs --skipLibCheck ${decorators} --outDir dist main.mts`,
  );
  await checkMounted(project, 'node dist/main.mjs', (server) =>
    server.printed(/\[Consensus\] node 1 .* \{.*"nodeId":1/),
  );
}

/** Returns the environment for a cluster of one node, and the address of the application's own port. */
async function singleNode(): Promise<{ readonly env: NodeJS.ProcessEnv; readonly address: string }> {
  const [peer, address = ''] = await freeAddresses(2);
  return { env: { NODE_ID: '1', PEERS: peer, PORT: address.split(':')[1], CLUSTER_TOKEN }, address };
}

/** A second route, whose database needs the worker thread of zlayer-sqlite. */
const SQLITE_ROUTE = `
import * as exported from 'zlayer-sqlite';
import { sqlite } from '../../writes.mjs';

export async function POST() {
  const { count, stop } = await sqlite(exported, 'data/sqlite', process.env.SQLITE_ADDRESS);
  await stop();
  return Response.json(count);
}`;

export async function checkNext(project: Project): Promise<void> {
  const route = 'app/visits/route.js';
  addOptions(project);
  project.addRecipes('lib/consensus.js', 'instrumentation.js', route);
  project.addFixtures('writes.mjs');
  project.write('app/rows/route.js', SQLITE_ROUTE);
  project.write('package.json', '{ "private": true }');
  const { env: nodeEnv, address } = await singleNode();
  const env = { ...nodeEnv, SQLITE_ADDRESS: (await freeAddresses(1)).join(), NEXT_TELEMETRY_DISABLED: '1' };

  assert.doesNotMatch(await project.run('npx next build', { NEXT_TELEMETRY_DISABLED: '1' }), /warning/i);
  assert.ok(!existsSync(join(project.folder, 'data')));
  for (const [position, mode] of ['start', 'start', 'dev'].entries()) {
    const server = project.start(`npx next ${mode} --hostname 127.0.0.1`, env);
    await until(`${address}/visits`, 405, server);
    const count = String(position + 1);
    assert.deepEqual([await post(`${address}/visits`), await post(`${address}/rows`)], [count, count], server.output);
    await server.kill();
  }
  await checkEdits(project, () => project.start('npx next dev --hostname 127.0.0.1', env), address, 3);
}

export async function checkVite(project: Project): Promise<void> {
  addOptions(project);
  project.addRecipes('lib/consensus.js', 'vite.config.mjs', 'routes.mjs');
  const { env, address } = await singleNode();
  // Vite refuses to start while its previous process exists. Under `npx`, a killed one exists until init reaps it.
  const command = `node_modules/.bin/vite --host 127.0.0.1 --port ${env['PORT']}`;
  await checkEdits(project, () => project.start(command, env), address, 0);
}

/** Edits the amount that a visit adds twice, and restarts the server. Every write must succeed, and be kept. */
async function checkEdits(
  project: Project,
  start: () => Command,
  address: string,
  initialCount: number,
): Promise<void> {
  const original = project.read('options.mjs');
  let count = initialCount;
  let server = start();
  const visit = async (): Promise<number> => {
    await server.printed(/ready in/i);
    const amount = Number(await post(`${address}/visits`)) - count;
    count += amount;
    return amount;
  };
  assert.equal(await visit(), 1, server.output);
  for (const edited of [10, 100]) {
    project.write('options.mjs', original.replace('++state.visits', `(state.visits += ${edited})`));
    const signal = AbortSignal.timeout(WAIT_MS_MAX);
    // The previous code responds until the server has noticed the edit.
    for (let amount = await visit(); amount !== edited; amount = await visit()) {
      assert.equal(amount, edited / 10, server.output);
      await setTimeout(POLL_INTERVAL_MS, undefined, { signal });
    }
  }
  await server.kill();
  server = start();
  assert.equal(await visit(), 100, server.output);
}

const PRIMARY = `
import cluster from 'node:cluster';

cluster.setupPrimary({ exec: 'worker.mjs' });
cluster.on('listening', (worker, { port }) => console.log('worker', worker.id, 'listens on', String(port)));
cluster.on('exit', () => console.log('a worker has exited'));
cluster.fork();
cluster.fork();`;

export async function checkCluster(project: Project): Promise<void> {
  addOptions(project);
  project.addRecipes('worker.mjs');
  project.write('primary.mjs', PRIMARY);
  const { env, address } = await singleNode();
  const primary = project.start('node primary.mjs', env);
  await Promise.all([1, 2].map((id) => primary.printed(new RegExp(`worker ${id} listens on ${env['PORT']}`))));
  const owner = await primary.printed(/worker (\d+) runs the node/);
  await until(`${env['PEERS']}/readyz`, 200, primary);
  // The primary passes connections to the workers in turn.
  assert.deepEqual([await post(`${address}/visits`), await post(`${address}/visits`)], ['1', '2']);
  assert.equal(primary.output.match(/runs the node/g)?.length, 1);
  process.kill(Number(owner), 'SIGKILL');
  await primary.printed(/a worker has exited/);
  await until(`${env['PEERS']}/readyz`, 200, primary);
  assert.equal(await post(`${address}/visits`), '3');
}

export async function checkPm2(project: Project): Promise<void> {
  addOptions(project);
  project.addRecipes('worker.mjs');
  const { env: nodeEnv, address } = await singleNode();
  const env = {
    ...nodeEnv,
    PM2_HOME: join(project.folder, 'pm2'),
    PM2_DISABLE_VERSION_CHECK: 'true',
    PM2_DISCRETE_MODE: 'true',
  };
  // A daemon would outlive the test.
  const pm2 = project.start(`${documentedCommand('pm2 start')} --no-daemon`, env);
  await until(`${address}/visits`, 405, pm2);
  await until(`${nodeEnv['PEERS']}/readyz`, 200, pm2);

  let count = 0;
  const write = async (): Promise<void> => {
    count += 1;
    assert.equal(await post(`${address}/visits`), String(count));
  };
  await write();
  await project.run(documentedCommand('pm2 reload'), env);
  await write();
  await write();
  const pids = async (): Promise<string[]> =>
    (await project.run('npx pm2 pid worker', env)).match(/^[1-9]\d*$/gm) ?? [];
  const killed = await pids();
  assert.equal(killed.length, 2);
  for (const pid of killed) {
    process.kill(Number(pid), 'SIGKILL');
  }
  await until(`${address}/visits`, 405, pm2);
  await until(`${nodeEnv['PEERS']}/readyz`, 200, pm2);
  await write();
}

export async function checkExpress(project: Project): Promise<void> {
  await project.installAsIn('packages/sqlite/README.md');
  const blocks = findCodeBlocks(readRepositoryFile('docs/guide/sqlite.md'));
  project.write('app.mjs', blocks.find(({ code }) => code.includes("from 'express'"))?.code ?? '');
  project.write('token', CLUSTER_TOKEN);
  const { env, address } = await singleNode();
  const startAndSend = async (options: RequestInit): Promise<unknown> => {
    const server = project.start('node app.mjs', { ID: '1', PEERS: env['PEERS'], PORT: env['PORT'] });
    await server.printed(/^ready$/m);
    const body = await (await fetch(`http://${address}/notes`, options)).json();
    await server.kill();
    return body;
  };
  const headers = { 'content-type': 'application/json' };
  assert.deepEqual(await startAndSend({ method: 'POST', headers, body: '{ "text": "a" }' }), { id: 1 });
  assert.deepEqual(await startAndSend({}), [{ id: 1, text: 'a' }]);
  await project.run('npx --no zlayer-sqlite verify data/1');

  const hasLmdb = (): boolean => existsSync(join(project.folder, 'node_modules/zlayer-consensus-lmdb'));
  await project.run(`npm install ${project.tarballs}/zlayer-consensus-cli-*.tgz`);
  assert.match(await project.run('npx --no zlayer-consensus help'), /inspect/);
  assert.ok(!hasLmdb());
  await project.installAsIn('packages/cli/README.md');
  assert.ok(hasLmdb());
}
