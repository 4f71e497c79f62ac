import assert from 'node:assert/strict';
import { test } from 'node:test';
import { drive, FakeCluster, type FakeNode } from '../../support/fake-node.ts';
import type { FakeTime } from '../../support/fake-time.ts';

const SLOW_ID = 3;
const SLOW_MS = 200;
/** The leader sends no more than this before it receives an acknowledgement, for durable and for pending entries. */
const LIMIT_BYTES = 64 * 1024;
const REQUEST = 'x'.repeat(1000);

const after = (time: FakeTime): Promise<void> => new Promise((resolve) => time.setTimer(SLOW_MS, resolve));

/** Each function slows node 3 down, and returns a function that undoes it. */
const SLOW: { readonly [what: string]: (node: FakeNode, cluster: FakeCluster) => () => void } = {
  'a slow disk': ({ logStore }, { time }) => {
    const append = logStore.append.bind(logStore);
    logStore.append = (entries) => append(entries).then(() => after(time));
    return () => {
      logStore.append = append;
    };
  },
  'a slow connection': ({ runtime }, { time }) => {
    const { inbound } = runtime;
    const receive = inbound.receive.bind(inbound);
    let freeMs = 0;
    // The connection carries a quarter of the written data, and heartbeats queue behind it.
    inbound.receive = (from, message, reply) => {
      freeMs = Math.max(freeMs, time.nowMs()) + (message.type === 'append-request' ? 4 * message.entries.length : 0);
      time.setTimer(freeMs - time.nowMs(), () => receive(from, message, reply));
    };
    return () => {
      inbound.receive = receive;
    };
  },
  'a slow apply': ({ stateMachine }, { time }) => {
    const apply = stateMachine.apply.bind(stateMachine);
    stateMachine.apply = (entries) => after(time).then(() => apply(entries));
    return () => {
      stateMachine.apply = apply;
    };
  },
};

for (const [what, slowDown] of Object.entries(SLOW)) {
  test(`a follower with ${what} catches up without slowing the others down`, async () => {
    const cluster = await new FakeCluster({
      config: { logCacheBytes: LIMIT_BYTES, maxInflightBytes: LIMIT_BYTES, maxPayloadBytes: LIMIT_BYTES },
    }).form();
    const { time, leader } = cluster;
    const slow = cluster.node(SLOW_ID);
    const speedUp = slowDown(slow, cluster);
    let slowestMs = 0;
    let answered = 0;
    const propose = async (): Promise<void> => {
      const sentMs = time.nowMs();
      await leader.propose(REQUEST);
      slowestMs = Math.max(slowestMs, time.nowMs() - sentMs);
      answered += 1;
    };
    const calls: Promise<void>[] = [];
    for (let count = 0; count < 2000; count += 1) {
      calls.push(propose());
      await time.advance(1);
      const { logCacheBytes } = slow.runtime.metrics();
      assert.ok(logCacheBytes < 4 * LIMIT_BYTES, `${logCacheBytes} bytes of the log are kept in memory`);
    }
    await Promise.all(calls);
    assert.equal(answered, 2000);
    assert.ok(slowestMs < SLOW_MS, `a caller waited ${slowestMs} ms for node ${SLOW_ID}`);
    speedUp();
    await time.until(() => slow.runtime.appliedLogId.index === leader.runtime.appliedLogId.index);
    await cluster.close();
  });
}

for (const [tails, isKept] of [
  [10, true],
  [80, false],
] as const) {
  test(`${isKept ? 'retains' : 'purges'} the log for a follower that is ${tails} times the retained tail behind`, async () => {
    const config = { snapshotLogsSinceLast: 500, maxInSnapshotLogToKeep: 101, maxInflightAppends: 4 };
    const cluster = await new FakeCluster({ config }).form();
    const { time, leader } = cluster;
    const slow = cluster.node(SLOW_ID);
    slow.logStore.holdWrites();
    for (let count = 0; count < tails; count += 1) {
      await drive(time, Promise.all(Array.from({ length: 101 }, () => leader.propose('x'))));
      await time.runTurns();
    }
    slow.logStore.gate.release();
    await time.until(() => slow.runtime.appliedLogId.index === leader.runtime.appliedLogId.index);
    assert.equal(slow.eventsOf('snapshot-installed').length === 0, isKept);
    await cluster.close();
  });
}
