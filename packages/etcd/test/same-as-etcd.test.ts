import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { after, before, describe, test } from 'node:test';
import { inspect } from 'node:util';
import { Random } from '../../../test/support/random.ts';
import { freeAddresses } from '../../../tools/shared/free-addresses.ts';
import { type Etcd, startEtcd } from '../src/start-etcd.ts';
import { ApiClient } from './support/api-client.ts';
import { quickDirectory } from './support/quick-directory.ts';
import { randomCall } from './support/random-messages.ts';
import { etcdVersion, hasEtcd, RealEtcd } from './support/real-etcd.ts';
import { WatchTalk } from './support/watch-talk.ts';

const hasEtcdctl = spawnSync('etcdctl', ['version']).status === 0;
const CALLS = 300;

describe(`beside etcd ${etcdVersion}`, { skip: !hasEtcd && 'needs Debian package etcd-server' }, () => {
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

  /** Resolves with the answer, which both must give. */
  async function ask(method: string, message: object): Promise<Answer> {
    const answers = await Promise.all(clients.map((client) => client.ask(method, message)));
    const [expected = {}, actual = {}] = answers.map(comparable);
    assert.deepEqual(actual, expected, `${method} ${inspect(message, { depth: null })}`);
    return actual;
  }

  test('answers the same, whatever it is asked', async () => {
    const random = new Random(1);
    let now = 1;
    for (let i = 0; i < CALLS; i += 1) {
      const { method, message } = randomCall(random, now);
      now = Number((await ask(method, message)).header?.revision ?? now);
    }
  });

  test('shows the same to watchers', async () => {
    const key = Buffer.from('w');
    const put = async (value: string) =>
      (await ask('KV.Put', { key, value: Buffer.from(value) })).header?.revision ?? 0n;
    const create = (message: object) => ({ createRequest: { key, ...message } });
    const first = await put('1');
    await ask('KV.DeleteRange', { key });
    await put('2');
    const talks = clients.map((client) => new WatchTalk(client));
    for (const talk of talks) {
      talk.send(
        create({ startRevision: first, prevKv: true }),
        create({ startRevision: first, filters: [0] }),
        // Shows nothing, so it comes before one that is waited for: etcd lets watches catch up every 100 ms, and the
        // compaction below would end one that has missed its turn.
        create({ startRevision: first, filters: [0, 1] }),
        create({ startRevision: first, filters: [1], watchId: 7 }),
        create({ watchId: 7 }),
        create({ rangeEnd: Buffer.from('a') }),
        create({ startRevision: first + 4n }),
        create({ key: '', rangeEnd: Buffer.of(0) }),
      );
      await talk.whenSeen({ watchId: 4n, created: true });
    }
    await put('3');
    const last = await put('4');
    for (const talk of talks) {
      for (const watchId of [0n, 3n, 4n, 7n]) {
        await talk.whenSeen({ watchId, modRevision: last });
      }
      talk.send({ cancelRequest: { watchId: 7 } }, { cancelRequest: { watchId: 70 } });
      await talk.whenSeen({ watchId: 7n, canceled: true });
      // How far all of them are.
      talk.send({ progressRequest: {} });
      await talk.whenSeen({ watchId: -1n, created: false });
    }
    await ask('KV.Compact', { revision: last });
    for (const talk of talks) {
      talk.send(create({ startRevision: first }));
      await talk.whenSeen({ watchId: 5n, canceled: true });
      talk.end();
    }
    const [expected, actual] = talks.map(({ seen }) => seen);
    // The one difference: etcd tells no reason, and one of its clients needs it.
    const cancelReason = 'etcdserver: mvcc: required revision has been compacted';
    Object.assign(expected?.get(5n)?.at(-1) ?? {}, { cancelReason });
    assert.deepEqual(actual, expected);
  });

  test('speaks JSON as it does', async () => {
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
      const answers = addresses.map(async (address) => {
        const response = await fetch(`http://${address}/v3/${path}`, { method: 'POST', body: JSON.stringify(body) });
        // Of a cluster of its own.
        const text = (await response.text()).replaceAll(/"(cluster_id|member_id|raft_term)":"\d+",?/g, '');
        const json = JSON.parse(text.replaceAll(/, ?\}/g, '}'));
        // In the table of differences: only 3.4 has the message a second time.
        return [response.status, etcdVersion === '3.4' ? json : { ...json, error: null }];
      });
      const [expected, actual] = await Promise.all(answers);
      assert.deepEqual(actual, expected, `${path} ${JSON.stringify(body)}`);
    }
  });

  for (const [title, from, to] of [
    ['in from etcd', 0, 1],
    ['back to it', 1, 0],
  ] as const) {
    test(`keys are mirrored on the way ${title}`, {
      skip: !hasEtcdctl && 'needs Debian package etcd-client',
    }, async () => {
      const [source, target] = [clients[from], clients[to]];
      assert.ok(source !== undefined && target !== undefined);
      const prefix = `mirror-${from}/`;
      const [first, second] = [Buffer.from(`${prefix}1`), Buffer.from(`${prefix}2`)];
      const watch = new WatchTalk(target);
      watch.send({ createRequest: { key: first } }, { createRequest: { key: second } });
      await watch.whenSeen({ watchId: 1n, created: true });
      await source.ask('KV.Put', { key: first, value: Buffer.from('x') });
      const [sourceAddress = '', targetAddress = ''] = [addresses[from], addresses[to]];
      const args = ['--endpoints', sourceAddress, 'make-mirror', `--prefix=${prefix}`, targetAddress];
      const mirror = spawn('etcdctl', args, { stdio: 'ignore', env: { ...process.env, ETCDCTL_API: '3' } });
      await watch.whenSeen({ watchId: 0n, type: 0 });
      await source.ask('KV.Put', { key: second, value: Buffer.from('y') });
      await watch.whenSeen({ watchId: 1n, type: 0 });
      watch.end();
      mirror.kill();
      await once(mirror, 'exit');
    });
  }
});

interface Answer {
  readonly header?: { readonly revision: bigint };
  readonly [field: string]: unknown;
}

/** Without what tells one cluster from another, and what passes with time. */
function comparable(answer: object): Answer {
  const { header, leases, ...rest } = answer as Answer & { leases?: { ID: bigint }[] };
  return {
    ...rest,
    ...(header && { header: { revision: header.revision } }),
    ...(rest['grantedTTL'] !== undefined && rest['grantedTTL'] !== 0n && { TTL: 0n }),
    ...(leases && { leases: leases.sort((left, right) => Number(left.ID - right.ID)) }),
  };
}
