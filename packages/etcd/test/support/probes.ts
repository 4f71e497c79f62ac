/** Probes a server for each row of the table in docs/internals/coordination.md, and formats the outcomes like its cells. */

import { once } from 'node:events';
import { setTimeout } from 'node:timers/promises';
import { gzipSync } from 'node:zlib';
import { Metadata, status } from '@grpc/grpc-js';
import { memberIdOf } from '../../src/member/member-id.ts';
import { encodeMessage } from '../../src/wire/schema.ts';
import { ApiClient } from './api-client.ts';
import { Cluster, type Program } from './cluster.ts';
import { rawCall } from './raw-call.ts';
import { WatchCall } from './watch-call.ts';

/** Keyed by the first cell of the row. */
export type Outcomes = Readonly<Record<string, string>>;

/** The response fields that the probes read. */
interface Reply {
  readonly code?: number;
  readonly details?: string;
  readonly header?: { readonly revision: bigint; readonly memberId: bigint };
  readonly TTL?: bigint;
  readonly hash?: number;
  readonly leader?: bigint;
  readonly dbSize?: bigint;
  readonly members?: readonly { readonly clientURLs: readonly string[] }[];
}

const key = Buffer.from('k');
const CHECK_INTERVAL_MS = 100;
const MIB = 1024 * 1024;
const NOWHERE = 'http://127.0.0.1:1';

const codeOf = ({ code = status.OK }: Reply): string => `${status[code]}`;
const statusTextOf = (reply: Reply): string => [codeOf(reply), reply.details ?? []].flat().join(' ');

export async function probeOne(program: Program): Promise<Outcomes> {
  const cluster = await Cluster.start(program, { count: 1 });
  const [address = ''] = cluster.addresses;
  const client = new ApiClient(address);
  try {
    return {
      ...(await probeKeys(client)),
      ...(await probeWatches(client)),
      ...(await probeMaintenance(client)),
      ...(await probeEndpoints(address)),
      ...(await probeJson(address)),
      ...(await probeTransport(client, address)),
      ...(await probeMembers(cluster)),
    };
  } finally {
    client.close();
    await cluster.stop();
  }
}

async function probeKeys(client: ApiClient): Promise<Outcomes> {
  const transact = async (success: readonly object[]) => codeOf(await client.call('KV.Txn', { success }));
  const nested = (operation: object) => ({ requestTxn: { success: [operation] } });
  const stream = (fields: object) => client.callStream('KV.RangeStream', { key, ...fields }).then(() => 'OK', codeOf);
  const put = async (fields: object) => codeOf(await client.call('KV.Put', { key, ...fields }));
  const { TTL }: Reply = await client.call('Lease.LeaseGrant', { TTL: 1 });
  return {
    'Put with a key of 1,921 bytes': await put({ key: Buffer.alloc(1921, 'k') }),
    'Put with a value of 1.75 MiB': await put({ value: Buffer.alloc(1.75 * MIB) }),
    'Put with a value of 2 MiB': await put({ value: Buffer.alloc(2 * MIB) }),
    'Txn with 129 operations': await transact(Array.from({ length: 129 }, () => ({ requestRange: { key } }))),
    'Txn that deletes an unbounded range and puts a key in it': await transact([
      { requestDeleteRange: { key, rangeEnd: Buffer.of(0) } },
      { requestPut: { key } },
    ]),
    'nested Txn that deletes a key put by an earlier one': await transact([
      nested({ requestPut: { key } }),
      nested({ requestDeleteRange: { key } }),
    ]),
    RangeStream: await stream({}),
    'RangeStream with a sort': await stream({ sortOrder: 2 }),
    'RangeStream with a sort target but no sort order': await stream({ sortTarget: 4 }),
    'RangeStream with a revision filter': await stream({ minModRevision: 1 }),
    'TTL granted for a lease of 1 s': `${TTL} s`,
    'LeaseGrant with the largest TTL': codeOf(await client.call('Lease.LeaseGrant', { TTL: 2n ** 63n - 1n })),
  };
}

