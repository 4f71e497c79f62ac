/** Real hosts, with HTTP, tokens and files. */

import assert from 'node:assert/strict';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { ConsensusClient } from 'zlayer-consensus/client';
import type { AccessCall, Identity } from 'zlayer-consensus/ports';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { GroupClient, type Host, startHost } from '../src/index.ts';
import { list } from './support/kinds.ts';

const kinds = { list };
const tokens = {
  peer: 'p'.repeat(32),
  alice: 'a'.repeat(32),
  reader: 'r'.repeat(32),
  operator: 'o'.repeat(32),
  owner: 'w'.repeat(32),
};
const silent = { debug() {}, info() {}, warn() {}, error() {} };
const hosts: Host<typeof kinds>[] = [];
const clients: { close(): unknown }[] = [];
let endpoints: string[];
let directory: string;

function start(id: number): Promise<Host<typeof kinds>> {
  return startHost({
    id,
    address: endpoints[id - 1] ?? '',
    peers: endpoints,
    directory: join(directory, String(id)),
    authToken: tokens.peer,
    credentials: {
      alice: { token: tokens.alice, role: 'write' },
      reader: { token: tokens.reader, role: 'read' },
      operator: { token: tokens.operator, role: 'admin' },
      owner: { token: tokens.owner, role: 'admin' },
    },
    authorize: ({ name }: Identity, { group }: AccessCall) =>
      name === 'owner'
        ? group?.key.startsWith('own') !== false
        : name !== 'alice' || group?.key.startsWith('alice') === true,
    logger: silent,
    config: { proposeTimeoutMs: 60_000 },
    kinds: id === 4 ? kinds : { ...kinds, newer: list },
  });
}

function connect(authToken: string): GroupClient<typeof kinds> {
  const client = new GroupClient<typeof kinds>({ endpoints, authToken, timeoutMs: 60_000 });
  clients.push(client);
  return client;
}

before(async () => {
  endpoints = await freeAddresses(4);
  directory = await mkdtemp(join(tmpdir(), 'groups-'));
  hosts.push(...(await Promise.all([1, 2, 3, 4].map(start))));
});

after(async () => {
  await Promise.all(clients.map((client) => client.close()));
  await Promise.all(hosts.map((host) => host.shutdown()));
  await rm(directory, { recursive: true, force: true });
});

test('a client creates, writes, reads, locates and deletes groups', async () => {
  const client = connect(tokens.operator);
  const group = client.group('list', 'a');
  await assert.rejects(group.query(null), { code: 'NO_GROUP' });
  assert.deepEqual((await Promise.all([group.propose('x'), group.propose('x')])).toSorted(), [1, 2]);
  await assert.rejects(group.propose('throw'), { code: 'APPLY_FAILED' });
  assert.deepEqual(await group.query(null), ['x', 'x']);
  assert.equal((await client.locate('list', 'a')).filter((address) => endpoints.includes(address)).length, 3);
  await client.delete('list', 'a');
  assert.deepEqual(await client.locate('list', 'a'), []);
  await assert.rejects(client.group('cart' as 'list', 'a').propose('x'), {
    code: 'INVALID_REQUEST',
    message: /no kind/,
  });
  await assert.rejects(client.group('cart' as 'list', 'a').query(null), {
    code: 'INVALID_REQUEST',
    message: /no kind/,
  });
});

test('a host that lacks a kind passes the calls of a client to those that have it', async () => {
  const client = new GroupClient<{ newer: typeof list }>({
    endpoints: endpoints.slice(3),
    authToken: tokens.operator,
    timeoutMs: 60_000,
  });
  clients.push(client);
  const { catalogue } = hosts[3]?.parts ?? assert.fail();
  await catalogue.sync(catalogue.newDeadline());
  assert.equal(await client.group('newer', 'a').propose('x'), 1);
  assert.deepEqual(await client.group('newer', 'a').query(null), ['x']);
  assert.deepEqual((await client.locate('newer', 'a')).toSorted(), endpoints.slice(0, 3).toSorted());
  assert.equal(await client.delete('newer', 'a'), true);
});

