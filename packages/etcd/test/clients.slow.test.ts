import assert from 'node:assert/strict';
import { execFile, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { after, before, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { Etcd3 } from 'etcd3';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { skipUnless } from '../../../test/support/programs.ts';
import { type Etcd, startEtcd } from '../src/start/start-etcd.ts';
import { ApiClient } from './support/api-client.ts';
import { quickDirectory } from './support/quick-directory.ts';

/** The system Python, which sees Debian's packages. */
const PYTHON = '/usr/bin/python3';
const SCENARIO = fileURLToPath(new URL('support/scenario.py', import.meta.url));
const hasPythonClient = spawnSync(PYTHON, ['-c', 'import etcd3']).status === 0;

describe('etcd clients', () => {
  const dataDir = quickDirectory();
  let etcd: Etcd;
  let address: string;

  before(async () => {
    const [peer] = await freeAddresses(1);
    etcd = await startEtcd({ dataDir, listenClientUrls: ['http://127.0.0.1:0'], advertisePeerUrl: `http://${peer}` });
    address = etcd.clientAddresses[0] ?? '';
  });
  after(async () => {
    await etcd.shutdown();
    rmSync(dataDir, { recursive: true });
  });

  test("runs the documented examples of npm's etcd3", async (t) => {
    const client = new Etcd3({ hosts: `http://${address}` });
    t.after(() => client.close());
    await client.put('foo').value('bar');
    assert.equal(await client.get('foo').string(), 'bar');
    await client.put('fooz').value(5);
    assert.deepEqual(await client.getAll().prefix('foo').strings(), { foo: 'bar', fooz: '5' });
    assert.deepEqual(await client.getAll().sort('Value', 'Descend').limit(1).keys(), ['foo']);

    const watcher = await client.watch().prefix('seen').create();
    const seen = once(watcher, 'put');
    await client.put('seen/1').value('x');
    assert.equal((await seen)[0].value.toString(), 'x');
    await watcher.cancel();

    const lease = client.lease(30);
    await lease.put('mine').value('1');
    assert.equal((await lease.keepaliveOnce()).TTL, '30');
    await lease.revoke();
    assert.equal(await client.get('mine'), null);

    const taken = await client.if('foo', 'Value', '==', 'bar').then(client.put('foo').value('new')).commit();
    assert.ok(taken.succeeded);
    await client.stm().transact(async (transaction) => {
      await transaction.put('foo').value(`${await transaction.get('foo').string()}er`);
    });
    assert.equal(await client.get('foo').string(), 'newer');

    const lock = client.lock('l').ttl(10);
    await lock.acquire();
    await assert.rejects(client.lock('l').acquire(), /Failed to acquire a lock/);
    await lock.release();

    const campaign = client.election('boss').campaign('me');
    await once(campaign, 'elected');
    assert.equal(await client.election('boss').leader(), 'me');
    await campaign.resign();
    await client.delete().all();
  });

  test('streams a range in several messages', async (t) => {
    const client = new ApiClient(address);
    t.after(() => client.close());
    const keys = Array.from({ length: 30 }, (_, index) => Buffer.from(`stream/${index + 10}`));
    await Promise.all(keys.map((key) => client.call('KV.Put', { key, value: key })));
    const range = { key: Buffer.from('stream/'), rangeEnd: Buffer.from('stream0'), limit: 25 };
    const parts = (await client.callStream('KV.RangeStream', range)) as readonly Part[];
    const whole = (await client.call('KV.Range', range)) as Part['rangeResponse'];
    assert.equal(parts.length, 2);
    assert.deepEqual({ ...parts.at(-1)?.rangeResponse, kvs: parts.flatMap((part) => part.rangeResponse.kvs) }, whole);
    await assert.rejects(client.callStream('KV.RangeStream', { ...range, sortOrder: 2 }), /custom sort orders/);
  });

  test('rejects cross-origin requests from browsers', async () => {
    const codes = ['http://example.com', 'null', `http://${address}`].map(async (origin) => {
      const request = { method: 'POST', headers: { origin }, body: '{"key": "YQ=="}' };
      return (await fetch(`http://${address}/v3/kv/range`, request)).status;
    });
    assert.deepEqual(await Promise.all(codes), [403, 403, 200]);
  });

  test("runs the documented examples of Debian's python3-etcd3", {
    skip: skipUnless(hasPythonClient, 'the Debian package python3-etcd3'),
  }, async () => {
    const [host = '', port = ''] = address.split(':');
    const { stdout } = await promisify(execFile)(PYTHON, [SCENARIO, host, port]);
    assert.equal(stdout, 'all is well\n');
  });
});

interface Part {
  readonly rangeResponse: { readonly kvs: readonly object[] };
}
