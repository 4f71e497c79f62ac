/** The example of `authorizeKeys` in the guide, with every call of a client inside and outside its prefix. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../../test/support/real-time.ts';
import { SILENT } from '../../../consensus/test/support/cluster.ts';
import type { AuthorizeKeys, KeyAccess } from '../../src/client/authorize-keys.ts';
import { Keys } from '../../src/client/keys.ts';
import { KeysClient } from '../../src/client/keys-client.ts';
import { contenderPrefix } from '../../src/client/lock.ts';
import type { Request } from '../../src/core/requests.ts';
import { type StartOptions, startCoordination } from '../../src/start-coordination.ts';

const GUIDE = readFileSync(new URL('../../../../docs/guide/coordination.md', import.meta.url), 'utf8');
const EXAMPLE: AuthorizeKeys = new Function(`return ${/const authorizeKeys = ([^;]+);/.exec(GUIDE)?.[1]}`)();
const DENIED = { code: 'PERMISSION_DENIED' };

async function start(t: TestContext, hooks: Pick<StartOptions, 'authorize' | 'authorizeKeys'> = {}) {
  const [address = ''] = await freeAddresses(1);
  const tokenOf = (name: string): string => `the-secret-token-of-${name}`;
  const credentialOf = (name: string) => [name, { role: 'write', token: tokenOf(name) }];
  const credentials = Object.fromEntries(['orders', 'payroll'].map(credentialOf));
  const access = { authToken: tokenOf('nodes'), credentials, authorizeKeys: EXAMPLE, ...hooks };
  const settings = { id: 1, address, peers: [address], logger: SILENT, config: REAL_TIME_CONFIG };
  const node = await startCoordination({ directory: null, ...settings, ...access });
  const connect = (name: string) =>
    new KeysClient({ endpoints: [address], authToken: tokenOf(name), timeoutMs: 60_000 });
  const [orders, payroll] = [connect('orders'), connect('payroll')];
  t.after(() => Promise.all([orders.close(), payroll.close()]).then(() => node.shutdown()));
  return { node, orders, payroll };
}

async function firstOf(values: AsyncIterable<unknown>): Promise<void> {
  for await (const _ of values) {
    return;
  }
}

const nothing = (): void => undefined;
const NO_BRANCHES = { compare: [], success: [], failure: [] };

/** By the name of the method, which a description may follow. `prefix` ends with a slash. */
const CALLS: Readonly<Record<string, (keys: KeysClient, prefix: string) => Promise<unknown>>> = {
  put: (keys, prefix) => keys.put(`${prefix}a`, '1'),
  'put, with a condition': (keys, prefix) => keys.put(`${prefix}new`, '1', { ifRevision: 0 }),
  'put, with a TTL': (keys, prefix) => keys.put(`${prefix}b`, '1', { ttlMs: 60_000 }),
  'lease, with a put': async (keys, prefix) => await keys.put(`${prefix}c`, '1', { lease: await keys.lease() }),
  get: (keys, prefix) => keys.get(`${prefix}a`),
  list: (keys, prefix) => keys.list(prefix),
  'list, a page': (keys, prefix) => keys.list(prefix, { after: `${prefix}a`, limit: 1 }),
  watch: (keys, prefix) => firstOf(keys.watch(prefix, { fromRevision: 1 })),
  follow: (keys, prefix) => firstOf(keys.follow(prefix)),
  config: (keys, prefix) => keys.config(`${prefix}a`, String),
  'txn, comparing': (keys, prefix) =>
    keys.txn({ ...NO_BRANCHES, compare: [{ key: `${prefix}a`, field: 'value', is: '=', operand: '1' }] }),
  'txn, in a nested branch that does not run': (keys, prefix) =>
    keys.txn({
      ...NO_BRANCHES,
      failure: [{ type: 'transaction', ...NO_BRANCHES, success: [{ type: 'delete', key: `${prefix}a` }] }],
    }),
  lock: (keys, prefix) => keys.lock(`${prefix}lock`, {}, (lock) => keys.put(`${prefix}a`, '2', { lock })),
  'lock, without waiting': (keys, prefix) => keys.lock(`${prefix}lock`, { waitMs: 0, permits: 2 }, nothing),
  leaderTask: (keys, prefix) => keys.leaderTask(`${prefix}lock`, {}, nothing),
  register: (keys, prefix) => keys.register(`${prefix}service`, 'here', {}, nothing),
  async election(keys, prefix) {
    const leadership = await keys.election(`${prefix}primary`).campaign();
    await leadership.proclaim('here');
    await leadership.resign();
  },
  'election, its leader': (keys, prefix) => keys.election(`${prefix}primary`).leader(),
  'election, watched': (keys, prefix) => firstOf(keys.election(`${prefix}primary`).watch()),
  delete: (keys, prefix) => keys.delete(`${prefix}a`),
  'delete, a prefix': (keys, prefix) => keys.delete(prefix, { prefix: true }),
};