test('a host rejects a bad key or kind that a client has not checked, and creates no group', async () => {
  const client = new ConsensusClient({ endpoints, authToken: tokens.operator, timeoutMs: 60_000 });
  clients.push(client);
  const groupCount = async (): Promise<number> => (await connect(tokens.operator).list()).groups.length;
  const before = await groupCount();
  for (const [kind, key, message] of [
    ['list', 'k'.repeat(257), /1 to 256 bytes, not 257/],
    ['list', '', /1 to 256 bytes, not 0/],
    ['list', ['a'], /well-formed string/],
    [['list'], 'a', /no kind/],
    ['list/a', 'b', /no kind/],
  ] as const) {
    await assert.rejects(client.call({ operation: 'create', kind, key }), { code: 'INVALID_REQUEST', message });
  }
  assert.equal(await groupCount(), before);
});

test('a session of a deleted group is not mistaken for a session of its successor', async () => {
  const first = connect(tokens.operator);
  const second = connect(tokens.operator);
  await first.group('list', 'b').propose('old');
  await second.delete('list', 'b');
  for (const item of ['1', '2', '3']) {
    await second.group('list', 'b').propose(item);
  }
  assert.equal(await first.group('list', 'b').propose('4'), 4);
});

test('roles and the authorize hook apply to each group', async () => {
  const alice = connect(tokens.alice);
  const reader = connect(tokens.reader);
  const denied = { code: 'PERMISSION_DENIED' };
  await hosts[0]?.group('list', 'bob').propose('secret');
  assert.equal(await alice.group('list', 'alice').propose('x'), 1);
  await assert.rejects(alice.group('list', 'bob').propose('x'), denied);
  await assert.rejects(alice.group('list', 'bob').query(null), denied);
  await assert.rejects(alice.group('list', 'bob').watchQuery(null).next(), denied);
  assert.deepEqual((await alice.group('list', 'alice').watchQuery(null).next()).value, ['x']);
  await assert.rejects(alice.group('list', 'carol').propose('x'), denied);
  await assert.rejects(alice.delete('list', 'bob'), denied);
  await assert.rejects(alice.delete('list', 'alice', { force: true }), denied);
  await assert.rejects(reader.group('list', 'alice').propose('x'), denied);
  await assert.rejects(reader.delete('list', 'alice'), denied);
  assert.deepEqual(await reader.group('list', 'bob').query(null), ['secret']);
  assert.deepEqual(await reader.locate('list', 'carol'), []);
});

test('the authorize hook sees the group of a backup and of a restore', async () => {
  const owner = connect(tokens.owner);
  const denied = { code: 'PERMISSION_DENIED' };
  const optionsOf = (name: string, key: string) => ({ directory: join(directory, name), kind: 'list', key });
  await Promise.all(['own', 'other', 'other/own'].map((key) => hosts[0]?.group('list', key).propose(key)));
  await owner.backup(optionsOf('own', 'own'));
  await owner.restore({ ...optionsOf('own', 'own'), toKey: 'own copy' });
  await assert.rejects(owner.backup(optionsOf('other', 'other')), denied);
  await assert.rejects(owner.restore({ ...optionsOf('own', 'own'), toKey: 'other', replace: true }), denied);
  await assert.rejects(owner.backup({ ...optionsOf('alias', 'own'), kind: 'list/other' }), /no kind/);
});

test('no client can write to the catalogue', async () => {
  const client = new ConsensusClient({ endpoints, authToken: tokens.operator, timeoutMs: 60_000 });
  clients.push(client);
  await assert.rejects(client.propose({ type: 'delete', id: 1 }), { code: 'PERMISSION_DENIED' });
});

test('a client applies each write once through a rolling restart', async () => {
  const client = connect(tokens.operator);
  const keys = ['c', 'd', 'e', 'f'];
  let isDone = false;
  const writers = keys.map(async (key) => {
    for (let count = 1; !isDone; count += 1) {
      assert.equal(await client.group('list', key).propose('x'), count);
    }
  });
  const restarting = (async () => {
    try {
      for (const [index, host] of hosts.entries()) {
        await host.shutdown();
        hosts[index] = await start(host.id);
      }
    } finally {
      isDone = true;
    }
  })();
  await Promise.all([restarting, ...writers]);
});

test('startHost rejects with the reason why the host cannot form a cluster', async () => {
  const [address = ''] = await freeAddresses(1);
  const starting = startHost({
    id: 1,
    address,
    peers: [address, address],
    directory: null,
    authToken: tokens.peer,
    logger: silent,
    kinds,
  });
  await assert.rejects(starting, { code: 'CONFIG', message: /peers/ });
});
