import assert from 'node:assert/strict';
import { execFile, spawnSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { freeAddresses } from '../../../tools/shared/free-addresses.ts';
import { startEtcd } from '../src/start-etcd.ts';
import { ApiClient } from './support/api-client.ts';
import { quickDirectory } from './support/quick-directory.ts';
import { hasEtcd, RealEtcd } from './support/real-etcd.ts';

const skip =
  !(hasEtcd && spawnSync('etcdctl', ['version']).status === 0) && 'needs Debian packages etcd-server, etcd-client';
const ALL = { key: Buffer.of(0), rangeEnd: Buffer.of(0) };

test('writes a snapshot from which etcd restores all keys and leases and continues at the next revision', {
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
});

function contentOf(reply: object): object {
  const { header, kvs } = reply as { header: { revision: bigint }; kvs: readonly unknown[] };
  assert.ok(kvs.length > 900);
  return { revision: header.revision, kvs };
}