async function probeWatches(client: ApiClient): Promise<Outcomes> {
  const put = async (name: string, bytes = 0) => {
    const { header }: Reply = await client.call('KV.Put', { key: Buffer.from(name), value: Buffer.alloc(bytes) });
    return header?.revision ?? 0n;
  };
  const range = { key: Buffer.from('w'), rangeEnd: Buffer.from('x') };
  const watch = async (fields: object, until: object) => {
    const watchCall = new WatchCall(client);
    watchCall.send({ createRequest: { ...range, ...fields } });
    watchCall.closeSend();
    await watchCall.whenSeen({ watchId: 0n, ...until });
    watchCall.end();
    return watchCall;
  };
  const [startRevision, , modRevision] = [await put('w1'), await put('w2'), await put('w3')];
  const replayed = await watch({ startRevision }, { modRevision });
  const [, , last] = [await put('w1', MIB), await put('w2', MIB), await put('w3', MIB)];
  const large = new WatchCall(client);
  large.send({ createRequest: { ...range, prevKv: true, fragment: true } });
  // etcd does not fragment events that are ready before it has confirmed the watch.
  await large.whenSeen({ watchId: 0n, created: true });
  await client.call('KV.DeleteRange', range);
  await large.whenSeen({ watchId: 0n, modRevision: await put('w1') });
  large.end();
  await client.call('KV.Compact', { revision: last });
  const ended = (await watch({ startRevision }, { canceled: true })).seen.get(0n)?.at(-1);
  const overwritten = await put('w1');
  await client.call('KV.Compact', { revision: overwritten });
  const atCompaction = client.openStream('Watch.Watch').on('error', () => undefined);
  atCompaction.write({ createRequest: { key: Buffer.from('w1'), startRevision: overwritten, prevKv: true } });
  const [{ events }] = await atCompaction.drop(1).take(1).toArray();
  atCompaction.cancel();
  const negative = client.openStream('Watch.Watch').on('error', () => undefined);
  negative.write({ createRequest: { key, startRevision: -1 } });
  const [{ canceled }] = await once(negative, 'data');
  negative.cancel();
  return {
    '`prev_kv` on a watch from the compaction revision': events[0].prevKv ? 'set' : 'absent',
    'watch from a negative revision': canceled ? 'rejected' : 'created',
    'watch messages for three past revisions': `${replayed.areFragments.length}`,
    'revision of 3 MiB on a watch with `fragment`': large.areFragments[0] ? 'fragmented' : 'whole',
    'fields set when a watch is compacted': [
      ended?.['compactRevision'] && 'compact_revision',
      ended?.['cancelReason'] && 'cancel_reason',
    ]
      .filter(Boolean)
      .join(', '),
  };
}

async function probeMaintenance(client: ApiClient): Promise<Outcomes> {
  const call = (method: string, request: object = {}): Promise<Reply> => client.call(`Maintenance.${method}`, request);
  const { header }: Reply = await client.call('KV.Put', { key });
  await client.call('KV.Put', { key });
  const { hash } = await call('HashKV');
  await client.call('KV.Compact', { revision: header?.revision, physical: true });
  const { dbSize: before = 0n } = await call('Status');
  const defragmented = codeOf(await call('Defragment'));
  const { dbSize: after = 0n } = await call('Status');
  const alarm = { memberID: header?.memberId, alarm: 1 };
  const raised = codeOf(await call('Alarm', { action: 1, ...alarm }));
  const underAlarm = async (method: string, request: object) => codeOf(await client.call(method, request));
  const alarmed = {
    'NOSPACE alarm: Put': await underAlarm('KV.Put', { key }),
    'NOSPACE alarm: LeaseGrant': await underAlarm('Lease.LeaseGrant', { TTL: 60 }),
    'NOSPACE alarm: DeleteRange': await underAlarm('KV.DeleteRange', { key: Buffer.from('absent') }),
  };
  await call('Alarm', { action: 2, ...alarm });
  return {
    'HashKV after a compaction': (await call('HashKV')).hash === hash ? 'unchanged' : 'changed',
    Defragment: `${defragmented}, ${after < before ? 'smaller' : 'not smaller'}`,
    'activating the NOSPACE alarm': raised,
    ...alarmed,
    UserList: codeOf(await client.call('Auth.UserList', {})),
    'UserAdd with a password of 73 bytes': codeOf(
      await client.call('Auth.UserAdd', { name: 'a', password: 'x'.repeat(73) }),
    ),
    'Downgrade without a version': codeOf(await client.callUnknown('Maintenance/Downgrade')),
    'ID of an initial member depends only on its name': header?.memberId === BigInt(memberIdOf('n0')) ? 'yes' : 'no',
  };
}

async function probeEndpoints(address: string): Promise<Outcomes> {
  const range = (body: string, headers = {}) =>
    fetch(`http://${address}/v3/kv/range`, { method: 'POST', body, headers });
  const probes = await Promise.all(['livez', 'readyz'].map((page) => fetch(`http://${address}/${page}`)));
  const rejected = JSON.parse(await (await range('{}')).text());
  return {
    '`/livez`, `/readyz`': probes.map((reply) => reply.status).join(', '),
    'cross-origin JSON request': `${(await range('{"key": "YQ=="}', { origin: 'http://example.com' })).status}`,
    'fields of a JSON error': Object.keys(rejected).sort().join(', '),
  };
}

