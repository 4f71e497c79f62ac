import assert from 'node:assert/strict';
import { once } from 'node:events';
import { rmSync, writeFileSync } from 'node:fs';
import { connect } from 'node:http2';
import { get } from 'node:https';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { after, before, describe, test } from 'node:test';
import { credentials } from '@grpc/grpc-js';
import { Etcd3 } from 'etcd3';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { until } from '../../../test/support/until.ts';
import { makeCertificate } from '../../consensus/test/adapters/network/http/self-signed.ts';
import { ApiClient } from './support/api-client.ts';
import { Cluster, OWN_PROGRAM } from './support/cluster.ts';
import { EtcdProcess } from './support/etcd-process.ts';
import { quickDirectory } from './support/quick-directory.ts';
import { WatchCall } from './support/watch-call.ts';

const NAMES = ['n1', 'n2', 'n3'];
const WRITERS = 4;
const PUTS = 30;

describe('three members with certificates', () => {
  const root = quickDirectory();
  // One self-signed certificate serves as the CA and as every identity.
  const { cert, key } = makeCertificate('member');
  let peers: string[];
  let start: (name: string, ...flags: string[]) => Promise<EtcdProcess>;
  let members: EtcdProcess[];
  let clients: ApiClient[];

  before(async () => {
    const [certFile, keyFile] = [join(root, 'cert.pem'), join(root, 'key.pem')];
    writeFileSync(certFile, cert);
    writeFileSync(keyFile, key);
    peers = await freeAddresses(NAMES.length);
    const cluster = NAMES.map((name, index) => `${name}=https://${peers[index]}`).join(',');
    start = (name, ...flags) =>
      EtcdProcess.start([
        ...[`--name=${name}`, `--data-dir=${join(root, name)}`, `--initial-cluster=${cluster}`],
        ...[`--peer-cert-file=${certFile}`, `--peer-key-file=${keyFile}`, `--peer-trusted-ca-file=${certFile}`],
        ...['--listen-client-urls=https://127.0.0.1:0', '--election-timeout=2000', '--heartbeat-interval=100'],
        ...[`--cert-file=${certFile}`, `--key-file=${keyFile}`, `--trusted-ca-file=${certFile}`],
        ...flags,
      ]);
    members = await Promise.all(NAMES.map((name) => start(name)));
    const channel = credentials.createSsl(Buffer.from(cert), Buffer.from(key), Buffer.from(cert));
    clients = members.map(({ address }) => new ApiClient(address, channel));
  });
  after(async () => {
    for (const client of clients) {
      client.close();
    }
    await Promise.all(members.map((member) => member.kill()));
    rmSync(root, { recursive: true });
  });

  test('accept a client with a certificate, and prefer HTTP/2 if it offers both protocols', async () => {
    const url = `https://${members[0]?.address}/health`;
    // Proxies, browsers and curl offer both.
    const session = connect(url, { ca: cert, cert, key, ALPNProtocols: ['http/1.1', 'h2'] });
    const page = await text(session.request({ ':path': '/health' }));
    assert.deepEqual([session.alpnProtocol, page], ['h2', '{"health":"true","reason":""}\n']);
    session.close();
    const [response] = await once(get(url, { ca: cert, cert, key }), 'response');
    assert.equal(await text(response), '{"health":"true","reason":""}\n');
    await assert.rejects(once(get(url, { ca: cert, agent: false }), 'response'), /certificate required|ECONNRESET/);
  });

  test('accept a remote peer whose certificate names no node', async () => {
    const url = `https://${peers[0]}/raft/metrics`;
    // A proxied request counts as remote.
    const headers = { via: '1.1 proxy', authorization: 'Bearer initial-cluster-token=etcd-cluster' };
    const [response] = await once(get(url, { ca: cert, cert, key, headers }), 'response');
    assert.equal(response.resume().statusCode, 200);
    await assert.rejects(
      once(get(url, { ca: cert, headers, agent: false }), 'response'),
      /certificate required|ECONNRESET/,
    );
  });

  test('apply each write once without errors when the leader is killed, and print a hint if it restarts without data', async (t) => {
    const status = async (client: ApiClient) => (await client.call('Maintenance.Status', {})) as Status;
    const states = await Promise.all(clients.map(status));
    const leaderIndex = states.findIndex(({ header, leader }) => header.memberId === leader);
    const [first, second] = clients.filter((_, index) => index !== leaderIndex);
    assert.ok(first !== undefined && second !== undefined);

    // This client resends a put after UNAVAILABLE, and rejects all calls for 5 s after a failure.
    const etcd3 = new Etcd3({
      hosts: `https://${members[clients.indexOf(first)]?.address}`,
      credentials: { rootCertificate: Buffer.from(cert), certChain: Buffer.from(cert), privateKey: Buffer.from(key) },
      grpcOptions: { 'grpc.ssl_target_name_override': 'localhost' },
    });
    t.after(() => etcd3.close());

    const watch = new WatchCall(second);
    watch.send({ createRequest: { key: Buffer.from('k'), rangeEnd: Buffer.from('l') } });
    await watch.whenSeen({ watchId: 0n, created: true });
    const write = async (writer: number): Promise<void> => {
      const key = Buffer.from(`k${writer}`);
      for (let count = 1; count <= PUTS; count += 1) {
        if (writer === 0 && count === PUTS / 3) {
          void members[leaderIndex]?.kill('SIGKILL');
        }
        const client = writer % 2 === 0 ? first : second;
        const value = Buffer.from(`${count}`);
        const put = writer === 0 ? etcd3.put(key).value(value).exec() : client.call('KV.Put', { key, value });
        assert.ok('header' in (await put), 'a put failed');
        const { kvs } = (await client.call('KV.Range', { key })) as { kvs: readonly { version: bigint }[] };
        assert.equal(kvs[0]?.version, BigInt(count));
      }
    };
    await Promise.all(Array.from({ length: WRITERS }, (_, writer) => write(writer)));
    const last = BigInt(1 + WRITERS * PUTS);
    await watch.whenSeen({ watchId: 0n, modRevision: last });
    const revisions = (watch.seen.get(0n) ?? []).slice(1).map(({ modRevision }) => modRevision);
    assert.deepEqual(
      revisions,
      Array.from({ length: WRITERS * PUTS }, (_, index) => BigInt(index + 2)),
    );
    watch.end();
    const hashes = await Promise.all(
      [first, second].map((client) => client.call('Maintenance.HashKV', { revision: last })),
    );
    const [hash, other] = hashes.map((reply) => (reply as { hash?: number }).hash);
    assert.ok(hash !== undefined);
    assert.equal(hash, other);

    const name = NAMES[leaderIndex] ?? '';
    const advice = new RegExp(`node ${name}\\b.*hint: run etcdctl member remove`);
    await assert.rejects(start(name, `--data-dir=${join(root, 'empty')}`), advice);
  });
});

