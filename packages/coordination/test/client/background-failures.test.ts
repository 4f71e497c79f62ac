/** Background loops retry or report their errors, and lock holders notice when their key is deleted. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { describe, type TestContext, test } from 'node:test';
import { BusyError, UnauthenticatedError } from 'zlayer-consensus';
import { handleOf } from 'zlayer-consensus/extension';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import type { Keys } from '../../src/client/keys.ts';
import type { HeldLock } from '../../src/client/lock.ts';
import { Cluster } from '../support/cluster.ts';

/** Shorter than any TTL here, so a test that waits for a renewal or an expiry times out. */
const LONG = { ttlMs: 3_600_000 };
const SOON = { timeout: 30_000 };

async function whenAborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) {
    await once(signal, 'abort');
  }
}

function deleteKey(keys: Keys, { proof }: HeldLock): Promise<unknown> {
  return keys.txn({ compare: [], success: [{ type: 'delete', key: proof.key }], failure: [] });
}

for (const where of ['node', 'client']) {
  describe(`when the key of a holder on a ${where} is deleted`, () => {
    const start = async (t: TestContext): Promise<readonly [holder: Keys, other: Keys]> => {
      const cluster = await Cluster.start(t);
      const [leader, follower] = await cluster.roles();
      return [where === 'node' ? follower.keys : cluster.client(t), leader.keys];
    };

    test('aborts the signal and rejects lock()', SOON, async (t) => {
      const [holder, other] = await start(t);
      const locked = holder.lock('lock', LONG, async (held) => {
        await deleteKey(other, held);
        await whenAborted(held.signal);
      });
      await assert.rejects(locked, { code: 'LEASE_ENDED', message: /was deleted/ });
    });

    test('aborts the leadership even if the key is created again', SOON, async (t) => {
      const [holder, other] = await start(t);
      const leadership = await holder.election('primary').campaign(LONG);
      await leadership.proclaim('changing the value does not count');
      assert.equal(leadership.signal.aborted, false);
      await Promise.all([deleteKey(other, leadership), other.put(String(leadership.proof.key), '')]);
      await whenAborted(leadership.signal);
      assert.equal(leadership.signal.reason.code, 'LEASE_ENDED');
    });
  });
}

test('keeps the lock and polls its key when the watch is rejected', SOON, async (t) => {
  const cluster = await Cluster.start(t);
  const [leader] = await cluster.roles();
  const client = cluster.client(t);
  const tooMany = Promise.withResolvers<void>();
  t.mock.method(Reflect.get(client, 'access'), 'watch', () => {
    tooMany.resolve();
    throw new BusyError('watches', 'too many watches');
  });
  const leadership = await client.election('primary').campaign(LONG);
  await tooMany.promise;
  await deleteKey(leader.keys, leadership);
  await whenAborted(leadership.signal);
  assert.equal(leadership.signal.reason.code, 'LEASE_ENDED');
});

test('reports the renewal error as the cause of a lost lease', SOON, async (t) => {
  const [{ keys, node, time }] = await (await Cluster.start(t)).roles();
  const lease = await keys.lease({ ttlMs: 3000 });
  const cause = new Error('no quorum');
  t.mock.method(node, 'ensureLinearizable', () => Promise.reject(cause));
  const retrying = time.whenSet(150);
  time.tick(1000);
  await retrying;
  time.spend(2000);
  assert.equal(lease.signal.reason.cause, cause);
});

describe('config', () => {
  test('reports a rejected credential on a client, and resumes watching afterwards', SOON, async (t) => {
    const cluster = await Cluster.start(t);
    const [leader] = await cluster.roles();
    const time = new FakeTime({ immediates: 'real' });
    const client = cluster.client(t, cluster.members, time);
    await leader.keys.put('limit', '1');
    const rejected = new UnauthenticatedError('the tokens differ');
    const { mock } = t.mock.method(client.client, 'call', () => Promise.reject(rejected));
    const pausing = time.whenSet(1000);
    const config = await client.config('limit', Number);
    await pausing;
    await leader.keys.put('limit', '2');
    time.spend(700);
    assert.deepEqual([config.value, config.error, config.staleMs], [1, rejected, 700]);
    mock.restore();
    time.tick(300);
    await cluster.until(() => config.value === 2);
    assert.deepEqual([config.error, config.staleMs], [null, 0]);
    await leader.keys.put('limit', '3');
    await cluster.until(() => config.value === 3);
    await client.close();
    assert.match(String(config.error), /client was closed/);
  });

  test('watches with long polls on a client', SOON, async (t) => {
    const cluster = await Cluster.start(t);
    const client = cluster.client(t);
    const call = t.mock.method(client.client, 'call');
    await client.config('limit', Number);
    await cluster.until(() => call.mock.callCount() > 0);
    assert.equal(call.mock.calls[0]?.arguments[1]?.isLongPoll, true);
  });

  test('stays fresh while the node has a warning of another package', SOON, async (t) => {
    const cluster = await Cluster.start(t);
    const [{ keys, node }] = await cluster.roles();
    await cluster.until(() => node.health().ready);
    handleOf(node).health.state('CLIENT_TLS_INVALID', 'the certificate file is empty');
    assert.deepEqual(keys.freshness(), { staleMs: 0, error: null });
  });

  test('reports the time since the node was removed', SOON, async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, { keys, node, time }] = await cluster.roles();
    const config = await keys.config('limit', Number);
    await cluster.until(() => node.health().ready);
    time.tick(60_000);
    await leader.node.removeMember(node.nodeId);
    await cluster.until(() => !node.health().ready);
    time.tick(5000);
    assert.equal(config.staleMs, 5000);
    assert.match(String(config.error), /not among the members/);
    assert.deepEqual(leader.keys.freshness(), { staleMs: 0, error: null });
  });
});

test('follow continues when the history was compacted while its reader was busy', SOON, async (t) => {
  const [{ keys, node }] = await (await Cluster.start(t)).roles();
  const lists = keys.follow('jobs/');
  await lists.next();
  await keys.put('jobs/1', '');
  await node.propose({ type: 'compact', revision: await keys.put('jobs/2', '') });
  assert.equal((await lists.next()).value?.length, 2);
  await lists.return();
});

test('rejects a watch poll instead of returning an empty result when the node has no leader', SOON, async (t) => {
  const cluster = await Cluster.start(t, { hasOneClock: true });
  const [, { node }] = await cluster.roles();
  const { client } = cluster.client(t);
  const revision = await client.call<number>({ type: 'revision' });
  const reasons = [{ code: 'NO_LEADER', message: 'no leader is known' }];
  // Only the poll's own check sees this mock. The periodic check uses the health of `node.raft`.
  t.mock.method(node, 'health', () => ({ ready: true, reasons }));
  const call = { type: 'watch', request: { key: Buffer.from('limit'), fromRevision: revision + 1 } };
  await assert.rejects(client.call(call, { address: node.address, timeoutMs: 500 }), { code: 'NOT_LEADER' });
});
