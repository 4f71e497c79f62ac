/** A node in the application's server trusts no caller for being on loopback, where a proxy's callers appear to be. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import { createServer as createSecureServer, get } from 'node:https';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../../test/support/real-time.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { HttpNetwork, type RaftService, raftService } from '../../src/adapters/network/http/index.ts';
import { ROUTES } from '../../src/adapters/network/http/wire.ts';
import { MemLogStore, MemStateMachine } from '../../src/adapters/storage/memory/index.ts';
import { ConsensusClient } from '../../src/client/index.ts';
import { type CommonNodeOptions, ConsensusNodeBuilder, startNode } from '../../src/index.ts';
import { makeCertificate } from '../adapters/network/http/self-signed.ts';

const SILENT = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };
const HANDSHAKE = `/raft${ROUTES.handshake}`;
const STATE = { initialState: (): string[] => [], apply: (lines: string[], line: string) => lines.push(line) };

function listenAt(server: Server, address: string): (service: RaftService) => Promise<unknown> {
  const port = Number(address.split(':')[1]);
  return (service) => once(server.on('request', service).listen(port, '127.0.0.1'), 'listening');
}

/** Mounts a single node in a server that asks for no certificate, and returns its address. */
async function mount(t: TestContext, options: Partial<CommonNodeOptions>): Promise<string> {
  const [address = ''] = await freeAddresses(1);
  const server = createServer();
  t.after(() => server.close().closeAllConnections());
  const common = { id: 1, address, peers: [address], directory: null, config: REAL_TIME_CONFIG, logger: SILENT };
  const node = await startNode({ ...common, listen: listenAt(server, address), ...options, ...STATE });
  t.after(() => node.shutdown());
  return address;
}

async function write(address: string, options: { readonly authToken?: string } = {}): Promise<number> {
  const client = new ConsensusClient<string, number>({ endpoints: [address], timeoutMs: 60_000, ...options });
  return await client.propose('line').finally(() => client.close());
}

async function statusOf(address: string, headers: Record<string, string> = {}): Promise<number> {
  const response = await fetch(`http://${address}/raft/status`, { headers });
  await response.body?.cancel();
  return response.status;
}

test('listen without authToken or tls is refused before anything is created', async (t) => {
  const directory = join(temporaryDirectory(), 'data');
  const message = /listen.* requires an authToken or tls.*rolling upgrade.*allowUnauthenticatedLoopback: true/;
  await assert.rejects(mount(t, { directory }), { code: 'CONFIG', message });
  assert.equal(existsSync(directory), false);
});

test('with an authToken, a mounted node serves only its holders', async (t) => {
  const authToken = 'the-cluster-secret';
  const address = await mount(t, { authToken });
  assert.equal(await write(address, { authToken }), 1);
  await assert.rejects(write(address), { code: 'UNAUTHENTICATED' });
});

test('with tls, a mounted node refuses a caller without a certificate, even if its server does not', async (t) => {
  const authority = makeCertificate('authority');
  const own = makeCertificate('node', 'zlayer-consensus:/zlayer/1', { issuer: authority, isLeaf: true });
  const address = await mount(t, { tls: { ...own, ca: authority.cert } });
  await assert.rejects(write(address), { code: 'UNAUTHENTICATED' });
  assert.equal(await statusOf(address), 401);
});

test('with tls, mounted nodes form a cluster by their certificates', async (t) => {
  const authority = makeCertificate('authority');
  const peers = await freeAddresses(2);
  const start = async (address: string, index: number) => {
    const own = makeCertificate('node', `zlayer-consensus:/zlayer/${index + 1}`, { issuer: authority, isLeaf: true });
    const tls = { ...own, ca: authority.cert };
    const server = createSecureServer({ ...tls, requestCert: true, rejectUnauthorized: false });
    t.after(() => server.close().closeAllConnections());
    const options = { id: index + 1, address, peers, directory: null, config: REAL_TIME_CONFIG, logger: SILENT };
    const node = await startNode({ ...options, tls, listen: listenAt(server, address), signal: t.signal, ...STATE });
    t.after(() => node.shutdown());
    return node;
  };
  const nodes = await Promise.all(peers.map(start));
  assert.equal(await nodes[1]?.propose('line', { timeoutMs: 60_000 }), 1);
});

test('allowUnauthenticatedLoopback admits callers on loopback, but none that a proxy reports as forwarded', async (t) => {
  const address = await mount(t, { allowUnauthenticatedLoopback: true });
  assert.equal(await write(address), 1);
  assert.deepEqual([await statusOf(address), await statusOf(address, { via: '1.1 proxy' })], [200, 401]);
});

test('a raftService that is mounted by hand refuses callers on loopback without a credential, unless it admits them', async (t) => {
  const [closed = '', open = ''] = await freeAddresses(2);
  const builder = new ConsensusNodeBuilder<string, number>(1, open).withConfig(REAL_TIME_CONFIG).withLogger(SILENT);
  const node = await builder.buildWith(new MemLogStore(), new MemStateMachine(STATE), new HttpNetwork());
  t.after(() => node.shutdown());
  await node.bootstrap();
  for (const [address, options] of [
    [closed, {}],
    [open, { allowUnauthenticatedLoopback: true }],
  ] as const) {
    const server = createServer();
    t.after(() => server.close().closeAllConnections());
    await listenAt(server, address)(raftService(node.raft, options));
  }
  const { mock } = t.mock.method(process, 'emitWarning', () => {});
  await assert.rejects(write(closed), { code: 'UNAUTHENTICATED', message: /allowUnauthenticatedLoopback/ });
  assert.equal((await fetch(`http://${closed}${HANDSHAKE}`, { method: 'HEAD' })).status, 401);
  assert.equal(await write(open), 1);
  const [warning, ...repeated] = mock.calls.map((call) => call.arguments);
  assert.match(String(warning?.[0]), /set its option allowUnauthenticatedLoopback/);
  assert.deepEqual([warning?.[1], repeated], [{ code: 'CONSENSUS_NO_CREDENTIAL' }, []]);
});

test('a raftService with TLS emits no warning for a caller without a certificate', async (t) => {
  const [address = ''] = await freeAddresses(1);
  const own = makeCertificate('node');
  const server = createSecureServer(own);
  t.after(() => server.close().closeAllConnections());
  await listenAt(server, address)(raftService({ inbound: null }));
  const { mock } = t.mock.method(process, 'emitWarning', () => {});
  const [response] = await once(get(`https://${address}${HANDSHAKE}`, { rejectUnauthorized: false }), 'response');
  assert.deepEqual([response.resume().statusCode, mock.callCount()], [401, 0]);
});

test('tls: undefined is refused unless the node serves only loopback, but the option may be omitted', async (t) => {
  const [remote, authToken] = ['node-1.invalid:9000', 'the-cluster-secret'];
  const alone = { authToken, address: remote, peers: [remote], clusterState: 'new', listen: () => undefined } as const;
  const refusal = {
    code: 'CONFIG',
    message: /tls.* is undefined, so node-1.invalid:9000 would be served in clear text/,
  };
  await assert.rejects(mount(t, { ...alone, tls: undefined }), refusal);
  await assert.rejects(mount(t, { authToken, clientAddress: remote, tls: undefined }), refusal);
  await mount(t, alone);
  assert.equal(await write(await mount(t, { authToken, tls: undefined }), { authToken }), 1);
});
