/** Callers that share a node or a client must not refuse, starve or stall each other. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { SAMPLE_ERRORS } from '../../../../test/support/sample-errors.ts';
import { contenderPrefix } from '../../src/client/lock.ts';
import { KEYS_PER_STEP } from '../../src/core/check-request.ts';
import { Renewals } from '../../src/lease/renewals.ts';
import { Cluster } from '../support/cluster.ts';

const nothing = (): void => undefined;

for (const permits of [1, 3]) {
  describe(`waitMs: 0, with ${permits} permits`, () => {
    test('admits exactly that many concurrent callers, and queues none of the others', async (t) => {
      const cluster = await Cluster.start(t);
      const { keys } = await cluster.leader();
      const { revision } = await keys.list('');
      const release = Promise.withResolvers<void>();
      const refusals: string[] = [];
      const calls = [...cluster.members, ...cluster.members].map((member) =>
        member.keys.lock('job', { waitMs: 0, permits }, () => release.promise).catch(({ code }) => refusals.push(code)),
      );
      await cluster.until(() => refusals.length === calls.length - permits);
      assert.deepEqual(new Set(refusals), new Set(['LOCK_HELD']));
      // Each revision has created or deleted the key of a contender.
      assert.equal((await keys.list('')).revision, revision + permits);
      release.resolve();
      await Promise.all(calls);
    });

    test('is not refused for a holder whose call has resolved', async (t) => {
      const cluster = await Cluster.start(t);
      for (const { keys } of [...cluster.members, ...cluster.members]) {
        await keys.lock('job', { waitMs: 0, permits }, nothing);
        const { state } = await cluster.leader();
        assert.deepEqual(state.leases(), []);
      }
    });
  });
}

test('the waiters of a client share one poll per lock, and get the lock in order', async (t) => {
  const cluster = await Cluster.start(t);
  const leader = await cluster.leader();
  const { keys } = leader;
  const client = cluster.client(t, [leader]);
  const { mock } = t.mock.method(client.client, 'call');
  const holder = await keys.election('job').campaign();
  const first = new AbortController();
  const tokens: number[] = [];
  const waiters = Array.from({ length: 20 }, (_, position) =>
    client.lock('job', position === 0 ? { signal: first.signal } : {}, ({ token }) => tokens.push(token)),
  );
  await cluster.until(async () => (await keys.list(contenderPrefix('job'))).length === 21);
  const polled = () => mock.calls.flatMap(({ arguments: [call] }) => Object(call).key ?? []);
  await cluster.until(() => polled().length > 0);
  assert.equal(new Set(polled()).size, 1);
  first.abort();
  await assert.rejects(waiters[0] ?? Promise.resolve());
  await holder.resign();
  await Promise.all(waiters.slice(1));
  assert.deepEqual([tokens.length, tokens], [19, tokens.toSorted((a, b) => a - b)]);
});

test('a large list runs in steps, on a node and for a client', async (t) => {
  const cluster = await Cluster.start(t);
  const leader = await cluster.leader();
  const { keys, state } = leader;
  const count = 2 * KEYS_PER_STEP + 100;
  for (let from = 0; from < count; from += 100) {
    const success = Array.from({ length: 100 }, (_, n) => ({ type: 'put', key: `a/${from + n}`, value: '' }) as const);
    await keys.txn({ compare: [], success, failure: [] });
  }
  const client = cluster.client(t, [leader]);
  t.mock.method(state, 'range', () => assert.fail('the keys were read in one step'));
  for (const reader of [keys, client]) {
    assert.equal((await reader.list('a/')).length, count);
    assert.equal((await reader.follow('a/').next()).value?.length, count);
  }
});

test('modifying the value of an item does not change the state', async (t) => {
  const { keys } = await (await Cluster.start(t)).leader();
  await keys.put('a', 'old');
  (await keys.get('a'))?.value.write('new');
  assert.equal(String((await keys.get('a'))?.value), 'old');
});

test('txn rejects the fields that it would ignore, and changes nothing', async (t) => {
  const { keys } = await (await Cluster.start(t)).leader();
  const put = { type: 'put', key: 'a', value: '' };
  const compare = { key: 'a', field: 'version', is: '=', operand: 0 };
  const empty = { compare: [], success: [], failure: [] };
  for (const [name, fields] of Object.entries({
    ifRevision: { success: [{ ...put, ifRevision: 0 }] },
    ttlMs: { failure: [{ type: 'transaction', ...empty, success: [{ ...put, ttlMs: 500 }] }] },
    prefix: { compare: [{ ...compare, prefix: true }], success: [put] },
    keysPerStep: { success: [{ type: 'delete', key: 'a', keysPerStep: 1 }] },
    withPrevious: { success: [{ ...put, withPrevious: 'yes' }] },
    lock: { success: [put], lock: {} },
  })) {
    // Safe: only a JavaScript caller can pass these.
    await assert.rejects(keys.txn({ ...empty, ...fields } as never), { name: 'TypeError', message: new RegExp(name) });
  }
  assert.equal(await keys.get('a'), null);
});

test('an undefined lock is rejected, and nothing is written', async (t) => {
  const { keys } = await (await Cluster.start(t)).leader();
  const revision = await keys.put('a', 'old');
  // The cast stands for a program that is compiled without `exactOptionalPropertyTypes`.
  const lock = undefined as never;
  const expected = { name: 'TypeError', message: /lock is undefined, which would write without fencing/ };
  await assert.rejects(keys.put('a', 'new', { lock }), expected);
  await assert.rejects(keys.put('a', 'new', { lock, ttlMs: 5000 }), expected);
  await assert.rejects(keys.delete('a', { lock }), expected);
  assert.equal((await keys.get('a'))?.modRevision, revision);
});

test('an undefined lease is rejected, unless the key has a time to live', async (t) => {
  const { keys } = await (await Cluster.start(t)).leader();
  // The cast stands for a program that is compiled without `exactOptionalPropertyTypes`.
  const lease = undefined as never;
  await assert.rejects(keys.put('a', '', { lease }), { name: 'TypeError', message: /lease is undefined/ });
  assert.equal(await keys.get('a'), null);
  assert.ok((await keys.put('a', '', { lease, ttlMs: 5000 })) > 0);
});

test('an undefined ifRevision is rejected, with the way to create a key', async (t) => {
  const { keys } = await (await Cluster.start(t)).leader();
  // Safe: as above.
  const options = { ifRevision: (await keys.get('a'))?.modRevision } as never;
  const expected = { name: 'TypeError', message: /item\?\.modRevision \?\? 0/ };
  await assert.rejects(keys.put('a', '', options), expected);
  await assert.rejects(keys.delete('a', options), expected);
});

test('PERMISSION_DENIED for one lease fails no other renewal of its round', async () => {
  const renew = async (leases: readonly bigint[]): Promise<readonly bigint[]> =>
    leases.includes(3n) ? await Promise.reject(SAMPLE_ERRORS.PERMISSION_DENIED()) : leases;
  const renewals = new Renewals({ node: { propose: () => assert.fail() }, leaseClock: { renew } });
  const outcomes = [1n, 2n, 3n, 4n].map((lease) => renewals.renew(lease, 1000).catch((error) => error.code));
  assert.deepEqual(await Promise.all(outcomes), [true, true, 'PERMISSION_DENIED', true]);
});
