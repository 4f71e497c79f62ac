import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startEtcd } from '../src/start/start-etcd.ts';
import { ApiClient } from './support/api-client.ts';
import { WatchCall } from './support/watch-call.ts';

test('splits a large revision into fragments, and marks all except the last', async (t) => {
  const etcd = await startEtcd({ inMemory: true, listenClientUrls: ['http://127.0.0.1:0'] });
  const client = new ApiClient(etcd.clientAddresses[0] ?? '');
  const watch = new WatchCall(client);
  t.after(async () => {
    watch.end();
    client.close();
    await etcd[Symbol.asyncDispose]();
  });
  for (const key of ['a', 'b', 'c', 'd', 'e']) {
    await client.call('KV.Put', { key: Buffer.from(key), value: Buffer.alloc(400_000) });
  }
  const range = { key: Buffer.from('a'), rangeEnd: Buffer.from('z') };
  watch.send({ createRequest: { ...range, startRevision: 7n, prevKv: true, fragment: true } });
  await client.call('KV.DeleteRange', range);
  await client.call('KV.Put', { key: range.key });
  await watch.whenSeen({ watchId: 0n, modRevision: 8n });
  assert.deepEqual(watch.areFragments.slice(0, 3), [true, true, false]);
  assert.equal(watch.seen.get(0n)?.filter((event) => event['modRevision'] === 7n).length, 5);
});
