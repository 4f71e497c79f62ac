import assert from 'node:assert/strict';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import fs from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { type TestContext, test } from 'node:test';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { storeNodeOf } from '../../../test/support/store-node.ts';
import { startEtcd } from '../src/start/start-etcd.ts';
import { ApiClient } from './support/api-client.ts';
import { quickDirectory } from './support/quick-directory.ts';
import { startMember } from './support/start-member.ts';
import { WatchCall } from './support/watch-call.ts';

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

test('sends progress notifications to an idle watch', async (t) => {
  const client = await clientOfOne(t);
  const watch = new WatchCall(client);
  watch.send({ createRequest: { key, progressNotify: true } });
  await watch.whenSeen({ watchId: 0n, created: true });
  await watch.whenSeen({ watchId: 0n, created: false });
  assert.ok('header' in (await client.call('KV.Put', { key })));
  await watch.whenSeen({ watchId: 0n, type: 0 });
  watch.end();
});

test('reports no progress beyond the undelivered events of a lagging watch', async (t) => {
  const client = await clientOfOne(t);
  await Promise.all([1, 2, 3].map(() => client.call('KV.Put', { key })));
  const watch = client.openStream('Watch.Watch');
  watch.write({ createRequest: { key, startRevision: 2n } });
  const replies = await watch.drop(1).take(1).toArray();
  watch.on('error', () => undefined).cancel();
  assert.deepEqual(
    replies.map(({ header, events }) => [header.revision, events.length]),
    [[4n, 3]],
  );
});

test('sends no events to a watch of the first key that filters out puts and deletes', async (t) => {
  const { client } = await startMember(t, { listenPeerUrls: ['http://127.0.0.1:0'] });
  const watch = new WatchCall(client);
  watch.send({ createRequest: { key: Buffer.of(0), filters: [0, 1] } }, { createRequest: { key } });
  await watch.whenSeen({ watchId: 1n, created: true });
  await client.call('KV.Put', { key });
  await client.call('KV.DeleteRange', { key });
  await client.call('KV.Put', { key });
  await watch.whenSeen({ watchId: 1n, modRevision: 4n });
  watch.end();
  assert.equal(watch.seen.get(0n)?.length, 1);
});

test('delivers a deletion at the compaction revision after its previous value is deleted', async (t) => {
  const client = await clientOfOne(t);
  await client.call('KV.Put', { key });
  await client.call('KV.DeleteRange', { key });
  await client.call('KV.Compact', { revision: 3n, physical: true });
  const watch = new WatchCall(client);
  watch.send({ createRequest: { key, startRevision: 3n, prevKv: true } });
  await watch.whenSeen({ watchId: 0n, type: 1, modRevision: 3n, prevKv: null });
  watch.end();
});

test('renews a lease without a log entry', async (t) => {
  const client = await clientOfOne(t);
  await client.call('Lease.LeaseGrant', { ID: 7n, TTL: 600n });
  const raftIndex = async () => ((await client.call('Maintenance.Status', {})) as { raftIndex: bigint }).raftIndex;
  const before = await raftIndex();
  const renewals = client.openStream('Lease.LeaseKeepAlive');
  renewals.write({ ID: 7n });
  const replies = await renewals.end({ ID: 8n }).toArray();
  assert.deepEqual(Object.fromEntries(replies.map(({ ID, TTL }) => [ID, TTL])), { 7: 600n, 8: 0n });
  assert.equal(await raftIndex(), before);
});

test('renews a lease while the disk is too full for writes', async (t) => {
  const client = await clientOfOne(t);
  await client.call('Lease.LeaseGrant', { ID: 7n, TTL: 600n });
  const statfs = t.mock.method(fs, 'statfs', async () => ({ bavail: 1, bsize: 4096 }));
  syncBuiltinESMExports();
  t.after(() => {
    statfs.mock.restore();
    syncBuiltinESMExports();
  });
  while ('header' in (await client.call('KV.Put', { key }))) {}
  const renewals = client.openStream('Lease.LeaseKeepAlive');
  renewals.end({ ID: 7n });
  const [{ TTL }] = await once(renewals, 'data');
  assert.equal(TTL, 600n);
});

test('returns the count and the previous values of a deletion that the store defers', async (t) => {
  const client = await clientOfOne(t);
  const keys = Array.from({ length: 1100 }, (_, index) => Buffer.from(`k${1000 + index}`));
  const range = { key: Buffer.from('k'), rangeEnd: Buffer.from('l') };
  for (const prevKv of [false, true]) {
    for (let first = 0; first < keys.length; first += 100) {
      await client.call('KV.Txn', {
        success: keys.slice(first, first + 100).map((each) => ({ requestPut: { key: each } })),
      });
    }
    type Reply = { deleted?: bigint; prevKvs?: { key: Buffer }[]; responses?: { responseDeleteRange: Reply }[] };
    const whole: Reply = await (prevKv
      ? client.call('KV.Txn', { success: [{ requestDeleteRange: { ...range, prevKv } }] })
      : client.call('KV.DeleteRange', range));
    const reply = whole.responses?.[0]?.responseDeleteRange ?? whole;
    assert.deepEqual([reply.deleted, reply.prevKvs?.map((each) => each.key)], [1100n, prevKv ? keys : []]);
    assert.equal(((await client.call('KV.Range', range)) as { count: bigint }).count, 0n);
  }
});

test('lists more leases, and more keys of a lease, than fit into one step', async (t) => {
  const { client, keys } = await startMember(t, { listenPeerUrls: ['http://127.0.0.1:0'] });
  const ids = Array.from({ length: 1100 }, (_, index) => BigInt(index + 1));
  const puts = ids.map((id) => ({ type: 'put', key: Buffer.from(`${1000n + id}`), value: key, lease: 1n }) as const);
  const grants = ids.map((lease) => ({ type: 'grant', lease, ttlMs: 600_000 }) as const);
  await storeNodeOf(keys).propose({ type: 'batch', requests: [...grants, ...puts] });
  const listed: { leases?: { ID: bigint }[] } = await client.call('Lease.LeaseLeases', {});
  assert.deepEqual(
    listed.leases?.map(({ ID }) => ID),
    ids,
  );
  const leased: { keys?: Buffer[] } = await client.call('Lease.LeaseTimeToLive', { ID: 1, keys: true });
  assert.deepEqual(
    leased.keys,
    puts.map((put) => put.key),
  );
});