interface Status {
  readonly header: { readonly memberId: bigint };
  readonly leader: bigint;
}

test('does not make the client resend a write that the leader accepted before losing its quorum', async (t) => {
  const cluster = await Cluster.start(OWN_PROGRAM, { count: 3 });
  t.after(() => cluster.stop());
  const leader = await cluster.leader();
  const client = new Etcd3({ hosts: cluster.addresses[leader] ?? '' });
  t.after(() => client.close());
  await client.put('before').value('a');
  const others = [(leader + 1) % 3, (leader + 2) % 3] as const;
  await Promise.all(others.map((index) => cluster.endMember(index, 'SIGKILL')));
  await assert.rejects(client.put('once').value('a').exec(), /FAILED_PRECONDITION: etcdserver: request timed out/);
  await cluster.startMember(others[0]);
  assert.equal((await client.get('once').exec()).kvs[0]?.version, '1');
});

test('does not apply a write that was cancelled while there was no leader', async (t) => {
  const cluster = await Cluster.start(OWN_PROGRAM, { count: 3 });
  t.after(() => cluster.stop());
  const leader = await cluster.leader();
  const client = new ApiClient(cluster.addresses[(leader + 1) % 3] ?? '');
  t.after(() => client.close());
  const [key, other] = [Buffer.from('a'), Buffer.from('b')];
  await client.call('KV.Put', { key, value: Buffer.from('kept') });
  await Promise.all([leader, (leader + 2) % 3].map((index) => cluster.endMember(index, 'SIGKILL')));
  await until(async () => ((await client.call('Maintenance.Status', {})) as Status).leader === 0n);
  const givenUp = [
    client.callWithDeadline('KV.DeleteRange', { key }, 200),
    client.callWithDeadline('Lock.Lock', { name: key }, 200),
  ];
  const uncancelled = client.call('KV.Put', { key: other });
  assert.ok((await Promise.all(givenUp)).every((reply) => 'code' in reply));
  await cluster.startMember(leader);
  await uncancelled;
  assert.ok('header' in (await client.call('KV.Put', { key: other })));
  const { kvs } = (await client.call('KV.Range', { key, rangeEnd: other })) as { kvs: readonly { key: Uint8Array }[] };
  assert.deepEqual(
    kvs.map((found) => Buffer.from(found.key).toString()),
    ['a'],
  );
});