test('every call works inside the prefix, and is denied outside it', async (t) => {
  const methods = [Keys, KeysClient].flatMap(({ prototype }) => Object.getOwnPropertyNames(prototype));
  const tested = ['constructor', 'freshness', 'close', ...Object.keys(CALLS).map((name) => name.replace(/,.*/, ''))];
  assert.deepEqual(new Set(methods), new Set(tested));
  const { node, orders } = await start(t);
  const revision = await node.put('payroll/a', 'private');
  for (const [name, call] of Object.entries(CALLS)) {
    await assert.rejects(call(orders, 'payroll/'), DENIED, name);
  }
  assert.equal((await node.list('')).revision, revision);
  for (const [name, call] of Object.entries(CALLS)) {
    await assert.doesNotReject(call(orders, 'orders/'), name);
  }
});

test('a denial fails only its own call of a batch', async (t) => {
  const { orders } = await start(t);
  const keys = ['orders/1', 'payroll/1', 'orders/2'];
  for (const call of [(key: string) => orders.put(key, ''), (key: string) => orders.get(key)]) {
    const outcomes = await Promise.allSettled(keys.map<Promise<unknown>>(call));
    assert.deepEqual(
      outcomes.map(({ status }) => status),
      ['fulfilled', 'rejected', 'fulfilled'],
    );
  }
});

test('a range that leaves the prefix, and an unknown or disguised request, are denied', async (t) => {
  const { orders } = await start(t);
  const key = Buffer.from('orders/');
  for (const end of ['z', 'orders1', 'orders0a', '\0']) {
    await assert.rejects(orders.client.query({ type: 'range', key, end: Buffer.from(end) }), DENIED, end);
  }
  await assert.rejects(orders.list('orders'), DENIED);
  await assert.rejects(orders.list(''), DENIED);
  const foreign = { type: 'put', key: Buffer.from('payroll/1'), value: key };
  for (const request of [
    { type: 'compact', revision: 1, key },
    { type: 'unknown', key },
    { type: 'transaction', key, ...NO_BRANCHES, success: [foreign] },
    { type: 'batch', key, requests: [{ type: 'batch', requests: [] }] },
    null,
  ]) {
    // Safe: a client can send anything.
    await assert.rejects(orders.client.propose(request as Request), DENIED, JSON.stringify(request));
  }
  await assert.rejects(orders.client.call({ type: 'unknown', prefix: 'payroll/', key: 'payroll/1' }), DENIED);
  await assert.rejects(
    orders.client.query({ type: 'renew', leases: [], key, end: Buffer.from('z') }),
    /must be a range/,
  );
});

test('a client cannot use a lease that has the keys or the lock of another', async (t) => {
  const { node, orders, payroll } = await start(t);
  const leased = await payroll.lease();
  await payroll.put('payroll/1', '', { lease: leased });
  await payroll.election('payroll/primary').campaign();
  const [contender] = await node.list(contenderPrefix('payroll/primary'));
  for (const lease of [leased.id, contender?.lease ?? 0n]) {
    await assert.rejects(orders.client.propose({ type: 'revoke', lease }), DENIED);
    await assert.rejects(orders.client.call({ type: 'renew', leases: [lease] }), DENIED);
    await assert.rejects(
      orders.txn({ ...NO_BRANCHES, success: [{ type: 'put', key: 'orders/1', value: '', lease }] }),
      DENIED,
    );
  }
  assert.equal((await orders.client.propose({ type: 'revoke', lease: 7n })).type, 'rejected');
});

