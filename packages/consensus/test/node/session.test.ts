/** Client sessions on whole nodes: a retried request is applied once (thesis §6.3). */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { IndeterminateError, PayloadTooLargeError, StoppedError } from '../../src/base/errors.ts';
import { UNACKNOWLEDGED_MAX } from '../../src/codec/session-bytes.ts';
import { type Cluster, startCluster } from '../support/cluster.ts';
import { storedSessionCount } from '../support/stored-sessions.ts';

const appliedKeys = (cluster: Cluster, id: number): readonly string[] =>
  cluster.member(id).journal.map(({ request }) => request.key);

describe('a client session', () => {
  test('returns the same response as a plain proposal, on any node', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2] });
    for (const id of [1, 2]) {
      const session = cluster.node(id).session();
      assert.equal(await session.propose({ key: `from ${id}`, value: 1 }), null);
      const answers = await Promise.all([2, 3, 4].map((value) => session.propose({ key: `from ${id}`, value })));
      assert.deepEqual(answers, [1, 2, 3]);
    }
  });

  test('limits the number of pending requests, but not their total', async (t) => {
    const session = (await startCluster(t, { ids: [1] })).node(1).session();
    await session.propose({ key: 'a', value: 0 });
    const pending = Array.from({ length: UNACKNOWLEDGED_MAX }, () => session.propose({ key: 'a', value: 1 }));
    await assert.rejects(session.propose({ key: 'a', value: 2 }), { code: 'BUSY', message: /oldest pending one/ });
    await Promise.all(pending);
    assert.equal(await session.propose({ key: 'a', value: 3 }), 1);
  });

  test('applies a request once and returns its response when the leader fails during the call', async (t) => {
    const lose = (): void => cluster.isolate(1);
    const cluster = await startCluster(t, {
      ids: [1, 2, 3],
      onApply: ({ key }, id) => {
        if (key === 'lost' && id === 1) {
          lose();
        }
      },
    });
    const session = cluster.node(2).session();
    assert.equal(await session.propose({ key: 'a', value: 1 }), null);
    assert.equal(await session.propose({ key: 'lost', value: 2 }), null);
    assert.equal(await session.propose({ key: 'lost', value: 3 }), 2);
    for (const id of [2, 3]) {
      await cluster.applied(cluster.node(2).metrics().lastApplied.index, [id]);
      assert.deepEqual(appliedKeys(cluster, id), ['a', 'lost', 'lost']);
    }
  });

  test('continues with the next leader when one stalls with its connections open', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    const session = cluster.node(2).session();
    await session.propose({ key: 'a', value: 1 });
    cluster.hang(1);
    assert.equal(await session.propose({ key: 'a', value: 2 }), 1);
    cluster.heal();
    assert.equal(await session.propose({ key: 'a', value: 3 }), 2);
    await cluster.applied(cluster.node(2).metrics().lastApplied.index);
    for (const id of cluster.ids) {
      assert.deepEqual(appliedKeys(cluster, id), ['a', 'a', 'a']);
    }
  });

  test('is removed from the replicated state by close, and accepts no requests afterwards', async (t) => {
    const node = (await startCluster(t, { ids: [1] })).node(1);
    const session = node.session();
    await session.propose({ key: 'a', value: 1 });
    assert.equal(await storedSessionCount(node.raft.runtime), 1);
    await Promise.all([session.close(), session.close()]);
    assert.equal(await storedSessionCount(node.raft.runtime), 0);
    await assert.rejects(session.propose({ key: 'a', value: 2 }), { code: 'SESSION_EXPIRED' });
  });

  test('resolves close although the cluster is unreachable', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    const session = cluster.node(2).session();
    await session.propose({ key: 'a', value: 1 });
    cluster.isolate(2);
    assert.equal(await session.close(), undefined);
  });

  test('registers again after it expires, if no outcome is unknown', async (t) => {
    const cluster = await startCluster(t, { ids: [1] });
    const node = cluster.node(1);
    const session = node.session({ ttlMs: 100 });
    const { journal } = cluster.member(1);
    const lastMs = (): number => journal.at(-1)?.context.timeMs ?? 0;
    await session.propose({ key: 'a', value: 1 });
    for (const endMs = lastMs() + 101; lastMs() < endMs;) {
      await node.propose({ key: 'time', value: 0 });
    }
    assert.equal(await session.propose({ key: 'a', value: 2 }), 1);
  });

  test('fails with INDETERMINATE when the deadline passes first', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    const session = cluster.node(1).session();
    await session.propose({ key: 'a', value: 1 });
    cluster.isolate(1);
    await assert.rejects(session.propose({ key: 'a', value: 2 }, { timeoutMs: 100 }), IndeterminateError);
    cluster.heal();
    // The session remains usable, whatever the outcome of that request.
    assert.ok([1, 2].includes(Number(await session.propose({ key: 'a', value: 3 }))));
  });

  test('rejects requests that can never be applied, and all requests on a stopped node', async (t) => {
    const cluster = await startCluster(t, { ids: [1], config: { maxRequestBytes: 1000 } });
    const session = cluster.node(1).session();
    await assert.rejects(session.propose({ key: 'a', value: 'x'.repeat(1000) }), PayloadTooLargeError);
    await assert.rejects(session.propose({ key: 'a', value: 1 }, { timeoutMs: -1 }), RangeError);
    assert.throws(() => cluster.node(1).session({ ttlMs: 99 }), /ttlMs must be an integer of at least 100, not 99/);
    assert.equal(await session.propose({ key: 'a', value: 2 }), null);
    await cluster.node(1).shutdown();
    await assert.rejects(session.propose({ key: 'a', value: 3 }), StoppedError);
  });
});
