import assert from 'node:assert/strict';
import { execFile, spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { promisify } from 'node:util';
import { restoreSnapshot } from '../../../packages/etcd/src/start/restore-snapshot.ts';
import { startEtcd } from '../../../packages/etcd/src/start/start-etcd.ts';
import { ApiClient } from '../../../packages/etcd/test/support/api-client.ts';
import { OWN_PROGRAM } from '../../../packages/etcd/test/support/cluster.ts';
import { quickDirectory } from '../../../packages/etcd/test/support/quick-directory.ts';
import { hasEtcd, RealEtcd } from '../../../packages/etcd/test/support/real-etcd.ts';
import { startMember } from '../../../packages/etcd/test/support/start-member.ts';
import { freeAddresses } from '../../support/free-addresses.ts';
import { skipUnless } from '../../support/programs.ts';

const skip = skipUnless(
  hasEtcd && spawnSync('etcdctl', ['version']).status === 0,
  'the Debian packages etcd-server and etcd-client',
);
const ALL = { key: Buffer.of(0), rangeEnd: Buffer.of(0) };

test('moves all keys and leases to etcd and back with snapshots', {
  skip,
}, async (t) => {
  const dataDir = quickDirectory();
  const [peer] = await freeAddresses(1);
  const own = await startEtcd({
    dataDir,
    listenClientUrls: ['http://127.0.0.1:0'],
    advertisePeerUrl: `http://${peer}`,
  });
  const client = new ApiClient(own.clientAddresses[0] ?? '');
  t.after(async () => {
    client.close();
    await own.shutdown();
    rmSync(dataDir, { recursive: true });
  });
  await client.call('Lease.LeaseGrant', { ID: 7, TTL: 1000 });
  const put = (name: string, bytes: number, lease = 0) => ({
    requestPut: { key: Buffer.from(name), value: Buffer.alloc(bytes, name), lease },
  });
  // Enough data for several levels of branch pages, and for overflow pages.
  for (let first = 0; first < 1000; first += 100) {
    const success = Array.from({ length: 100 }, (_, index) => put(`key ${first + index}`, index === 7 ? 10_000 : 300));
    assert.ok('header' in (await client.call('KV.Txn', { success })));
  }
  await client.call('KV.Txn', { success: [put('key 5', 1, 7), put('key 6', 0)] });
  await client.call('KV.DeleteRange', { key: Buffer.from('key 9'), rangeEnd: Buffer.from('key 91') });
  const expected = await client.call('KV.Range', ALL);

  const file = join(dataDir, 'snapshot.db');
  const env = { ...process.env, ETCDCTL_API: '3' };
  await promisify(execFile)('etcdctl', ['--endpoints', own.clientAddresses[0] ?? '', 'snapshot', 'save', file], {
    env,
  });
  const real = await RealEtcd.start(file);
  t.after(() => real.stop());
  const restored = new ApiClient(real.address);
  t.after(() => restored.close());
  const actual = await restored.call('KV.Range', ALL);
  assert.deepEqual(contentOf(actual), contentOf(expected));
  assert.deepEqual(((await restored.call('Lease.LeaseTimeToLive', { ID: 7, keys: true })) as { keys: unknown }).keys, [
    Buffer.from('key 5'),
  ]);

  // Return from etcd, whose snapshot also has history and deletions, and compare with our own snapshot.
  await restored.call('KV.Txn', { success: [put('key 1', 5), put('new', 5, 7)] });
  await restored.call('KV.DeleteRange', { key: Buffer.from('key 2') });
  const fromEtcd = join(dataDir, 'etcd.db');
  await promisify(execFile)('etcdctl', ['--endpoints', real.address, 'snapshot', 'save', fromEtcd], { env });
  await checkRestore(t, file, expected);
  await checkRestore(t, fromEtcd, await restored.call('KV.Range', ALL));

  const damaged = readFileSync(fromEtcd);
  damaged.writeUInt8(damaged.readUInt8(20_000) ^ 1, 20_000);
  writeFileSync(fromEtcd, damaged);
  const target = join(dataDir, 'target');
  await assert.rejects(restoreSnapshot({ file: fromEtcd, dataDir: target }), /checksum does not match/);
  await assert.rejects(restoreSnapshot({ file, dataDir }), /is in use/);
  await restored.call('KV.Put', { key: Buffer.alloc(2000, 'k') });
  await promisify(execFile)('etcdctl', ['--endpoints', real.address, 'snapshot', 'save', fromEtcd], { env });
  await assert.rejects(restoreSnapshot({ file: fromEtcd, dataDir: target }), { code: 'KEY_TOO_LONG' });
  assert.ok(!readdirSync(dataDir).some((name) => name.startsWith('target')));
});

/** Restores a file with the command, and checks it on a second member, which receives the keys through Raft. */
async function checkRestore(t: TestContext, file: string, expected: object): Promise<void> {
  const dataDir = quickDirectory();
  // As in the root of a mounted volume.
  mkdirSync(join(dataDir, 'lost+found'));
  const [command, ...args] = OWN_PROGRAM;
  await promisify(execFile)(command, [...args, 'snapshot', 'restore', file, '--name=n1', `--data-dir=${dataDir}`]);
  const [n1 = '', n2 = ''] = (await freeAddresses(2)).map((address) => `http://${address}`);
  const first = await startMember(t, { name: 'n1', dataDir, advertisePeerUrl: n1 });
  t.after(() => rmSync(dataDir, { recursive: true, maxRetries: 5 }));
  const { client } = await startMember(t, { name: 'n2', initialCluster: { n1, n2 }, initialClusterState: 'existing' });
  const [before, after] = [contentOf(expected), contentOf(await client.call('KV.Range', ALL))];
  assert.deepEqual(after.kvs, before.kvs);
  assert.ok(after.revision > before.revision);
  assert.ok('code' in (await client.call('KV.Range', { ...ALL, revision: before.revision })));
  assert.ok('header' in (await client.call('Lease.LeaseRevoke', { ID: 7 })));
  assert.ok(!(await first.keys.get('key 5')));
}

function contentOf(reply: object): { readonly revision: bigint; readonly kvs: readonly unknown[] } {
  const { header, kvs } = reply as { header: { revision: bigint }; kvs: readonly unknown[] };
  assert.ok(kvs.length > 900);
  return { revision: header.revision, kvs };
}
