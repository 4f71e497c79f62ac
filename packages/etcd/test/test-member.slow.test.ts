/** Members as test harnesses start them. */
import assert from 'node:assert/strict';
import { existsSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { credentials } from '@grpc/grpc-js';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { readFlags } from '../src/cli/flags.ts';
import { startEtcd } from '../src/start/start-etcd.ts';
import type { MemberMessage } from '../src/wire/messages.ts';
import { ApiClient } from './support/api-client.ts';
import { quickDirectory } from './support/quick-directory.ts';
import { startMember } from './support/start-member.ts';

test('runs independent members in memory, which list the ports that they have bound', async (t) => {
  const [first, second] = await Promise.all([startEtcd({ inMemory: true }), startEtcd({ inMemory: true })]);
  const client = new ApiClient(first.clientAddresses[0] ?? '');
  t.after(() => {
    client.close();
    return Promise.all([first[Symbol.asyncDispose](), second.shutdown()]);
  });
  await client.call('KV.Put', { key: Buffer.from('a') });
  assert.deepEqual([Boolean(await first.keys.get('a')), Boolean(await second.keys.get('a'))], [true, false]);
  const { members }: { members?: readonly MemberMessage[] } = await client.call('Cluster.MemberList', {});
  assert.deepEqual(members?.[0]?.clientURLs, [`http://${first.clientAddresses[0]}`]);
  assert.ok(!existsSync('default.etcd'));
  await assert.rejects(startEtcd({ inMemory: true, dataDir: 'a' }), /cannot be combined with dataDir/);
});

test("starts and restarts with the flags of controller-runtime's envtest", async (t) => {
  const dataDir = quickDirectory();
  const { options } = readFlags(['--listen-peer-urls=http://localhost:0', '--unsafe-no-fsync=true'], {});
  const before = await startMember(t, { ...options, dataDir });
  await before.keys.put('a', '');
  await before.shutdown();
  const after = await startMember(t, { ...options, dataDir });
  t.after(() => rmSync(dataDir, { recursive: true }));
  assert.ok(await after.keys.get('a'));
});

test('forms a cluster and serves clients with generated certificates', async (t) => {
  const root = quickDirectory();
  const initialCluster = Object.fromEntries((await freeAddresses(2)).map((peer, at) => [`n${at}`, `https://${peer}`]));
  const options = { initialCluster, autoTls: true, peerAutoTls: true, listenClientUrls: ['https://127.0.0.1:0'] };
  const [first] = await Promise.all(
    ['n0', 'n1'].map((name) => startMember(t, { ...options, name, dataDir: join(root, name) })),
  );
  const channel = credentials.createSsl(readFileSync(join(root, 'n0', 'fixtures', 'client', 'cert.pem')));
  const client = new ApiClient(first?.clientAddresses[0] ?? '', channel);
  t.after(() => {
    client.close();
    rmSync(root, { recursive: true });
  });
  assert.ok('header' in (await client.call('KV.Put', { key: Buffer.from('a') })));
  await assert.rejects(
    startEtcd({ peerAutoTls: true, advertisePeerUrl: 'https://192.0.2.1:1' }),
    /does not authenticate/,
  );
});
