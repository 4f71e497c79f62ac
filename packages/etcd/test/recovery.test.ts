import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { backUpNode, restoreBackup } from 'zlayer-consensus/offline';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { storeNodeOf } from '../../../test/support/store-node.ts';
import { restoreSnapshot } from '../src/start/restore-snapshot.ts';
import { startEtcd } from '../src/start/start-etcd.ts';
import { quickDirectory } from './support/quick-directory.ts';

test('after a restore, revisions continue above all earlier ones, which are compacted', async (t) => {
  const folder = quickDirectory();
  const [address = ''] = await freeAddresses(1);
  const start = (name: string) =>
    startEtcd({
      dataDir: join(folder, name),
      listenClientUrls: ['http://127.0.0.1:0'],
      listenPeerUrls: [`http://${address}`],
      advertisePeerUrl: `http://${address}`,
    });
  let etcd = await start('original');
  t.after(async () => {
    await etcd.shutdown();
    rmSync(folder, { recursive: true });
  });
  const post = async (path: string, body: object) => {
    const request = { method: 'POST', body: JSON.stringify(body) };
    return JSON.parse(await (await fetch(`http://${etcd.clientAddresses[0]}/v3/kv/${path}`, request)).text());
  };
  const [key, file] = [btoa('k'), join(folder, 'backup')];
  await backUpNode(storeNodeOf(etcd.keys), { file });
  const lost = (await post('put', { key, value: btoa('lost') })).header;
  const { nodeId } = etcd.keys.node;
  await etcd.shutdown();

  const { bumpIndex } = await restoreBackup({ file, directory: join(folder, 'restored'), nodeId, address });
  etcd = await start('restored');
  const { header } = await post('put', { key, value: btoa('new') });
  assert.equal(header.revision, String(bumpIndex + 1));
  assert.ok(BigInt(header.raft_term) > BigInt(lost.raft_term));
  assert.equal((await post('range', { key, revision: header.revision })).kvs[0].mod_revision, header.revision);
  assert.match((await post('range', { key, revision: lost.revision })).message, /has been compacted/);
});

test('of the members that were restored from one snapshot, only the first starts', async (t) => {
  const folder = quickDirectory();
  const [first = '', second = ''] = await freeAddresses(2);
  const start = (name: string, address: string) =>
    startEtcd({
      name,
      dataDir: join(folder, name),
      listenClientUrls: ['http://127.0.0.1:0'],
      listenPeerUrls: [`http://${address}`],
      advertisePeerUrl: `http://${address}`,
      ...(name !== 'original' && { initialCluster: { a: `http://${first}`, b: `http://${second}` } }),
    });
  let etcd = await start('original', first);
  t.after(async () => {
    await etcd.shutdown();
    rmSync(folder, { recursive: true });
  });
  const response = await fetch(`http://${etcd.clientAddresses[0]}/v3/maintenance/snapshot`, {
    method: 'POST',
    body: '{}',
  });
  const lines = (await response.text()).trim().split('\n');
  const file = join(folder, 'snapshot');
  writeFileSync(file, Buffer.concat(lines.map((line) => Buffer.from(JSON.parse(line).result.blob, 'base64'))));
  await etcd.shutdown();

  for (const name of ['a', 'b']) {
    await restoreSnapshot({ file, name, dataDir: join(folder, name) });
  }
  etcd = await start('a', first);
  await assert.rejects(start('b', second), { code: 'IDENTITY', message: /there are two clusters/ });
  await etcd.keys.put('k', 'v');
});
