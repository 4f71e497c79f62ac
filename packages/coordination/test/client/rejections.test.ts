import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Operation, TransactionRequest } from '../../src/core/requests.ts';
import type { CoordinationErrorCode } from '../../src/errors.ts';
import { bytes, put } from '../support/bytes.ts';
import { Cluster } from '../support/cluster.ts';

const LONG = { ttlMs: 60_000 };
const YEAR_MS = 365 * 24 * 3600 * 1000;

const txn = (...success: readonly Operation[]): Omit<TransactionRequest, 'type'> => ({
  compare: [],
  success,
  failure: [],
});

describe('an invalid request', () => {
  test('fails with its specific code on any node and changes nothing', async (t) => {
    const cluster = await Cluster.start(t);
    const [, { keys, node, state }] = await cluster.roles();
    for (const value of ['1', '2', '3']) {
      await keys.put('a', value);
    }
    await node.propose({ type: 'compact', revision: 3 });
    const ended = await keys.lease(LONG);
    await ended.end();
    const { newest } = state.revisions;
    const range = { type: 'range', key: bytes('a') } as const;
    const long = 'x'.repeat(2000);
    const next = async (fromRevision: number) => keys.watch('a', { fromRevision })[Symbol.asyncIterator]().next();
    const calls: readonly (readonly [CoordinationErrorCode | 'PAYLOAD_TOO_LARGE', () => Promise<unknown>])[] = [
      ['EMPTY_KEY', () => keys.put('', '1')],
      ['EMPTY_KEY', () => keys.get('')],
      ['KEY_TOO_LONG', () => keys.put(long, '1')],
      ['KEY_TOO_LONG', () => keys.lock(long, LONG, () => assert.fail('there is no such lock'))],
      ['PAYLOAD_TOO_LARGE', () => keys.put('a', Buffer.alloc(64 * 1024 * 1024))],
      ['INVERTED_RANGE', () => keys.txn(txn({ type: 'delete', key: bytes('b'), end: bytes('a') }))],
      ['DUPLICATE_KEY', () => keys.txn(txn(put('a', '4'), put('a', '5')))],
      ['TOO_MANY_OPERATIONS', () => keys.txn(txn(...Array.from({ length: 129 }, () => range)))],
      ['KEY_NOT_FOUND', () => keys.txn(txn(put('a', '4'), { ...put('b', ''), value: null }))],
      ['FUTURE_REVISION', () => keys.txn(txn(put('a', '4'), { ...range, revision: newest + 2 }))],
      ['COMPACTED', () => keys.txn(txn(put('a', '4'), { ...range, revision: 2 }))],
      ['COMPACTED', () => next(2)],
      ['LEASE_NOT_FOUND', () => keys.put('a', '4', { lease: ended })],
      ['TTL_TOO_LONG', () => keys.lease({ ttlMs: 1e15 })],
      ['MALFORMED', () => keys.lease({ ttlMs: 0.5 })],
      ['MALFORMED', () => keys.lock('short', { ttlMs: 999 }, async () => undefined)],
      ['MALFORMED', () => next(-1)],
    ];
    for (const [code, call] of calls) {
      await assert.rejects(call, { code }, `${code} by ${call}`);
    }
    assert.equal(state.revisions.newest, newest);
  });
});

describe('a lease', () => {
  test('rejects guarded writes after it expired during a leader change', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, holder, third] = await cluster.roles();
    const lease = await holder.keys.lease({ ttlMs: 3000 });
    await holder.keys.put('a', '', { lease });
    await leader.node.raft.shutdown();
    // The paused holder sends no renewals and is not aware of it.
    holder.time.spend(3000);
    const { time } = await cluster.leader([holder, third]);
    const gone = third.keys.watch('a')[Symbol.asyncIterator]().next();
    time.tick(3000 + 1000);
    assert.equal((await gone).value?.events[0]?.type, 'delete');
    await assert.rejects(holder.keys.put('a', '', { lease }), { code: 'LEASE_NOT_FOUND' });
    assert.equal(lease.signal.reason?.code, 'LEASE_ENDED');
  });

  test('is unaffected by jumps of the wall clock', async (t) => {
    const cluster = await Cluster.start(t);
    const [leader, holder] = await cluster.roles();
    const lease = await holder.keys.lease(LONG);
    await holder.keys.put('a', '', { lease });
    for (const years of [10, -20]) {
      for (const { time } of cluster.members) {
        time.jumpWallClock(years * YEAR_MS);
        time.tick(1000);
      }
      await leader.keys.put('b', '');
    }
    assert.ok(!lease.signal.aborted);
    assert.notEqual(await leader.keys.get('a'), null);
  });
});
