import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { test } from 'node:test';
import { freeAddresses } from '../../../tools/shared/free-addresses.ts';
import { startEtcd } from '../src/start-etcd.ts';
import { ApiClient } from './support/api-client.ts';
import { quickDirectory } from './support/quick-directory.ts';
import { WatchTalk } from './support/watch-talk.ts';

test('a watch tells how far it is when nothing happens', async (t) => {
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
  const watch = new WatchTalk(client);
  watch.send({ createRequest: { key: Buffer.from('a'), progressNotify: true } });
  await watch.whenSeen({ watchId: 0n, created: true });
  await watch.whenSeen({ watchId: 0n, created: false });
  assert.ok('header' in (await client.ask('KV.Put', { key: Buffer.from('a') })));
  await watch.whenSeen({ watchId: 0n, type: 0 });
  watch.end();
});
