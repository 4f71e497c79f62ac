import assert from 'node:assert/strict';
import { once } from 'node:events';
import { rmSync, writeFileSync } from 'node:fs';
import { get } from 'node:https';
import { join } from 'node:path';
import { test } from 'node:test';
import { ConsensusNode, TimeoutError } from 'zlayer-consensus';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { assertConnectionIsDrained } from '../../../test/support/keep-alive.ts';
import { storeNodeOf } from '../../../test/support/store-node.ts';
import { until } from '../../../test/support/until.ts';
import { makeCertificate } from '../../consensus/test/adapters/network/http/self-signed.ts';
import { status } from '../src/grpc/status.ts';
import { isRemoved } from '../src/member/is-removed.ts';
import { memberIdOf } from '../src/member/member-id.ts';
import { checkPeerUrl } from '../src/start/start-member-node.ts';
import { ApiClient } from './support/api-client.ts';
import { Cluster, OWN_PROGRAM } from './support/cluster.ts';
import { quickDirectory } from './support/quick-directory.ts';
import { startMember } from './support/start-member.ts';

async function peerUrls(): Promise<Readonly<Record<'n1' | 'n2', string>>> {
  const [n1, n2] = await freeAddresses(2);
  return { n1: `http://${n1}`, n2: `http://${n2}` };
}

/** Resolves when this member lists three voters. */
async function whenAllVote(address: string): Promise<void> {
  const client = new ApiClient(address);
  let reply: { members?: readonly { isLearner: boolean }[] } = {};
  while (reply.members?.filter(({ isLearner }) => !isLearner).length !== 3) {
    reply = await client.call('Cluster.MemberList', { linearizable: true });
  }
  client.close();
}

test('promotes an added member however long it takes to catch up', async (t) => {
  const { n1, n2 } = await peerUrls();
  const { client, keys } = await startMember(t, { name: 'n1', advertisePeerUrl: n1 });
  const { mock } = t.mock.method(keys.node, 'addVoter');
  mock.mockImplementationOnce(() => Promise.reject(new TimeoutError('catching up', 10_000)));
  await client.call('Cluster.MemberAdd', { peerURLs: [n2] });
  await startMember(t, { name: 'n2', initialCluster: { n1, n2 }, initialClusterState: 'existing' });
  await storeNodeOf(keys)
    .wait()
    .metrics(({ committedMembership }) => committedMembership.membership.configs[0]?.length === 2);
  assert.equal(mock.callCount(), 2);
});

test('a fenced member is unavailable until it is given the state of another', async (t) => {
  const initialCluster = await peerUrls();
  const [first, second] = await Promise.all([
    startMember(t, { name: 'n1', initialCluster }),
    startMember(t, { name: 'n2', initialCluster }),
  ]);
  const [from, key] = [first.keys.node.nodeId, Buffer.from('key')];
  const { node } = second.keys;
  await first.client.call('KV.Put', { key, value: key });
  assert.ok(node instanceof ConsensusNode);
  await node.raft.runtime.stateCheck.fenceFor(from, null);
  for (const serializable of [true, false]) {
    const reply: { code?: number } = await second.client.call('KV.Range', { key, serializable });
    assert.equal(reply.code, status.UNAVAILABLE);
  }
  const probes = await Promise.all(
    ['livez', 'readyz'].map((page) => fetch(`http://${second.clientAddresses[0]}/${page}`)),
  );
  assert.deepEqual(
    probes.map(({ ok }) => ok),
    [true, false],
  );
  const { backups } = await first.keys.node.replaceState({ from, to: [node.nodeId] });
  assert.match(backups[0]?.location ?? '', /replaced-.*\.backup$/);
  await second.client.call('KV.Put', { key, value: Buffer.from('new') });
  assert.equal(String((await second.keys.get('key'))?.value), 'new');
});

test('compacts by revision count only every five minutes, so that snapshots can finish', async (t) => {
  t.mock.timers.enable({ apis: ['setInterval'] });
  const { client, keys } = await startMember(t, { advertisePeerUrl: (await peerUrls()).n1, retainedRevisions: 2 });
  const key = Buffer.from('key');
  const isKept = async (revision: number) => 'header' in (await client.call('KV.Range', { key, revision }));
  const first = await keys.put('key', '');
  const newest = Math.max(...(await Promise.all(Array.from({ length: 9 }, () => keys.put('key', '')))));
  // The expiry of a lease shows that the leader has run its periodic checks.
  for (const lease of [1n, 2n]) {
    await storeNodeOf(keys).propose({ type: 'grant', lease, ttlMs: 1 });
    await until(async () => (await keys.leaseLeftMs(lease)) === null);
  }
  assert.ok(await isKept(first));
  t.mock.timers.tick(300_000);
  await until(async () => !(await isKept(first)));
  assert.deepEqual([await isKept(newest - 3), await isKept(newest - 2)], [false, true]);
});

