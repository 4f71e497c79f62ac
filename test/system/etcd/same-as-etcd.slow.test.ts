import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { after, before, describe, test } from 'node:test';
import { inspect } from 'node:util';
import { type Etcd, startEtcd } from '../../../packages/etcd/src/start/start-etcd.ts';
import { ApiClient } from '../../../packages/etcd/test/support/api-client.ts';
import { quickDirectory } from '../../../packages/etcd/test/support/quick-directory.ts';
import { randomCall } from '../../../packages/etcd/test/support/random-messages.ts';
import { etcdVersion, hasEtcd, RealEtcd } from '../../../packages/etcd/test/support/real-etcd.ts';
import { WatchCall } from '../../../packages/etcd/test/support/watch-call.ts';
import { freeAddresses } from '../../support/free-addresses.ts';
import { skipUnless } from '../../support/programs.ts';
import { Random } from '../../support/random.ts';

const hasEtcdctl = spawnSync('etcdctl', ['version']).status === 0;
const CALLS = 300;

describe(`compared with etcd ${etcdVersion}`, { skip: skipUnless(hasEtcd, 'the Debian package etcd-server') }, () => {
  const dataDir = quickDirectory();
  let real: RealEtcd;
  let own: Etcd;
  let addresses: readonly string[];
  let clients: readonly ApiClient[];

  before(async () => {
    const [peer] = await freeAddresses(1);
    [real, own] = await Promise.all([
      RealEtcd.start(),
      startEtcd({ dataDir, listenClientUrls: ['http://127.0.0.1:0'], advertisePeerUrl: `http://${peer}` }),
    ]);
    addresses = [real.address, ...own.clientAddresses];
    clients = addresses.map((address) => new ApiClient(address));
  });
  after(async () => {
    for (const client of clients) {
      client.close();
    }
    await Promise.all([real.stop(), own.shutdown()]);
    rmSync(dataDir, { recursive: true });
  });

  /** Sends a request to both servers, asserts that the responses match, and returns the response. */
  async function callBoth(method: string, message: object): Promise<Reply> {
    const replies = await Promise.all(clients.map((client) => client.call(method, message)));
    const [expected = {}, actual = {}] = replies.map(comparable);
    assert.deepEqual(actual, expected, `${method} ${inspect(message, { depth: null })}`);
    return actual;
  }

  test('returns the same responses to random requests', async () => {
    const random = new Random(1);
    let now = 1;
    for (let i = 0; i < CALLS; i += 1) {
      const { method, message } = randomCall(random, now);
      now = Number((await callBoth(method, message)).header?.revision ?? now);
    }
  });

  test('delivers the same watch events', async () => {
    const key = Buffer.from('w');
    const put = async (value: string) =>
      (await callBoth('KV.Put', { key, value: Buffer.from(value) })).header?.revision ?? 0n;
    const create = (message: object) => ({ createRequest: { key, ...message } });
    const first = await put('1');
    await callBoth('KV.DeleteRange', { key });
    await put('2');
    const talks = clients.map((client) => new WatchCall(client));
    for (const watchCall of talks) {
      watchCall.send(
        create({ startRevision: first, prevKv: true }),
        create({ startRevision: first, filters: [0] }),
        // This watch has no events, so create it before one that the test waits for. etcd syncs watches every 100 ms,
        // and the compaction below would cancel an unsynced one.
        create({ startRevision: first, filters: [0, 1] }),
        create({ startRevision: first, filters: [1], watchId: 7 }),
        create({ watchId: 7 }),
        create({ rangeEnd: Buffer.from('a') }),
        create({ startRevision: first + 4n }),
        create({ key: '', rangeEnd: Buffer.of(0) }),
      );
      await watchCall.whenSeen({ watchId: 4n, created: true });
    }
    await put('3');
    const last = await put('4');
    for (const watchCall of talks) {
      for (const watchId of [0n, 3n, 4n, 7n]) {
        await watchCall.whenSeen({ watchId, modRevision: last });
      }
      watchCall.send({ cancelRequest: { watchId: 7 } }, { cancelRequest: { watchId: 70 } });
      await watchCall.whenSeen({ watchId: 7n, canceled: true });
      // Request the progress of all watches.
      watchCall.send({ progressRequest: {} });
      await watchCall.whenSeen({ watchId: -1n, created: false });
    }
    await callBoth('KV.Compact', { revision: last });
    for (const watchCall of talks) {
      watchCall.send(create({ startRevision: first }));
      await watchCall.whenSeen({ watchId: 5n, canceled: true });
      watchCall.end();
    }
    const [expected, actual] = talks.map(({ seen }) => seen);
    // The only difference: etcd sends no cancel reason, which one of its clients needs.
    const cancelReason = 'etcdserver: mvcc: required revision has been compacted';
    Object.assign(expected?.get(5n)?.at(-1) ?? {}, { cancelReason });
    assert.deepEqual(actual, expected);
  });

  test('returns the same JSON', async () => {
    const [key, name] = ['anNvbg==', 'bG9jaw=='];
    const calls: readonly (readonly [path: string, body: object])[] = [
      ['kv/put', { key, value: 'YmFy' }],
      ['kv/put', { key, value: 'YmF6', prev_kv: true }],
      ['kv/range', { key, rangeEnd: 'AA==', sort_order: 'DESCEND', sortTarget: 'VALUE', limit: 1 }],
      ['kv/range', {}],
      ['kv/range', { key, revision: '1000000' }],
      [
        'kv/txn',
        {
          compare: [{ key, target: 'VERSION', result: 'GREATER', version: '1' }],
          success: [{ request_range: { key } }, { requestDeleteRange: { key, prevKv: true } }],
        },
      ],
      ['lease/grant', { ID: '77', TTL: '100' }],
      ['lease/keepalive', { ID: 77 }],
      ['lease/revoke', { ID: '78' }],
      ['lock/lock', { name, lease: '77' }],
      ['election/campaign', { name: key, lease: '77', value: 'YQ==' }],
      ['election/campaign', { name: key, lease: '77', value: 'Yg==' }],
      ['election/leader', { name: key }],
      ['election/proclaim', { leader: { name: key, key, rev: 1, lease: 77 } }],
      ['election/proclaim', {}],
      ['election/leader', { name }],
      ['lock/unlock', { key: 'bG9jay80ZA==' }],
      ['lock/unlock', { key: 'bG9jay80ZA==' }],
      ['election/leader', { name }],
    ];
    for (const [path, body] of calls) {
      const replies = addresses.map(async (address) => {
        const response = await fetch(`http://${address}/v3/${path}`, { method: 'POST', body: JSON.stringify(body) });
        // These fields are specific to each cluster.
        const text = (await response.text()).replaceAll(/"(cluster_id|member_id|raft_term)":"\d+",?/g, '');
        const json = JSON.parse(text.replaceAll(/, ?\}/g, '}'));
        // A documented difference: only etcd 3.4 repeats the message in `error`.
        return [response.status, etcdVersion === '3.4' ? json : { ...json, error: null }];
      });
      const [expected, actual] = await Promise.all(replies);
      assert.deepEqual(actual, expected, `${path} ${JSON.stringify(body)}`);
    }
  });

  for (const [title, from, to] of [
    ['in from etcd', 0, 1],
    ['back to it', 1, 0],
  ] as const) {
    test(`keys are mirrored on the way ${title}`, {
      skip: skipUnless(hasEtcdctl, 'the Debian package etcd-client'),
    }, async () => {
      const [source, target] = [clients[from], clients[to]];
      assert.ok(source !== undefined && target !== undefined);
      const prefix = `mirror-${from}/`;
      const [first, second] = [Buffer.from(`${prefix}1`), Buffer.from(`${prefix}2`)];
      const watch = new WatchCall(target);
      watch.send({ createRequest: { key: first } }, { createRequest: { key: second } });
      await watch.whenSeen({ watchId: 1n, created: true });
      await source.call('KV.Put', { key: first, value: Buffer.from('x') });
      const [sourceAddress = '', targetAddress = ''] = [addresses[from], addresses[to]];
      const args = ['--endpoints', sourceAddress, 'make-mirror', `--prefix=${prefix}`, targetAddress];
      const mirror = spawn('etcdctl', args, { stdio: 'ignore', env: { ...process.env, ETCDCTL_API: '3' } });
      await watch.whenSeen({ watchId: 0n, type: 0 });
      await source.call('KV.Put', { key: second, value: Buffer.from('y') });
      await watch.whenSeen({ watchId: 1n, type: 0 });
      watch.end();
      mirror.kill();
      await once(mirror, 'exit');
    });
  }
});

interface Reply {
  readonly header?: { readonly revision: bigint };
  readonly [field: string]: unknown;
}

/** Removes the fields that differ between clusters or change over time. */
function comparable(reply: object): Reply {
  const { header, leases, ...rest } = reply as Reply & { leases?: { ID: bigint }[] };
  return {
    ...rest,
    ...(header && { header: { revision: header.revision } }),
    ...(rest['grantedTTL'] !== undefined && rest['grantedTTL'] !== 0n && { TTL: 0n }),
    ...(leases && { leases: leases.sort((left, right) => Number(left.ID - right.ID)) }),
  };
}
