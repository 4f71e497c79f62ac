/** The leader stops deferring appends to a follower whose callers are waiting. No time passes in `drive`. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { drive, FakeCluster } from '../../support/fake-node.ts';

const CALL = { timeoutMs: 5000 };

/** Node 3 acknowledged a write late, so the leader has deferred sending it the next one. */
async function clusterWithDeferredNode3(): Promise<FakeCluster> {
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

test('sends a deferred follower its own write immediately', async () => {
  const cluster = await clusterWithDeferredNode3();
  const {
    group: { proposals },
    codec,
  } = cluster.node(3).runtime;
  const route = { mayForward: true, waitsForApply: true };
  const writing = proposals.add(codec.encodeRequest('c'), CALL, ({ index }) => index, route);
  assert.equal(await drive(cluster.time, writing), cluster.leader.runtime.appliedLogId.index);
  await cluster.close();
});

test('sends the deferred entries as soon as the follower makes a call', async () => {
  const cluster = await clusterWithDeferredNode3();
  const { runtime } = cluster.node(3);
  const { group } = runtime;
  const call = runtime.forwarder.call('call', { payload: new Uint8Array() }, CALL);
  await assert.rejects(drive(cluster.time, call), /has no call handler/);
  await drive(cluster.time, group.reads.whenApplied(cluster.leader.runtime.appliedLogId.index, CALL));
  await cluster.close();
});

test('serves a read on a deferred follower without a heartbeat round', async () => {
  const cluster = await clusterWithDeferredNode3();
  const { runtime } = cluster.node(3);
  const { group } = runtime;
  const { inbound } = cluster.node(2).runtime;
  const received: string[] = [];
  const receive = inbound.receive.bind(inbound);
  inbound.receive = (from, message, reply) => {
    received.push(message.type);
    receive(from, message, reply);
  };
  const { index } = await drive(cluster.time, runtime.forwarder.call('readIndex', {}, CALL));
  await drive(cluster.time, group.reads.whenApplied(index, CALL));
  assert.deepEqual([index, received], [cluster.leader.runtime.appliedLogId.index, []]);
  await cluster.close();
});
