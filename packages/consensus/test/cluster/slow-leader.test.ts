import assert from 'node:assert/strict';
import { test } from 'node:test';
import { drive, FakeCluster, type FakeNode, watch } from '../support/fake-node.ts';

/** Every write of this node takes so long, however many there are. */
function slowDown({ logStore }: FakeNode, { time }: FakeCluster, delayMs: number): void {
  const append = logStore.append.bind(logStore);
  logStore.append = async (entries) => {
    await append(entries);
    await new Promise<void>((resolve) => time.setTimer(delayMs, resolve));
  };
}

/** Proposes at a steady pace, and tells who led in the end. */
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

test('a leader whose disk stays behind those of the others hands over, and a healthy one does not', async () => {
  const cluster = await new FakeCluster().form();
  const { electionTimeoutMaxMs } = cluster.leader.runtime.context.config;
  assert.deepEqual(await load(cluster, 11 * electionTimeoutMaxMs), { leaderId: 1, lost: 0 });
  slowDown(cluster.leader, cluster, 120);
  assert.equal((await load(cluster, 5 * electionTimeoutMaxMs)).leaderId, 1, 'a busy moment');
  assert.notEqual((await load(cluster, 11 * electionTimeoutMaxMs)).leaderId, 1);
  await cluster.close();
});

test('a leader whose disk catches up now and then, while requests are refused, hands over too', async () => {
  const cluster = await new FakeCluster().form();
  const { electionTimeoutMaxMs } = cluster.leader.runtime.context.config;
  slowDown(cluster.leader, cluster, 120);
  for (let round = 0; round < 6 && cluster.leader.id === 1; round += 1) {
    await load(cluster, 6 * electionTimeoutMaxMs);
  }
  assert.notEqual(cluster.leader.id, 1);
  await cluster.close();
});

test('a leader whose disk is as slow as all others leads on', async () => {
  const cluster = await new FakeCluster().form();
  for (const node of cluster.nodes.values()) {
    slowDown(node, cluster, 120);
  }
  const { electionTimeoutMaxMs } = cluster.leader.runtime.context.config;
  assert.equal((await load(cluster, 12 * electionTimeoutMaxMs)).leaderId, 1);
  await cluster.close();
});

for (const { costsMs, leaderId, mayLead = true } of [
  { costsMs: [9, 8, 1], leaderId: 1, mayLead: false },
  { costsMs: [9, 8, 2], leaderId: 3 },
  { costsMs: [9, 7, 7], leaderId: 1 },
  { costsMs: [3, 0, 0], leaderId: 1 },
]) {
  test(`where the nodes apply for ${costsMs} of 10 ms${mayLead ? '' : ' and 3 must not lead'}, node ${leaderId} leads in the end`, async () => {
    const cluster = await new FakeCluster().form();
    cluster.node(3).runtime.context.switches.set('elect', mayLead);
    for (const { id, stateMachine } of cluster.nodes.values()) {
      const apply = stateMachine.apply.bind(stateMachine);
      stateMachine.apply = async (entries) => {
        await new Promise<void>((resolve) => cluster.time.setTimer(entries.length * (costsMs[id - 1] ?? 0), resolve));
        return await apply(entries);
      };
    }
    const { electionTimeoutMaxMs } = cluster.leader.runtime.context.config;
    assert.equal((await load(cluster, 21 * electionTimeoutMaxMs)).leaderId, leaderId);
    await cluster.close();
  });
}

test('what others commit without the disk of the leader counts against its limit', async () => {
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