test('the keys of a lease beyond the first 128 are described as one range', async (t) => {
  const seen: KeyAccess[] = [];
  const { node, orders } = await start(t, {
    authorizeKeys: (identity, access) => seen.push(access) > 0 && EXAMPLE(identity, access),
  });
  const lease = await node.lease({ ttlMs: 600_000 });
  await Promise.all(Array.from({ length: 500 }, (_, position) => node.put(`orders/${position}`, '', { lease })));
  const renew = () => orders.client.call({ type: 'renew', leases: [lease.id] });
  await renew();
  assert.equal(seen.length, 1 + 128 + 1);
  await node.put('payroll/1', '', { lease });
  await assert.rejects(renew(), DENIED);
});

test('a lease is described once, however often a call names it', async (t) => {
  const seen: KeyAccess[] = [];
  const { node, orders } = await start(t, {
    authorizeKeys: (identity, access) => seen.push(access) > 0 && EXAMPLE(identity, access),
  });
  const lease = await node.lease({ ttlMs: 600_000 });
  await node.put('orders/1', '', { lease });
  await orders.client.call({ type: 'renew', leases: Array.from({ length: 1000 }, () => lease.id) });
  assert.equal(seen.length, 2);
  await node.put('payroll/1', '', { lease });
  const requests = [
    { type: 'grant', lease: lease.id, ttlMs: 1000 },
    { type: 'revoke', lease: lease.id },
  ] as const;
  await assert.rejects(orders.client.propose({ type: 'batch', requests }), DENIED);
});

test('both hooks must allow a call, and only true does', async (t) => {
  const authorizeKeys: AuthorizeKeys = ({ name }) => (name === 'orders' || 'yes') as boolean;
  const { orders, payroll } = await start(t, {
    authorize: (_identity, { method }) => method !== 'propose',
    authorizeKeys,
  });
  await orders.get('a');
  await assert.rejects(orders.put('a', ''), DENIED);
  await assert.rejects(payroll.get('a'), DENIED);
});

test('authorize applies without authorizeKeys', async (t) => {
  const { orders } = await start(t, {
    authorize: (_identity, { method }) => method !== 'propose',
    authorizeKeys: undefined,
  });
  await orders.get('a');
  await assert.rejects(orders.put('a', ''), DENIED);
});

test('a write needs read access only if it returns the previous value', async (t) => {
  const { orders } = await start(t, { authorizeKeys: (_identity, { action }) => action === 'write' });
  const key = Buffer.from('a');
  for (const write of [
    { type: 'put', key, value: key },
    { type: 'delete', key },
  ] as const) {
    await orders.client.propose(write);
    await assert.rejects(orders.client.propose({ ...write, withPrevious: true }), DENIED, write.type);
  }
});

test('denies a wait for a lock whose key is not a string, without converting it for the hook', async (t) => {
  const authorizeKeys = t.mock.fn(() => true);
  const { orders } = await start(t, { authorizeKeys });
  await assert.rejects(orders.client.call({ type: 'when-first', prefix: 'orders/', key: { length: 5 } }), DENIED);
  assert.equal(authorizeKeys.mock.callCount(), 0);
});

for (const [checker, hooks, code] of [
  ['authorizeKeys', {}, 'PERMISSION_DENIED'],
  ['a leader without authorizeKeys', { authorizeKeys: undefined }, 'INVALID_REQUEST'],
] as const) {
  test(`${checker} refuses unknown fields of operations, and holes in arrays`, async (t) => {
    const { node, orders } = await start(t, hooks);
    const revision = await node.put('payroll/1', 'private');
    const own = { type: 'put', key: Buffer.from('orders/1'), value: Buffer.from('new') } as const;
    const disguised = { ...own, steps: [{ ...own, key: Buffer.from('payroll/1') }] };
    const transaction = { type: 'transaction', ...NO_BRANCHES, success: [disguised] } as const;
    const requests: readonly Request[] = [
      transaction,
      { type: 'transaction', ...NO_BRANCHES, failure: [transaction] },
      { type: 'batch', requests: [own, { type: 'renew', leases: new Array(1) }] },
    ];
    for (const request of requests) {
      await assert.rejects(orders.client.propose(request), { code });
    }
    assert.equal((await node.list('')).revision, revision);
    await orders.lock('orders/lock', {}, (lock) => orders.delete('orders/', { prefix: true, lock }));
  });
}
