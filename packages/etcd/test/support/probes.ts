/** Asks a server what the table of docs/ETCD.md has a row for, and tells the outcome in the words of that table. */

import { Metadata, status } from '@grpc/grpc-js';
import { memberIdOf } from '../../src/member/member-id.ts';
import { pause } from '../../src/system/timers.ts';
import { ApiClient } from './api-client.ts';
import { Cluster, type Program } from './cluster.ts';
import { WatchTalk } from './watch-talk.ts';

/** By the first cell of the row. */
export type Outcomes = Readonly<Record<string, string>>;

/** What is looked at here, of any answer. */
interface Answer {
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
const LOOK_INTERVAL_MS = 100;
const MIB = 1024 * 1024;
const NOWHERE = 'http://127.0.0.1:1';

const codeOf = ({ code = status.OK }: Answer): string => `${status[code]}`;
const wordsOf = (answer: Answer): string => [codeOf(answer), answer.details ?? []].flat().join(' ');

export async function probeOne(program: Program): Promise<Outcomes> {
  const cluster = await Cluster.start(program, { count: 1 });
  const [address = ''] = cluster.addresses;
  const client = new ApiClient(address);
  try {
    return {
      ...(await probeKeys(client)),
      ...(await probeWatches(client)),
      ...(await probeUpkeep(client)),
      ...(await probePages(address)),
      ...(await probeMembers(cluster)),
    };
  } finally {
    client.close();
    await cluster.stop();
  }
}

async function probeKeys(client: ApiClient): Promise<Outcomes> {
  const transact = async (success: readonly object[]) => codeOf(await client.ask('KV.Txn', { success }));
  const nested = (operation: object) => ({ requestTxn: { success: [operation] } });
  const stream = (fields: object) => client.askForAll('KV.RangeStream', { key, ...fields }).then(() => 'OK', codeOf);
  const put = async (fields: object) => codeOf(await client.ask('KV.Put', { key, ...fields }));
  const { TTL }: Answer = await client.ask('Lease.LeaseGrant', { TTL: 1 });
  return {
    'a key of 1,921 bytes': await put({ key: Buffer.alloc(1921, 'k') }),
    'a value of 1.75 MiB': await put({ value: Buffer.alloc(1.75 * MIB) }),
    'a value of 2 MiB': await put({ value: Buffer.alloc(2 * MIB) }),
    'a Txn of 129 operations': await transact(Array.from({ length: 129 }, () => ({ requestRange: { key } }))),
    'a Txn deletes all keys from one on, and puts it': await transact([
      { requestDeleteRange: { key, rangeEnd: Buffer.of(0) } },
      { requestPut: { key } },
    ]),
    'a nested Txn deletes what an earlier one has put': await transact([
      nested({ requestPut: { key } }),
      nested({ requestDeleteRange: { key } }),
    ]),
    RangeStream: await stream({}),
    'RangeStream with a sort': await stream({ sortOrder: 2 }),
    'RangeStream with a revision filter': await stream({ minModRevision: 1 }),
    'a lease of 1 s is granted for': `${TTL} s`,
  };
}

async function probeWatches(client: ApiClient): Promise<Outcomes> {
  const put = async (name: string, bytes = 0) => {
    const { header }: Answer = await client.ask('KV.Put', { key: Buffer.from(name), value: Buffer.alloc(bytes) });
    return header?.revision ?? 0n;
  };
  const watch = async (fields: object, until: object) => {
    const talk = new WatchTalk(client);
    talk.send({ createRequest: { key: Buffer.from('w'), rangeEnd: Buffer.from('x'), ...fields } });
    talk.sendNoMore();
    await talk.whenSeen({ watchId: 0n, ...until });
    talk.end();
    return talk;
  };
  const [startRevision, , modRevision] = [await put('w1'), await put('w2'), await put('w3')];
  const replayed = await watch({ startRevision }, { modRevision });
  const [, , last] = [await put('w1', MIB), await put('w2', MIB), await put('w3', MIB)];
  await client.ask('KV.DeleteRange', { key: Buffer.from('w'), rangeEnd: Buffer.from('x') });
  const large = await watch(
    { startRevision: last + 1n, prevKv: true, fragment: true },
    { modRevision: await put('w1') },
  );
  await client.ask('KV.Compact', { revision: last });
  const ended = (await watch({ startRevision }, { canceled: true })).seen.get(0n)?.at(-1);
  return {
    'three old revisions reach a watch in so many messages': `${replayed.areFragments.length}`,
    'a revision of 3 MiB reaches a watch with `fragment`': large.areFragments[0] ? 'in parts' : 'whole',
    'a watch whose revision was compacted is told': [
      ended?.['compactRevision'] && 'compact_revision',
      ended?.['cancelReason'] && 'cancel_reason',
    ]
      .filter(Boolean)
      .join(', '),
  };
}

async function probeUpkeep(client: ApiClient): Promise<Outcomes> {
  const ask = (method: string, request: object = {}): Promise<Answer> => client.ask(`Maintenance.${method}`, request);
  const { header }: Answer = await client.ask('KV.Put', { key });
  await client.ask('KV.Put', { key });
  const { hash } = await ask('HashKV');
  await client.ask('KV.Compact', { revision: header?.revision, physical: true });
  const { dbSize: before = 0n } = await ask('Status');
  const defragmented = codeOf(await ask('Defragment'));
  const { dbSize: after = 0n } = await ask('Status');
  const alarm = { memberID: header?.memberId, alarm: 1 };
  const raised = codeOf(await ask('Alarm', { action: 1, ...alarm }));
  await ask('Alarm', { action: 2, ...alarm });
  return {
    'HashKV after a compaction': (await ask('HashKV')).hash === hash ? 'the same' : 'another',
    Defragment: `${defragmented}, ${after < before ? 'smaller' : 'not smaller'}`,
    'an alarm is raised by hand': raised,
    'users are listed': codeOf(await client.askUnknown('Auth/UserList')),
    'Downgrade without a version': codeOf(await client.askUnknown('Maintenance/Downgrade')),
    "a member's id depends on its name alone": header?.memberId === BigInt(memberIdOf('n0')) ? 'yes' : 'no',
  };
}

async function probePages(address: string): Promise<Outcomes> {
  const range = (body: string, headers = {}) =>
    fetch(`http://${address}/v3/kv/range`, { method: 'POST', body, headers });
  const probes = await Promise.all(['livez', 'readyz'].map((page) => fetch(`http://${address}/${page}`)));
  const refused = JSON.parse(await (await range('{}')).text());
  return {
    '`/livez`, `/readyz`': probes.map((answer) => answer.status).join(', '),
    'JSON for a page of another site': `${(await range('{"key": "YQ=="}', { origin: 'http://example.com' })).status}`,
    'an error as JSON has': Object.keys(refused).sort().join(', '),
  };
}

async function probeMembers(cluster: Cluster): Promise<Outcomes> {
  await cluster.endMember(0, 'SIGKILL');
  await cluster.startMember(0, [`--advertise-client-urls=${NOWHERE}`]);
  await cluster.leader();
  const client = new ApiClient(cluster.addresses[0] ?? '');
  const { header, members }: Answer = await client.ask('Cluster.MemberList', {});
  const updated = await client.ask('Cluster.MemberUpdate', { ID: header?.memberId, peerURLs: ['http://127.0.0.1:2'] });
  await client.ask('Cluster.MemberAdd', { peerURLs: [NOWHERE] });
  const put: Answer = await client.ask('KV.Put', { key });
  client.close();
  return {
    'client URLs after a restart with others': members?.[0]?.clientURLs[0] === NOWHERE ? 'new' : 'old',
    MemberUpdate: codeOf(updated),
    'a Put after MemberAdd of a second member that never comes': put.code === undefined ? 'OK' : 'fails',
  };
}

/** Loses the leader, and then the quorum. */
export async function probeThree(program: Program): Promise<Outcomes> {
  const cluster = await Cluster.start(program, { count: 3 });
  const leader = await cluster.leader();
  const client = new ApiClient(cluster.addresses[(leader + 1) % 3] ?? '');
  const ask = async (method: string, request: object, metadata?: Metadata) =>
    wordsOf(await client.ask(`KV.${method}`, request, metadata));
  const page = async (name: string) => (await fetch(`http://${cluster.addresses[(leader + 1) % 3]}/${name}`)).status;
  try {
    await ask('Put', { key });
    await cluster.endMember(leader, 'SIGKILL');
    const put = await ask('Put', { key });
    await cluster.endMember((leader + 2) % 3, 'SIGKILL');
    for (let known: Answer = {}; known.leader !== 0n; ) {
      await pause(LOOK_INTERVAL_MS);
      known = await client.ask('Maintenance.Status', {});
    }
    const local = { key, serializable: true };
    const asked = Object.entries({
      'a Range': ask('Range', { key }),
      'a Put': ask('Put', { key }),
      'a Put that requires a leader': ask('Put', { key }, Metadata.fromHttp2Headers({ hasleader: 'true' })),
      'a serializable Range': ask('Range', local),
      'a Txn of serializable Ranges': ask('Txn', { success: [{ requestRange: local }] }),
      'a Txn that only compares': ask('Txn', { compare: [{ key, version: 0 }] }),
      '`/health`, `/livez`, `/readyz`': Promise.all(['health', 'livez', 'readyz'].map(page)).then((codes) =>
        codes.join(', '),
      ),
    }).map(async ([name, outcome]) => [`no quorum: ${name}`, await outcome]);
    return {
      'a Put just after the leader was killed': put === 'OK' ? 'OK' : 'fails',
      ...Object.fromEntries(await Promise.all(asked)),
    };
  } finally {
    client.close();
    await cluster.stop();
  }
}
