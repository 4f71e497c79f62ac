import assert from 'node:assert/strict';
import { test } from 'node:test';
import { drive, FakeCluster, type FakeNode, watch } from '../support/fake-node.ts';

/** Delays every log write of this node by `delayMs`, regardless of its size. */
function slowDown({ logStore }: FakeNode, { time }: FakeCluster, delayMs: number): void {
  const append = logStore.append.bind(logStore);
  logStore.append = async (entries) => {
    await append(entries);
    await new Promise<void>((resolve) => time.setTimer(delayMs, resolve));
  };
}

/** Proposes at a constant rate, and returns the final leader and the number of failed proposals. */
async function load(
  cluster: FakeCluster,
  forMs: number,
): Promise<{ readonly leaderId: number; readonly lost: number }> {
  const calls: ReturnType<typeof watch>[] = [];
  for (let ms = 0; ms < forMs; ms += 10) {
    calls.push(watch(cluster.leader.propose(`r${ms}`)));
    await cluster.time.advance(10);
  }
  await cluster.time.advance(1000);
  return { leaderId: cluster.leader.id, lost: calls.filter(({ status }) => status() !== 'fulfilled').length };
}

test('transfers leadership only if the disk of the leader stays slower than the others', async () => {
  const cluster = await new FakeCluster().form();
  const { electionTimeoutMaxMs } = cluster.leader.runtime.env.config;
  assert.deepEqual(await load(cluster, 11 * electionTimeoutMaxMs), { leaderId: 1, lost: 0 });
  slowDown(cluster.leader, cluster, 120);
  assert.equal((await load(cluster, 5 * electionTimeoutMaxMs)).leaderId, 1, 'a short delay is tolerated');
  assert.notEqual((await load(cluster, 11 * electionTimeoutMaxMs)).leaderId, 1);
  await cluster.close();
});

test('transfers leadership even if the slow disk catches up between bursts', async () => {
  const cluster = await new FakeCluster().form();
  const { electionTimeoutMaxMs } = cluster.leader.runtime.env.config;
  slowDown(cluster.leader, cluster, 120);
  for (let round = 0; round < 6 && cluster.leader.id === 1; round += 1) {
    await load(cluster, 6 * electionTimeoutMaxMs);
  }
  assert.notEqual(cluster.leader.id, 1);
  await cluster.close();
});

test('does not repeat a failed transfer at once', async (t) => {
  const cluster = await new FakeCluster().form();
  t.after(() => cluster.close());
  const { leader } = cluster;
  const transfer = t.mock.method(leader.runtime.group.changes, 'transfer', () => Promise.reject(new Error('failed')));
  slowDown(leader, cluster, 120);
  await load(cluster, 16 * leader.runtime.env.config.electionTimeoutMaxMs);
  assert.equal(transfer.mock.callCount(), 1);
});

test('keeps the leader if all disks are equally slow', async () => {
  const cluster = await new FakeCluster().form();
  for (const node of cluster.nodes.values()) {
    slowDown(node, cluster, 120);
  }
  const { electionTimeoutMaxMs } = cluster.leader.runtime.env.config;
  assert.equal((await load(cluster, 12 * electionTimeoutMaxMs)).leaderId, 1);
  await cluster.close();
});

for (const { costsMs, leaderId, mayLead = true } of [
  { costsMs: [9, 8, 1], leaderId: 1, mayLead: false },
  { costsMs: [9, 8, 2], leaderId: 3 },
  { costsMs: [9, 7, 7], leaderId: 1 },
  { costsMs: [3, 0, 0], leaderId: 1 },
]) {
  test(`ends with leader ${leaderId} if the nodes spend ${costsMs} of every 10 ms applying${mayLead ? '' : ' and node 3 must not lead'}`, async () => {
    const cluster = await new FakeCluster().form();
    cluster.node(3).runtime.switches.set('elect', mayLead);
    for (const { id, stateMachine } of cluster.nodes.values()) {
      const apply = stateMachine.apply.bind(stateMachine);
      stateMachine.apply = async (commands) => {
        const before = commands.applied.lastApplied.index;
        await apply(commands);
        const count = commands.applied.lastApplied.index - before;
        await new Promise<void>((resolve) => cluster.time.setTimer(count * (costsMs[id - 1] ?? 0), resolve));
      };
    }
    const { electionTimeoutMaxMs } = cluster.leader.runtime.env.config;
    assert.equal((await load(cluster, 21 * electionTimeoutMaxMs)).leaderId, leaderId);
    await cluster.close();
  });
}

test('counts entries that are committed but not durable on the leader against maxUncommittedBytes', async () => {
  const cluster = await new FakeCluster({ config: { maxUncommittedBytes: 10_000, maxRequestBytes: 1000 } }).form();
  const { time, leader } = cluster;
  const write = () => drive(time, leader.propose('x'.repeat(900)));
  leader.logStore.holdWrites();
  for (let count = 0; count < 10; count += 1) {
    await write();
  }
  await assert.rejects(write(), { code: 'BUSY', limit: 'maxUncommittedBytes' });
  leader.logStore.gate.release();
  await time.runTurns();
  await write();
  await cluster.close();
});