test('fails MoveLeader to a member that is down with a code that clients do not retry', async (t) => {
  const cluster = await Cluster.start(OWN_PROGRAM, { count: 3 });
  t.after(() => cluster.stop());
  const leader = await cluster.leader();
  const client = new ApiClient(cluster.addresses[leader] ?? '');
  t.after(() => client.close());
  const gone = (leader + 1) % 3;
  await cluster.endMember(gone, 'SIGKILL');
  assert.deepEqual(await client.call('Maintenance.MoveLeader', { targetID: memberIdOf(`n${gone}`) }), {
    code: status.UNKNOWN,
    details: 'etcdserver: request timed out, leader transfer took too long',
  });
});

test('rejects a removal that would cost the quorum, with hexadecimal IDs and no mention of force', async (t) => {
  const initialCluster = Object.fromEntries((await freeAddresses(3)).map((peer, at) => [`n${at}`, `http://${peer}`]));
  // A short pause of the machine must not change the leader.
  const electionTimeoutMs = 2000;
  const members = await Promise.all(
    Object.keys(initialCluster).map((name) => startMember(t, { name, initialCluster, electionTimeoutMs })),
  );
  await Promise.all(members.map(({ clientAddresses: [address = ''] }) => whenAllVote(address)));
  const leader = members.find(({ keys }) => keys.node.metrics().state === 'leader');
  const [gone, follower] = members.filter((member) => member !== leader);
  assert.ok(leader !== undefined && gone !== undefined && follower !== undefined);
  const goneId = gone.keys.node.nodeId;
  await storeNodeOf(gone.keys).raft.shutdown();
  while ((leader.keys.node.metrics().replication?.get(goneId)?.contactAgeMs ?? 0) <= 2 * electionTimeoutMs) {
    await leader.keys.put('key', '');
  }
  // A follower receives the error from the leader, over the network.
  for (const { client } of [leader, follower]) {
    const reply: { code?: number; details?: string } = await client.call('Cluster.MemberRemove', {
      ID: follower.keys.node.nodeId,
    });
    assert.equal(reply.code, status.FAILED_PRECONDITION);
    assert.match(reply.details ?? '', new RegExp(`first remove or repair ${goneId.toString(16)}$`));
    assert.doesNotMatch(reply.details ?? '', /\d{13}|force/);
  }
});

test('lets an HTTP client use its idle connection once more after SIGTERM', async (t) => {
  const cluster = await Cluster.start(OWN_PROGRAM, { count: 1 });
  t.after(() => cluster.stop());
  await assertConnectionIsDrained(`http://${cluster.addresses[0]}/version`, () => cluster.endMember(0, 'SIGTERM'));
});

test('exits at the next start if it was removed while it was down', async (t) => {
  const flags = ['--heartbeat-interval=50', '--election-timeout=500'];
  const cluster = await Cluster.start(OWN_PROGRAM, { count: 3, flags });
  t.after(() => cluster.stop());
  const leader = await cluster.leader();
  const client = new ApiClient(cluster.addresses[leader] ?? '');
  t.after(() => client.close());
  const gone = (leader + 1) % 3;
  await whenAllVote(cluster.addresses[gone] ?? '');
  await cluster.endMember(gone, 'SIGTERM');
  assert.ok('members' in (await client.call('Cluster.MemberRemove', { ID: memberIdOf(`n${gone}`) })));
  // The leader that removed the member would keep notifying it for a while.
  await cluster.endMember(leader, 'SIGKILL');
  await cluster.startMember(leader);
  await cluster.startMember(gone);
  assert.deepEqual(await cluster.whenEnded(gone), [0, null]);
});

test('does not report a removal when the member or a lagging peer has not seen its addition', async (t) => {
  const { n1 } = await peerUrls();
  const { node } = (await startMember(t, { name: 'n1', advertisePeerUrl: n1 })).keys;
  const metrics = node.metrics();
  const { membership: without } = metrics;
  /** Fakes member 2, which was added at this index and has no committed membership that includes it. */
  const addedAt = (index: number, reasons: ReturnType<typeof node.health>['reasons']): Promise<boolean> => {
    const nodes = new Map(
      [...without.membership.nodes].flatMap(([id, each]) => [[id, each] as const, [2, each] as const]),
    );
    const membership = { logId: { term: 1, index }, membership: { ...without.membership, nodes } };
    const health = () => ({ ready: false, reasons });
    return isRemoved(
      { nodeId: 2, address: 'n2:1', metrics: () => ({ ...metrics, membership }), health },
      { peers: [] },
    );
  };
  const notMember = [{ code: 'NOT_MEMBER', message: '' }] as const;
  assert.deepEqual(
    [await addedAt(1, []), await addedAt(1000, notMember), await addedAt(1, notMember)],
    [false, false, true],
  );
});

