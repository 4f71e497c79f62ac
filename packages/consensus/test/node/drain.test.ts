/** Nodes that are about to be stopped, one after the other. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeId } from '../../src/core/ids.ts';
import { MembershipError, TimeoutError } from '../../src/errors.ts';
import { drain } from '../../src/node/drain.ts';
import { CallBudget } from '../../src/raft/call-options.ts';
import { startCluster } from '../support/cluster.ts';
import { drive, FakeCluster, watch } from '../support/fake-node.ts';

test('a leader that is drained hands over, leads no more, and may then be stopped', async (t) => {
  const cluster = await startCluster(t, { ids: [1, 2, 3] });
  await cluster.node(1).drain();
  const next = await cluster.leader([2, 3]);
  assert.deepEqual(
    cluster
      .node(1)
      .health()
      .reasons.map(({ code }) => code),
    ['DRAINING'],
  );
  assert.deepEqual(next.metrics().draining, [1]);
  // It still takes part: whoever asks it is served.
  await cluster.node(1).propose({ key: 'a', value: 1 });
  await cluster.stop(1);
  await next.propose({ key: 'a', value: 2 });
  const again = await cluster.startNode(1);
  await again.ensureLinearizable();
  assert.deepEqual(again.health(), { ready: true, reasons: [] });
});

test('three nodes that are all told to restart do so one after the other, and writes go on', async () => {
  const cluster = await new FakeCluster().form();
  const { time } = cluster;
  const down = new Set<NodeId>();
  const done: NodeId[] = [];
  const restart = async (id: NodeId): Promise<void> => {
    const { runtime } = cluster.node(id);
    await drain(runtime, new CallBudget(time, { timeoutMs: 60_000 }, 0));
    down.add(id);
    assert.deepEqual([...down], [id], 'two are down at once');
    await runtime.shutdown();
    done.push(id);
  };
  const restarts = Promise.all([1, 2, 3].map(restart));
  for (const count of [1, 2, 3]) {
    await time.until(() => done.length === count);
    const id = done.at(-1) ?? 0;
    const others = [1, 2, 3].filter((other) => other !== id);
    await drive(time, (await cluster.elected(others)).propose(`without ${id}`));
    await cluster.restart(id);
    down.delete(id);
  }
  await restarts;
  assert.deepEqual(done.toSorted(), [1, 2, 3]);
  await cluster.close();
});

test('a node that the others need goes on as before when its time is over', async () => {
  const cluster = await new FakeCluster().form();
  const { time, leader } = cluster;
  const [follower, other] = cluster.followers;
  assert.ok(follower !== undefined && other !== undefined);
  await other.shutdown();
  await time.advance(1000);
  for (const { runtime } of [leader, follower]) {
    const drained = watch(drain(runtime, new CallBudget(time, { timeoutMs: 5000 }, 0)));
    await time.advance(100);
    assert.equal(runtime.host.health.read().ready, false);
    await time.advance(5000);
    assert.ok(drained.result?.status === 'rejected' && drained.result.reason instanceof TimeoutError);
    assert.match(drained.result.reason.message, /a majority of them must answer/);
    assert.deepEqual(runtime.host.health.read(), { ready: true, reasons: [] });
  }
  await drive(time, leader.propose('a'));
  await cluster.close();
});

test('the only voter is told that writes would stop', async (t) => {
  const cluster = await startCluster(t, { ids: [1], learners: [2] });
  await assert.rejects(cluster.node(1).drain(), MembershipError);
  await cluster.node(2).drain();
  assert.equal(cluster.node(1).health().ready, true);
});
