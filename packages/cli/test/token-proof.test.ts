/** The command line proves its token, and never sends it. */
import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../test/support/real-time.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import {
  asBearerOnly,
  pretendServersRemote,
  serveFor,
  startBalancer,
} from '../../consensus/test/adapters/network/http/token-servers.ts';
import { SILENT } from '../../consensus/test/support/cluster.ts';
import { ClusterClient } from '../src/cluster-client.ts';
import { runCommand } from './fake-terminal.ts';

const TOKEN = 'the-token-of-the-operator';

/** Starts a cluster with one node, and returns its address. */
async function start(t: TestContext): Promise<string> {
  const [address = ''] = await freeAddresses(1);
  const node = await startNode({
    id: 1,
    address,
    peers: [address],
    directory: temporaryDirectory(),
    authToken: 'the-cluster-secret',
    credentials: { operator: { role: 'admin', token: TOKEN } },
    logger: SILENT,
    config: REAL_TIME_CONFIG,
    initialState: () => null,
    apply: () => undefined,
  });
  t.after(() => node.shutdown());
  return address;
}

async function writeToken(): Promise<string> {
  const file = join(temporaryDirectory(), 'token');
  await writeFile(file, `${TOKEN}\n`);
  return file;
}

async function run(words: string, url: string) {
  return await runCommand([...words.split(' '), '--url', url, '--token-file', await writeToken()]);
}

test('requests, actions and streams pass an HTTP balancer without the token', async (t) => {
  const balancer = await startBalancer(t, [await start(t), await start(t)]);
  pretendServersRemote(t);
  for (const words of ['status', 'snapshot']) {
    const { code, errors } = await run(words, balancer.addr);
    assert.equal(code, 0, errors);
  }
  const client = await ClusterClient.open({ url: balancer.addr, tokenFile: await writeToken() }, t.signal);
  assert.equal((await client.relayedStatus()).nodeId, 1);
  assert.ok(!JSON.stringify(balancer.seen).includes(TOKEN));
});

test('a relay cannot change the arguments of an action', async (t) => {
  const relay = await startBalancer(t, [await start(t)]);
  relay.alter = (passed) => {
    passed.body = Buffer.from(passed.body.toString().replace('"id":2', '"id":1'));
  };
  assert.match((await run('transfer --id 2', relay.addr)).errors, /the request body differs/);
});

test('a server that proves nothing gets neither the token nor an action', async (t) => {
  const server = createServer((_request, response) => response.end('{}'));
  const balancer = await startBalancer(t, [await serveFor(t, server)]);
  assert.match((await run('snapshot', balancer.addr)).errors, /did not prove that it has the token/);
  assert.deepEqual(
    balancer.seen.map(({ path }) => path),
    ['/raft/status'],
  );
  assert.ok(!JSON.stringify(balancer.seen).includes(TOKEN));
});

test('a server that asks for a bearer token does not get it, even on loopback', async (t) => {
  const server = Object.assign(await startBalancer(t, [await start(t)]), { alter: asBearerOnly });
  for (const words of ['snapshot', 'groups list']) {
    assert.notEqual((await run(words, server.addr)).code, 0);
  }
  assert.ok(server.seen.length > 0 && !JSON.stringify(server.seen).includes(TOKEN));
});
