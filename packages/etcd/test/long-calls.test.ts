import assert from 'node:assert/strict';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import fs from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { type TestContext, test } from 'node:test';
import { freeAddresses } from '../../../tools/shared/free-addresses.ts';
import { startEtcd } from '../src/start-etcd.ts';
import { ApiClient } from './support/api-client.ts';
import { quickDirectory } from './support/quick-directory.ts';
import { WatchTalk } from './support/watch-talk.ts';

const key = Buffer.from('a');

async function clientOfOne(t: TestContext): Promise<ApiClient> {
  const [peer] = await freeAddresses(1);
  const dataDir = quickDirectory();
  const etcd = await startEtcd({
    dataDir,
    listenClientUrls: ['http://127.0.0.1:0'],
    advertisePeerUrl: `http://${peer}`,
    watchProgressIntervalMs: 100,
  });
  const client = new ApiClient(etcd.clientAddresses[0] ?? '');
  t.after(async () => {
    client.close();
    await etcd.shutdown();
    rmSync(dataDir, { recursive: true });
  });
  return client;
}

test('a watch tells how far it is when nothing happens', async (t) => {
  const client = await clientOfOne(t);
  const watch = new WatchTalk(client);
  watch.send({ createRequest: { key, progressNotify: true } });
  await watch.whenSeen({ watchId: 0n, created: true });
  await watch.whenSeen({ watchId: 0n, created: false });
  assert.ok('header' in (await client.ask('KV.Put', { key })));
  await watch.whenSeen({ watchId: 0n, type: 0 });
  watch.end();
});

test('a watch that is behind names no revision whose events are still to come', async (t) => {
  const client = await clientOfOne(t);
  await Promise.all([1, 2, 3].map(() => client.ask('KV.Put', { key })));
  const watch = client.talk('Watch.Watch');
  watch.write({ createRequest: { key, startRevision: 2n } });
  const answers = await watch.drop(1).take(3).toArray();
  watch.on('error', () => undefined).cancel();
  assert.deepEqual(
    answers.map(({ header }) => header.revision),
    [2n, 3n, 4n],
  );
});

test('a lease is kept alive while the disk has no room for writes', async (t) => {
  const client = await clientOfOne(t);
  await client.ask('Lease.LeaseGrant', { ID: 7n, TTL: 600n });
  const statfs = t.mock.method(fs, 'statfs', async () => ({ bavail: 1, bsize: 4096 }));
  syncBuiltinESMExports();
  t.after(() => {
    statfs.mock.restore();
    syncBuiltinESMExports();
  });
  while ('header' in (await client.ask('KV.Put', { key }))) {}
  const renewals = client.talk('Lease.LeaseKeepAlive');
  renewals.end({ ID: 7n });
  const [{ TTL }] = await once(renewals, 'data');
  assert.equal(TTL, 600n);
});
