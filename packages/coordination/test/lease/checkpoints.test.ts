/** Checkpoints of leases, on three nodes in virtual time. */

import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { type TestContext, test } from 'node:test';
import { sleep } from 'zlayer-consensus/toolkit';
import { applyRequests } from '../../src/core/apply-request.ts';
import { StateReader } from '../../src/core/state.ts';
import { MemoryTables } from '../../src/state-machine/memory-tables.ts';
import { Cluster } from '../support/cluster.ts';

const LEASE = 7n;
const TTL_MS = 20_000;

/** Grants a lease that nobody renews. */
async function start(t: TestContext) {
  const cluster = await Cluster.start(t, { hasOneClock: true });
  const { node, state } = await cluster.leader();
  await node.propose({ type: 'grant', lease: LEASE, ttlMs: TTL_MS });
  const { clock, timers } = cluster.ports;
  const changeLeader = async (): Promise<void> => {
    const [leader, successor] = await cluster.roles();
    await leader.node.transferLeadership(successor.id);
  };
  /** Changes the leader every `intervalMs` until the lease has ended. Resolves with the time that this took. */
  const msUntilEnd = async (intervalMs: number): Promise<number> => {
    const startedMs = clock.nowMs();
    for (let step = 1; state.lease(LEASE) !== undefined && clock.nowMs() - startedMs < 5 * TTL_MS; step += 1) {
      await sleep(timers, 500);
      await ((step * 500) % intervalMs === 0 ? changeLeader() : null);
    }
    return clock.nowMs() - startedMs;
  };
  return { cluster, node, state, changeLeader, msUntilEnd, pause: (ms: number) => sleep(timers, ms) };
}

test('a lease ends although the leader changes more often than its TTL, and not early', async (t) => {
  const { msUntilEnd } = await start(t);
  const ms = await msUntilEnd(TTL_MS / 2);
  assert.ok(ms >= TTL_MS && ms < 3 * TTL_MS, `${ms} ms`);
});

test('a renewal after a checkpoint gives the lease its whole TTL, also under the next leader', async (t) => {
  const { cluster, state, changeLeader, msUntilEnd, pause } = await start(t);
  await pause(1000);
  await changeLeader();
  await pause(0.9 * TTL_MS);
  assert.ok((state.lease(LEASE)?.leftMs ?? TTL_MS) < TTL_MS / 2);
  assert.equal(await (await cluster.leader()).keys.renewLease(LEASE, 1000), true);
  await changeLeader();
  assert.ok((await msUntilEnd(10 * TTL_MS)) >= TTL_MS);
});

test('a lease with a checkpoint is renewed while the disks are low', async (t) => {
  const { cluster, node, state, pause } = await start(t);
  const leases = [{ lease: LEASE, period: 1, leftMs: 5000 }];
  await node.propose({ type: 'checkpoint', term: node.metrics().currentTerm, leases });
  for (const member of cluster.members) {
    const { reporter } = member.node.raft.runtime;
    const report = reporter.report.bind(reporter);
    reporter.report = () => ({ ...report(), hasDiskSpace: false });
  }
  await pause(1000);
  const [, follower] = await cluster.roles();
  await assert.rejects(follower.keys.put('a', 'b'), { code: 'NO_SPACE' });
  assert.equal(await follower.keys.renewLease(LEASE, 1000), true);
  assert.equal(state.lease(LEASE)?.leftMs, undefined);
  assert.equal((await follower.node.session().propose({ type: 'renew', leases: [LEASE] })).type, 'renew');
});

test('a checkpoint from another term or period has no effect', async (t) => {
  const { node, state } = await start(t);
  const { currentTerm } = node.metrics();
  const leftAfter = async (term: number, period: number): Promise<number | undefined> => {
    await node.propose({ type: 'checkpoint', term, leases: [{ lease: LEASE, period, leftMs: 5000 }] });
    return state.lease(LEASE)?.leftMs;
  };
  assert.equal(await leftAfter(currentTerm - 1, 1), undefined);
  assert.equal(await leftAfter(currentTerm, 0), undefined);
  assert.equal(await leftAfter(currentTerm, 1), 5000);
});

test('a snapshot in memory restores leases with and without a checkpoint', async () => {
  const tables = new MemoryTables();
  applyRequests(tables, [
    ...[1n, 2n, 3n].map((lease) => ({ type: 'grant', lease, ttlMs: TTL_MS }) as const),
    { type: 'checkpoint', term: 1, leases: [{ lease: 2n, period: 2, leftMs: 5000 }] },
  ]);
  const restored = await MemoryTables.from(Readable.from(tables.chunks()));
  assert.deepEqual(
    [...new StateReader(restored).leases()],
    [
      { lease: 1n, ttlMs: TTL_MS, period: 1 },
      { lease: 2n, ttlMs: TTL_MS, period: 2, leftMs: 5000 },
      { lease: 3n, ttlMs: TTL_MS, period: 3 },
    ],
  );
});