test('reports a learner that is down as not in sync', async (t) => {
  const { n1, n2 } = await peerUrls();
  const { client } = await startMember(t, { name: 'n1', advertisePeerUrl: n1 });
  const learner = await startMember(t, { name: 'n2', initialCluster: { n1, n2 }, initialClusterState: 'existing' });
  await learner.shutdown();
  assert.deepEqual(await client.call('Cluster.MemberPromote', { ID: memberIdOf('n2') }), {
    code: status.FAILED_PRECONDITION,
    details: 'etcdserver: can only promote a learner member which is in sync with leader',
  });
});

test('names the required peer URL when a known member is started without it', async (t) => {
  const { n1, n2 } = await peerUrls();
  const { node } = (await startMember(t, { name: 'n1', advertisePeerUrl: n1 })).keys;
  // Simulate such a start, because tests must not bind the default port.
  const restarted = { nodeId: node.nodeId, address: 'localhost:2380', metrics: () => node.metrics() };
  checkPeerUrl(restarted, {});
  await startMember(t, { name: 'n2', initialCluster: { n1, n2 }, initialClusterState: 'existing' });
  assert.throws(() => checkPeerUrl(restarted, {}), new RegExp(`advertisePeerUrl: is required.* at ${n1}`));
  checkPeerUrl(restarted, { advertisePeerUrl: 'http://localhost:2380' });
  checkPeerUrl(node, {});
});

test('serves peers at the listen URL when the advertised address is not local', async (t) => {
  const { n1, n2 } = await peerUrls();
  // A single member contacts no peers, so no traffic leaves this machine.
  const advertisePeerUrl = n2.replace('127.0.0.1', '192.0.2.1');
  const etcd = await startMember(t, { advertisePeerUrl, listenPeerUrls: [n1, n2], allowUnauthenticated: true });
  const request = (url: string) =>
    fetch(`${url}/raft/metrics`, { headers: { authorization: 'Bearer initial-cluster-token=etcd-cluster' } });
  assert.deepEqual([(await request(n1)).status, (await request(n2)).status], [200, 200]);
  await etcd.shutdown();
  await assert.rejects(fetch(n2, { method: 'POST' }));
});

test('requires a peer certificate at a separate listen URL', async (t) => {
  const root = quickDirectory();
  t.after(() => rmSync(root, { recursive: true }));
  const { cert, key } = makeCertificate('member');
  const [peerCertFile, peerKeyFile] = [join(root, 'cert.pem'), join(root, 'key.pem')];
  writeFileSync(peerCertFile, cert);
  writeFileSync(peerKeyFile, key);
  const url = (await peerUrls()).n1.replace('http', 'https');
  const files = { peerCertFile, peerKeyFile, peerTrustedCaFile: peerCertFile };
  await startMember(t, { ...files, advertisePeerUrl: url.replace('127.0.0.1', '192.0.2.1'), listenPeerUrls: [url] });
  const options = { ca: cert, headers: { authorization: 'Bearer initial-cluster-token=etcd-cluster' }, agent: false };
  const [response] = await once(get(`${url}/raft/metrics`, { ...options, cert, key }), 'response');
  assert.equal(response.resume().statusCode, 200);
  await assert.rejects(once(get(`${url}/raft/metrics`, options), 'response'), /certificate required|ECONNRESET/);
});

test('keeps a working peer certificate at a separate listen URL, and loads a right one', async (t) => {
  const root = quickDirectory();
  t.after(() => rmSync(root, { recursive: true }));
  const authority = makeCertificate('authority');
  const [file, peerTrustedCaFile] = [join(root, 'member.pem'), join(root, 'ca.pem')];
  const renew = (name: string, hasExpired = false): void => {
    const { cert, key } = makeCertificate(name, undefined, { issuer: authority, hasExpired });
    writeFileSync(file, cert + key);
  };
  writeFileSync(peerTrustedCaFile, authority.cert);
  renew('first');
  const url = (await peerUrls()).n1.replace('http', 'https');
  const addresses = { advertisePeerUrl: url.replace('127.0.0.1', '192.0.2.1'), listenPeerUrls: [url] };
  const etcd = await startMember(t, { ...addresses, peerCertFile: file, peerKeyFile: file, peerTrustedCaFile });
  const shownName = async (): Promise<unknown> => {
    const [response] = await once(get(`${url}/livez`, { ...authority, ca: authority.cert, agent: false }), 'response');
    const { subject } = response.socket.getPeerCertificate();
    response.resume();
    return subject.CN;
  };
  const reasons = () => storeNodeOf(etcd.keys).health().reasons;
  renew('expired', true);
  await until(() =>
    reasons().some(({ code, message }) => code === 'CERTIFICATE_INVALID' && /valid only/.test(message)),
  );
  assert.equal(await shownName(), 'first');
  renew('second');
  await until(async () => (await shownName()) === 'second');
});
