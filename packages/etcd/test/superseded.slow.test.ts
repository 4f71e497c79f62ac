import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { isMarkedSuperseded } from 'zlayer-consensus/extension';
import { recoverQuorum } from 'zlayer-consensus/offline';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { until } from '../../../test/support/until.ts';
import { SILENT } from '../../consensus/test/support/cluster.ts';
import { openStateReader } from '../../lmdb/src/index.ts';
import { type Etcd, startEtcd } from '../src/start/start-etcd.ts';
import { quickDirectory } from './support/quick-directory.ts';

async function post({ clientAddresses }: Etcd, path: string, body: object) {
  const request = { method: 'POST', body: JSON.stringify(body) };
  return JSON.parse(await (await fetch(`http://${clientAddresses[0]}/v3/${path}`, request)).text());
}

test('the members of a superseded cluster reject calls until the recovered member is removed', async (t) => {
  const folder = quickDirectory();
  const urls = (await freeAddresses(3)).map((address) => `http://${address}`);
  const started: Etcd[] = [];
  t.after(async () => {
    await Promise.all(started.map((etcd) => etcd.shutdown()));
    rmSync(folder, { recursive: true });
  });
  const start = async (index: number): Promise<Etcd> => {
    const etcd = await startEtcd({
      name: `n${index}`,
      logger: SILENT,
      dataDir: join(folder, `n${index}`),
      listenClientUrls: ['http://127.0.0.1:0'],
      listenPeerUrls: urls.slice(index, index + 1),
      initialCluster: Object.fromEntries(urls.map((url, at) => [`n${at}`, url])),
    });
    started.push(etcd);
    return etcd;
  };
  const all = await Promise.all([start(0), start(1), start(2)]);
  await all[2].keys.put('k', 'before');
  const { nodeId } = all[2].node;
  await Promise.all(all.map((etcd) => etcd.shutdown()));
  await recoverQuorum({ directory: join(folder, 'n2'), nodeId, openStateReader });
  const recovered = await start(2);
  await recovered.keys.put('k', 'recovered');

  const old = await Promise.all([start(0), start(1)]);
  const isSuperseded = ({ node }: Etcd): boolean => node.health().reasons.some(({ code }) => code === 'SUPERSEDED');
  await until(() => old.every(isSuperseded));
  const key = btoa('k');
  for (const etcd of old) {
    assert.match((await post(etcd, 'kv/put', { key, value: key })).message, /^nothing was applied/);
    assert.match((await post(etcd, 'kv/range', { key })).message, /^nothing was applied/);
    await assert.rejects(etcd.keys.put('k', 'lost'), { code: 'PEER_REFUSED', reason: 'superseded' });
  }
  // A member reports the code as soon as it is refused, but accepts the removal only once a leader has recorded that.
  const hasMark = ({ node }: Etcd): boolean =>
    [...node.metrics().membership.membership.nodes.values()].some(isMarkedSuperseded);
  await until(() => old.every(hasMark));
  await recovered.shutdown();
  // Like etcd, a member refuses a removal shortly after an election.
  let message: string | undefined;
  await until(async () => {
    ({ message } = await post(old[0], 'cluster/member/remove', { ID: String(nodeId) }));
    return message !== 'etcdserver: unhealthy cluster';
  });
  assert.equal(message, undefined);
  await until(() => !old.some(isSuperseded));
  assert.equal((await post(old[1], 'kv/range', { key })).kvs[0].value, btoa('before'));
});
