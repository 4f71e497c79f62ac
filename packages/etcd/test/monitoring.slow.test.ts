import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { NO_SPACE, status } from '../src/grpc/status.ts';
import { memberIdOf } from '../src/member/member-id.ts';
import { startMember, type TestMember } from './support/start-member.ts';

interface Reply {
  readonly header?: { readonly revision: bigint; readonly memberId: bigint };
  readonly alarms?: readonly object[];
  readonly dbSize?: bigint;
  readonly dbSizeInUse?: bigint;
}

const key = Buffer.from('a');
const POLL_INTERVAL_MS = 50;
const page = ({ clientAddresses }: TestMember, path: string) => fetch(`http://${clientAddresses[0]}/${path}`);

/** Returns the value of each series, such as `name{label="value"}`. */
async function scrape(member: TestMember): Promise<ReadonlyMap<string, number>> {
  const text = await (await page(member, 'metrics')).text();
  return new Map([...text.matchAll(/^([^#\s]+) (\S+)$/gm)].map(([, series = '', value]) => [series, Number(value)]));
}

async function whenPositive(member: TestMember, series: string): Promise<void> {
  while (!((await scrape(member)).get(series) ?? 0)) {
    await setTimeout(POLL_INTERVAL_MS);
  }
}

async function twoPeers(): Promise<Readonly<Record<'n1' | 'n2', string>>> {
  const [n1, n2] = await freeAddresses(2);
  return { n1: `http://${n1}`, n2: `http://${n2}` };
}

test('rejects new data on all members above the quota, until space is freed and the alarm is disarmed', async (t) => {
  const { n1, n2 } = await twoPeers();
  const { client, ...first } = await startMember(t, { name: 'n1', advertisePeerUrl: n1, quotaBackendBytes: 1_000_000 });
  const other = await startMember(t, { name: 'n2', initialCluster: { n1, n2 }, initialClusterState: 'existing' });
  const call = (method: string, request: object = {}): Promise<Reply> => client.call(method, request);
  for (let i = 0; i < 15; i += 1) {
    await call('KV.Put', { key: Buffer.of(1, i), value: Buffer.alloc(100_000) });
  }
  // This measures the size at once.
  await call('Maintenance.Defragment');
  const full = { code: status.RESOURCE_EXHAUSTED, details: NO_SPACE };
  assert.deepEqual(await call('KV.Put', { key }), full);
  const alarm = { memberID: BigInt(first.keys.node.nodeId), alarm: 1 };
  const listed: Reply = await other.client.call('Maintenance.Alarm', {});
  assert.deepEqual(listed.alarms, [alarm]);
  assert.deepEqual(await other.client.call('KV.Txn', { failure: [{ requestPut: { key } }] }), full);
  assert.deepEqual(await (await page(other, 'health')).json(), { health: 'false', reason: 'ALARM NOSPACE' });
  assert.equal((await page(other, 'health?exclude=NOSPACE&serializable=true')).status, 200);

  const { header } = await call('KV.DeleteRange', { key: Buffer.of(1), rangeEnd: Buffer.of(2) });
  assert.ok((await call('KV.Compact', { revision: header?.revision, physical: true })).header);
  const { dbSize = 0n, dbSizeInUse = 0n } = await call('Maintenance.Status');
  assert.ok(dbSizeInUse > 0n && dbSizeInUse < 200_000n && dbSize > 1_000_000n, `${dbSizeInUse} of ${dbSize}`);
  assert.deepEqual(await call('KV.Put', { key }), full);
  assert.deepEqual((await call('Maintenance.Alarm', { action: 2, ...alarm })).alarms, [alarm]);
  assert.ok('header' in (await other.client.call('KV.Put', { key })));
});

test("exports the metrics of etcd's standard alerts", async (t) => {
  const { n1, n2 } = await twoPeers();
  const member = await startMember(t, { name: 'n1', advertisePeerUrl: n1, quotaBackendBytes: 5_000_000 });
  const learner = await startMember(t, { name: 'n2', initialCluster: { n1, n2 }, initialClusterState: 'existing' });
  const peer = `{To="${memberIdOf('n2').toString(16)}"}`;
  await whenPositive(member, `etcd_network_peer_round_trip_time_seconds_count${peer}`);
  await learner.shutdown();
  await member.client.call('KV.Put', { key });
  await fetch(`http://${member.clientAddresses[0]}/v3/kv/put`, { method: 'POST', body: '{}' });
  const put = 'grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"';
  for (const series of [
    `grpc_server_handled_total{grpc_code="OK",${put}}`,
    `grpc_server_handled_total{grpc_code="InvalidArgument",${put}}`,
    `grpc_server_handling_seconds_bucket{${put},le="+Inf"}`,
    `etcd_network_peer_sent_failures_total${peer}`,
    `etcd_network_peer_sent_bytes_total${peer}`,
    `etcd_network_peer_received_bytes_total${peer.replace('To', 'From')}`,
    'etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"}',
    'etcd_disk_backend_commit_duration_seconds_bucket{le="+Inf"}',
    'etcd_mvcc_db_total_size_in_use_in_bytes',
    'etcd_network_client_grpc_sent_bytes_total',
    'etcd_server_leader_changes_seen_total',
  ]) {
    await whenPositive(member, series);
  }
  const values = await scrape(member);
  const exact = {
    [`grpc_server_started_total{${put}}`]: 2,
    etcd_network_client_grpc_received_bytes_total: 3,
    etcd_server_quota_backend_bytes: 5_000_000,
    etcd_server_proposals_failed_total: 0,
  };
  assert.deepEqual(Object.fromEntries(Object.keys(exact).map((series) => [series, values.get(series)])), exact);
});
