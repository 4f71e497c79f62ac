/** Sends mutated messages to an etcd member. gRPC's encoder drops unknown fields, so half go through the JSON gateway. */
import assert from 'node:assert/strict';
import { diskStateMachine } from 'zlayer-coordination/store';
import { startEtcd } from 'zlayer-etcd';
import { ROUTES } from '../../../packages/etcd/src/services/http/json-gateway.ts';
import { ApiClient } from '../../../packages/etcd/test/support/api-client.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { storeNodeOf } from '../../../test/support/store-node.ts';
import type { FuzzTarget } from '../run/target.ts';
import { type Call, type Reply, requestTarget } from './request-frames.ts';
import { bytesOf, OWN_PREFIX, randomKey, randomLease, randomRange, StoreChecker, TTL_MS } from './store-checker.ts';

const USER = { name: 'confined', password: 'password' };
const NO_PASSWORD = { noPassword: true };

const CONFINEMENT: readonly (readonly [method: string, request: object])[] = [
  ['Auth.UserAdd', { name: 'root', options: NO_PASSWORD }],
  ['Auth.RoleAdd', { name: 'root' }],
  ['Auth.UserGrantRole', { user: 'root', role: 'root' }],
  ['Auth.UserAdd', USER],
  ['Auth.RoleAdd', { name: 'app' }],
  ['Auth.UserGrantRole', { user: USER.name, role: 'app' }],
  [
    'Auth.RoleGrantPermission',
    { name: 'app', perm: { permType: 2, key: bytesOf(OWN_PREFIX), rangeEnd: bytesOf('own0') } },
  ],
  ['Auth.AuthEnable', {}],
];

/** The gateway's path for each method, such as `KV.Range`. */
const PATHS = new Map([...ROUTES].map(([path, method]) => [method.replace(/^.*\.(\w+)\//, '$1.'), path]));

export const target: FuzzTarget = requestTarget({
  sources: ['etcd/src/wire', 'etcd/src/services', 'coordination/src/core'],
  variants: [{ isConfined: true }, { isConfined: false }],
  async start({ address, directory, logger }, { isConfined }) {
    const urls = { advertisePeerUrl: `http://${address}`, listenClientUrls: ['http://127.0.0.1:0'] };
    const etcd = await startEtcd({ ...urls, dataDir: directory, logger });
    const [clientAddress = ''] = etcd.clientAddresses;
    const node = storeNodeOf(etcd.keys);
    const store = new StoreChecker(node);
    const client = new ApiClient(clientAddress);
    const headers: Record<string, string> = {};
    return {
      node,
      async populate() {
        await store.populate();
        if (isConfined) {
          for (const [method, request] of CONFINEMENT) {
            assert.ok('header' in (await client.call(method, request)), method);
          }
          headers['authorization'] = String(Object(await client.call('Auth.Authenticate', USER))['token']);
        }
      },
      validCall(random) {
        const revision = Math.max(1, store.revision - random.below(10));
        const messages = random.chance(0.65) ? keyMessages(random, revision) : otherMessages(random, revision);
        const [method, request] = random.pick(Object.entries(messages));
        return { method: random.pick([method, PATHS.get(method) ?? method]), request };
      },
      async send(call) {
        const send = () =>
          call.method.startsWith('/') ? sendJson(clientAddress, call, headers) : sendGrpc(client, call, headers);
        return (await store.check(send, isConfined)).outcome;
      },
      read: async () => store.read(),
      createStateMachine: (directory) => diskStateMachine({ directory }),
      async stop() {
        client.close();
        await etcd.shutdown();
      },
    };
  },
});

async function sendGrpc(client: ApiClient, { method, request }: Call, headers: Record<string, string>): Promise<Reply> {
  const value = await client.callWithHeaders(method, Object(request), headers);
  return { outcome: 'code' in value ? 'rejected' : 'accepted', value };
}

async function sendJson(address: string, { method, request }: Call, headers: Record<string, string>): Promise<Reply> {
  const body = JSON.stringify(request, (_name, value) => {
    if (value instanceof Uint8Array) {
      return Buffer.from(value).toString('base64');
    }
    return typeof value === 'bigint' ? String(value) : value;
  });
  const response = await fetch(`http://${address}${method}`, { method: 'POST', headers, body });
  // Keys and values are in base64, and messages are not, so both forms are searched for foreign data.
  const value = JSON.parse(await response.text(), (_name, each) =>
    typeof each === 'string' ? [each, Buffer.from(each, 'base64')] : each,
  );
  return { outcome: response.ok ? 'accepted' : 'rejected', value };
}

function rangeOf(random: SeededRandom): object {
  const { key, end } = randomRange(random);
  return { key, ...(end && { rangeEnd: end }) };
}

function keyMessages(random: SeededRandom, revision: number, depth = 0): Readonly<Record<string, object>> {
  const operation = (): object => {
    const [method, message] = random.pick(Object.entries(keyMessages(random, revision, depth + 1)));
    return { [method.replace('KV.', 'request')]: message };
  };
  const value = bytesOf('value');
  const put = random.pick([{ value }, { value, lease: randomLease(random) }, { ignoreValue: true, ignoreLease: true }]);
  const compare = [{ ...rangeOf(random), target: random.below(5), result: random.below(4), modRevision: revision }];
  return {
    'KV.Range': { ...rangeOf(random), revision, limit: random.below(4), sortTarget: random.below(5), sortOrder: 1 },
    'KV.Put': { key: randomKey(random), prevKv: random.chance(0.5), ...put },
    'KV.DeleteRange': { ...rangeOf(random), prevKv: true },
    ...(depth < 2 && {
      'KV.Txn': { compare, success: Array.from({ length: random.integer(1, 2) }, operation), failure: [operation()] },
    }),
  };
}

function otherMessages(random: SeededRandom, revision: number): Readonly<Record<string, object>> {
  const lease = randomLease(random);
  const name = random.pick(['app', 'confined', '__proto__']);
  const leader = {
    name: bytesOf(random.pick(['own', 'other'])),
    key: randomKey(random),
    rev: random.pick([2, revision]),
    lease,
  };
  return {
    'KV.Compact': { revision, physical: true },
    'Lease.LeaseGrant': { ID: lease, TTL: TTL_MS / 1000 },
    'Lease.LeaseRevoke': { ID: lease },
    'Lease.LeaseTimeToLive': { ID: lease, keys: true },
    'Lock.Unlock': { key: leader.key },
    'Election.Leader': { name: leader.name },
    'Election.Proclaim': { leader, value: bytesOf('value') },
    'Election.Resign': { leader },
    'Auth.UserAdd': { name, options: NO_PASSWORD },
    'Auth.UserDelete': { name },
    'Auth.UserGrantRole': { user: name, role: random.pick(['root', name]) },
    'Auth.UserRevokeRole': { name, role: name },
    'Auth.RoleAdd': { name },
    'Auth.RoleDelete': { role: name },
    'Auth.RoleGrantPermission': { name, perm: { permType: random.below(3), ...rangeOf(random) } },
    'Auth.RoleRevokePermission': { role: name, ...rangeOf(random) },
  };
}
