/** What a store must not accumulate, and what stays possible when its disks are full. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from 'zlayer-consensus/toolkit';
import type { Transaction } from '../../src/client/items.ts';
import { checkClientRequest } from '../../src/core/check-request.ts';
import { Cluster } from '../support/cluster.ts';

const MONTH_MS = 30 * 24 * 3_600_000;

test('a key with ttlMs leaves no lease behind when it is overwritten or deleted, or its condition fails', async (t) => {
  const cluster = await Cluster.start(t, { hasOneClock: true });
  const [{ state }, follower] = await cluster.roles();
  const ttl = { ttlMs: MONTH_MS };
  const leasesLater = async (): Promise<readonly bigint[]> => {
    await sleep(cluster.ports.timers, 2000);
    return state.leases().map(({ lease }) => lease);
  };
  for (const keys of [follower.keys, cluster.client(t)]) {
    await keys.put('a', '1', ttl);
    await keys.put('a', '2', { ...ttl, ifRevision: await keys.put('a', '1', ttl) });
    await assert.rejects(keys.put('a', '3', { ...ttl, ifRevision: 0 }), { code: 'CONDITION_FAILED' });
    await keys.put('b', '', ttl);
    await keys.put('b', '');
    assert.deepEqual(await leasesLater(), [(await keys.get('a'))?.lease]);
    await keys.delete('a');
    assert.deepEqual(await leasesLater(), []);
  }
});

test('a lease stays if someone holds it, if it still has a key, or if its key may be on the way', async (t) => {
  const cluster = await Cluster.start(t, { hasOneClock: true });
  const { keys, node, state } = await cluster.leader();
  const key = Buffer.from('k');
  const held = await keys.lease({ ttlMs: 60_001 });
  await keys.put('k', '', { lease: held });
  // An etcd client may choose an ID in the range of hidden leases.
  await node.propose({ type: 'grant', lease: 2n ** 62n + 1n, ttlMs: MONTH_MS, put: { key, value: key } });
  await node.propose({ type: 'grant', lease: 2n ** 62n + 2n, ttlMs: MONTH_MS + 1 });
  await keys.put('k', '', { ttlMs: MONTH_MS });
  const { lease } = (await keys.get('k')) ?? assert.fail();
  await keys.txn({ compare: [], success: [{ type: 'put', key: 'other', value: '', lease }], failure: [] });
  await keys.delete('k');
  await sleep(cluster.ports.timers, 5000);
  assert.equal(state.leases().length, 4);
});

test('a key stays if it joins a hidden lease while the leader revokes that lease', async (t) => {
  const cluster = await Cluster.start(t);
  const { keys, node, state, time } = await cluster.leader();
  await keys.put('old', '', { ttlMs: MONTH_MS });
  const { lease } = (await keys.get('old')) ?? assert.fail();
  await keys.delete('old');
  // The leader checks the lease after this put was proposed, and before it is applied.
  const put = node.propose({ type: 'put', key: Buffer.from('new'), value: Buffer.alloc(0), lease });
  await time.advance(500);
  assert.equal((await put).type, 'put');
  await sleep(cluster.ports.timers, 1000);
  assert.equal((await keys.get('new'))?.lease, lease);
  await keys.delete('new');
  await time.advance(500);
  await sleep(cluster.ports.timers, 1000);
  assert.deepEqual(state.leases(), []);
});

test('a client cannot revoke a lease with ifUnused', () => {
  assert.throws(() => checkClientRequest({ type: 'revoke', lease: 1n, ifUnused: true }), { code: 'MALFORMED' });
});

test('deletions, revocations and compactions continue on full disks, and the history is dropped', async (t) => {
  const cluster = await Cluster.start(t, { hasOneClock: true });
  const [{ state }, { keys, node }] = await cluster.roles();
  const client = cluster.client(t);
  const lease = await keys.lease();
  await keys.put('leased', 'value', { lease });
  await keys.put('expiring', 'value', { ttlMs: 3000 });
  const [revision = 0] = await Promise.all(['a', 'b', 'c/1', 'd'].map((key) => keys.put(key, 'value')));
  for (const member of cluster.members) {
    const { reporter } = member.node.raft.runtime;
    const report = reporter.report.bind(reporter);
    reporter.report = () => ({ ...report(), hasDiskSpace: false });
  }
  await sleep(cluster.ports.timers, 1000);
  const refused = { code: 'NO_SPACE' };
  // The client sends these two in one batch.
  await Promise.all([assert.rejects(client.put('x', ''), refused), client.delete('b')]);
  await keys.delete('a', { ifRevision: revision });
  await keys.delete('c/', { prefix: true });
  const put = { type: 'put', key: 'x', value: '' } as const;
  await assert.rejects(keys.txn({ compare: [], success: [], failure: [put] }), refused);
  await assert.rejects(keys.lease({ timeoutMs: 500 }), refused);
  await lease.end();
  assert.equal((await node.propose({ type: 'compact', revision })).type, 'done');
  await sleep(cluster.ports.timers, 5000);
  await keys.delete('d');
  assert.deepEqual([[...(await keys.list(''))], state.leases()], [[], []]);
  const deletedAt = state.revisions.newest;
  await sleep(cluster.ports.timers, 65_000);
  assert.deepEqual(state.revisions, { newest: deletedAt + 1, oldest: deletedAt + 1 });
  assert.equal(
    state.inspect((own) => own.hasPreviousOf(deletedAt)),
    false,
  );
});

test('refuses a huge TTL and a deep transaction with their limits', async (t) => {
  const { keys } = await (await Cluster.start(t)).leader();
  for (const ttlMs of [9e12 + 1, 1e16, Number.POSITIVE_INFINITY]) {
    const expected = { code: 'TTL_TOO_LONG', message: /exceeds the maximum of 9000000000000 ms/ };
    await assert.rejects(keys.put('a', '', { ttlMs }), expected);
    await assert.rejects(keys.lease({ ttlMs }), expected);
    await assert.rejects(keys.lock('a', { ttlMs }, assert.ok), expected);
  }
  await assert.rejects(keys.put('a', '', { ttlMs: 0 }), { code: 'MALFORMED' });
  await keys.put('a', '', { ttlMs: 9e12 });
  const nested = (depth: number): Transaction => {
    let inner: Transaction = { compare: [], success: [], failure: [] };
    for (let level = 1; level < depth; level += 1) {
      inner = { compare: [], success: [{ type: 'transaction', ...inner }], failure: [] };
    }
    return inner;
  };
  await keys.txn(nested(120));
  await assert.rejects(keys.txn(nested(100_000)), { code: 'TOO_MANY_OPERATIONS', message: /deeper than 128 levels/ });
});