async function probeJson(address: string): Promise<Outcomes> {
  const post = (path: string, body: string) => fetch(`http://${address}/${path}`, { method: 'POST', body });
  const statusOf = async (path: string, body: string) => `${(await post(path, body)).status}`;
  const id = '7587869487163421701';
  const grant = `{"TTL": 60, "ID": ${id}}`;
  const { ID } = JSON.parse(await (await post('v3/lease/grant', grant)).text());
  const large = JSON.stringify({ key: 'YQ==', value: Buffer.alloc(1.75 * MIB).toString('base64') });
  return {
    'JSON: lease ID as a number of 19 digits': ID === id ? 'exact' : 'rounded',
    'JSON: unknown field': await statusOf('v3/kv/range', '{"key": "YQ==", "other": 1}'),
    'JSON: string for a boolean': await statusOf('v3/kv/range', '{"key": "YQ==", "keys_only": "yes"}'),
    'JSON: Put with a value of 1.75 MiB': await statusOf('v3/kv/put', large),
    'JSON: grant of an existing lease': await statusOf('v3/lease/grant', grant),
    '`/v3beta/kv/range`': await statusOf('v3beta/kv/range', '{"key": "YQ=="}'),
    '`/v3/maintenance/hashkv`': await statusOf('v3/maintenance/hashkv', '{}'),
    '`/readyz/linearizable_read`': `${(await fetch(`http://${address}/readyz/linearizable_read`)).status}`,
  };
}

async function probeTransport(client: ApiClient, address: string): Promise<Outcomes> {
  const headers = { ':path': '/etcdserverpb.KV/Put', 'grpc-encoding': 'gzip' };
  const code = await rawCall(address, headers, gzipSync(encodeMessage('PutRequest', { key })));
  return {
    'Authenticate while authentication is disabled': statusTextOf(
      await client.call('Auth.Authenticate', { name: 'a' }),
    ),
    'Put compressed with gzip': codeOf({ code }),
    '`grpc.health.v1` Check': codeOf(await client.call('Health.Check', {})),
  };
}

async function probeMembers(cluster: Cluster): Promise<Outcomes> {
  await cluster.endMember(0, 'SIGKILL');
  await cluster.startMember(0, [`--advertise-client-urls=${NOWHERE}`]);
  await cluster.leader();
  const client = new ApiClient(cluster.addresses[0] ?? '');
  const { header, members }: Reply = await client.call('Cluster.MemberList', {});
  const updated = await client.call('Cluster.MemberUpdate', { ID: header?.memberId, peerURLs: ['http://127.0.0.1:2'] });
  const removed = await client.call('Cluster.MemberRemove', { ID: header?.memberId });
  await client.call('Cluster.MemberAdd', { peerURLs: [NOWHERE] });
  const put: Reply = await client.call('KV.Put', { key });
  client.close();
  return {
    'client URLs listed after a restart with new ones': members?.[0]?.clientURLs[0] === NOWHERE ? 'new' : 'old',
    MemberUpdate: codeOf(updated),
    'MemberRemove of the only member': statusTextOf(removed),
    'Put after MemberAdd of a second member that never starts': put.code === undefined ? 'OK' : 'fails',
  };
}

/** Kills the leader, and then a second member so that the quorum is lost. */
export async function probeThree(program: Program): Promise<Outcomes> {
  const cluster = await Cluster.start(program, { count: 3 });
  const leader = await cluster.leader();
  const client = new ApiClient(cluster.addresses[(leader + 1) % 3] ?? '');
  const call = async (method: string, request: object, metadata?: Metadata) =>
    statusTextOf(await client.call(`KV.${method}`, request, metadata));
  const page = async (name: string) => (await fetch(`http://${cluster.addresses[(leader + 1) % 3]}/${name}`)).status;
  try {
    await call('Put', { key });
    await cluster.endMember(leader, 'SIGKILL');
    const put = await call('Put', { key });
    await cluster.endMember((leader + 2) % 3, 'SIGKILL');
    for (let known: Reply = {}; known.leader !== 0n;) {
      await setTimeout(CHECK_INTERVAL_MS);
      known = await client.call('Maintenance.Status', {});
    }
    const local = { key, serializable: true };
    const probes = Object.entries({
      Range: call('Range', { key }),
      Put: call('Put', { key }),
      'Put that requires a leader': call('Put', { key }, Metadata.fromHttp2Headers({ hasleader: 'true' })),
      'serializable Range': call('Range', local),
      'Txn of serializable Ranges': call('Txn', { success: [{ requestRange: local }] }),
      'Txn that only compares': call('Txn', { compare: [{ key, version: 0 }] }),
      '`/health`, `/livez`, `/readyz`': Promise.all(['health', 'livez', 'readyz'].map(page)).then((codes) =>
        codes.join(', '),
      ),
    }).map(async ([name, outcome]) => [`no quorum: ${name}`, await outcome]);
    return {
      'Put right after the leader is killed': put === 'OK' ? 'OK' : 'fails',
      ...Object.fromEntries(await Promise.all(probes)),
    };
  } finally {
    client.close();
    await cluster.stop();
  }
}
