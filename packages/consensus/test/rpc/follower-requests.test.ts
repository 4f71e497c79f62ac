/** A follower whose own callers wait is not kept waiting by the leader. No time passes in `drive`. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { drive, FakeCluster } from '../support/fake-node.ts';

const CALL = { timeoutMs: 5000 };

/** Node 3 has answered a write late, and lacks the next one. */
async function clusterWithSpare3(): Promise<FakeCluster> {
  const cluster = await new FakeCluster({ config: { deferredAppendIntervalMs: 20 } }).form();
  const { time, leader } = cluster;
  const { logStore, runtime } = cluster.node(3);
  await time.advance(20);
  const append = logStore.append.bind(logStore);
  logStore.append = (entries) => append(entries).then(() => new Promise((resolve) => time.setTimer(1, resolve)));
  await drive(time, leader.propose('a'));
  await time.advance(1);
  logStore.append = append;
  const { logId } = await drive(time, leader.propose('b'));
  await time.runTurns();
  assert.equal(runtime.group.core.lastIndex, logId.index - 1);
  return cluster;
}

test('a spare follower gets its own write at once', async () => {
  const cluster = await clusterWithSpare3();
  const { proposals } = cluster.node(3).runtime.group;
  const writing = proposals.forward(new TextEncoder().encode('c'), CALL, ({ index }) => index);
  assert.equal(await drive(cluster.time, writing), cluster.leader.runtime.appliedLogId.index);
  await cluster.close();
});

test('a spare follower gets what was held back as soon as it makes a call, as a traced write does', async () => {
  const cluster = await clusterWithSpare3();
  const { runtime } = cluster.node(3);
  const { group } = runtime;
  const call = { type: 'call', call: null, payload: new Uint8Array(), ...CALL } as const;
  await assert.rejects(
    drive(
      cluster.time,
      runtime.forwarder.relay(() => call, CALL),
    ),
    /without clients/,
  );
  await drive(cluster.time, group.reads.whenApplied(cluster.leader.runtime.appliedLogId.index, CALL));
  await cluster.close();
});

test('a spare follower reads at once, without a round of heartbeats', async () => {
  const cluster = await clusterWithSpare3();
  const { runtime } = cluster.node(3);
  const { group } = runtime;
  const { inbound } = cluster.node(2).runtime;
  const heard: string[] = [];
  const receive = inbound.receive.bind(inbound);
  inbound.receive = (from, message, reply) => {
    heard.push(message.type);
    receive(from, message, reply);
  };
  const { index } = await drive(cluster.time, runtime.forwarder.readPosition(CALL));
  await drive(cluster.time, group.reads.whenApplied(index, CALL));
  assert.deepEqual([index, heard], [cluster.leader.runtime.appliedLogId.index, []]);
  await cluster.close();
});
