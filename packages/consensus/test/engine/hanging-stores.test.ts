import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MemHub } from '../../src/adapters/network/memory/index.ts';
import { FatalError, StorageError } from '../../src/base/errors.ts';
import { withStorageTimeout } from '../../src/engine/storage-timeout.ts';
import { ConsensusNodeBuilder } from '../../src/node/consensus-node-builder.ts';
import { FakeCluster, type FakeNode, watch } from '../support/fake-node.ts';
import { FakeStateMachine } from '../support/fake-state-machine.ts';
import { FakeLogStore, FakeSnapshotStore } from '../support/fake-stores.ts';
import { FakeTime } from '../support/fake-time.ts';

const TIMEOUT_MS = 1000;
const CONFIG = { storageTimeoutMs: TIMEOUT_MS, snapshotLogsSinceLast: 5, maxInSnapshotLogToKeep: 0 };
/** Bulk operations get ten times the timeout, and closing the stores times out once more. */
const LONGEST_MS = 12 * TIMEOUT_MS;

/** Asserts that the node stopped with a timeout error, and that a shutdown completes although the store still hangs. */
async function assertEnded(cluster: FakeCluster, { runtime }: FakeNode): Promise<void> {
  assert.ok(runtime.stopped instanceof FatalError, 'the node still runs');
  assert.match(runtime.stopped.message, /timed out after \d+ ms trying to .* the volume hangs/);
  const closed = watch(runtime.shutdown());
  await cluster.time.advance(2 * TIMEOUT_MS);
  assert.equal(closed.status(), 'fulfilled');
}

for (const [call, hold] of [
  ['the publication', ({ snapshotStore }: FakeNode) => snapshotStore.gate.hold('publish')],
  ['the state', ({ stateMachine }: FakeNode) => stateMachine.gate.hold('restore')],
  ['the log', ({ logStore }: FakeNode) => logStore.gate.hold('purge')],
] as const) {
  test(`stops a follower when ${call} hangs during a snapshot installation`, async () => {
    const cluster = await new FakeCluster({ config: CONFIG }).form();
    const [node] = cluster.followers;
    assert.ok(node !== undefined);
    cluster.hub.isolate(`n${node.id}:1`);
    for (let request = 0; request < 12; request += 1) {
      watch(cluster.leader.propose(`r${request}`));
      await cluster.time.advance(10);
    }
    hold(node);
    cluster.hub.heal();
    await cluster.time.advance(LONGEST_MS + 2000);
    await assertEnded(cluster, node);
  });
}

test('completes a proposal after a slow write when the leader is the only voter', async () => {
  const cluster = await new FakeCluster({ ids: [1] }).form();
  const { leader } = cluster;
  const { term } = leader.runtime.status;
  leader.logStore.gate.hold('append');
  const proposed = watch(leader.propose('request'));
  await cluster.time.advance(3000);
  leader.logStore.gate.release();
  await cluster.time.advance(100);
  assert.deepEqual([proposed.status(), leader.runtime.status.term], ['fulfilled', term]);
});

test('stops the node when the disk hangs during a snapshot build', async () => {
  const cluster = await new FakeCluster({ config: CONFIG }).form();
  const [node] = cluster.followers;
  assert.ok(node !== undefined);
  node.snapshotStore.gate.hold('write');
  for (let request = 0; request < 6; request += 1) {
    watch(cluster.leader.propose(`r${request}`));
  }
  await cluster.time.advance(LONGEST_MS);
  await assertEnded(cluster, node);
});

test('fails the start when the stores hang', async () => {
  const open = {
    log: ({ logStore }: Parts) => logStore.gate.hold('open', 'close'),
    snapshots: ({ snapshotStore }: Parts) => snapshotStore.gate.hold('open', 'close'),
    state: ({ stateMachine }: Parts) => stateMachine.gate.hold('open', 'close'),
  };
  for (const [what, hold] of Object.entries(open)) {
    const time = new FakeTime();
    const parts = new Parts();
    hold(parts);
    const starting = new ConsensusNodeBuilder<unknown, unknown>(1, 'n1:1')
      .withConfig({ storageTimeoutMs: TIMEOUT_MS })
      .withPorts({ clock: time, timers: time })
      .buildWith(parts, parts.stateMachine, new MemHub().network('n1:1'));
    const start = watch(starting);
    await time.advance(LONGEST_MS);
    assert.equal(start.status(), 'rejected', what);
    await assert.rejects(starting, (error: Error) => error instanceof StorageError && error.message.includes(what));
  }
});

class Parts {
  readonly logStore = new FakeLogStore();
  readonly snapshotStore = new FakeSnapshotStore();
  readonly stateMachine = new FakeStateMachine();
}

test('does not time out after the process was suspended for hours', async () => {
  const time = new FakeTime();
  const { promise, resolve } = Promise.withResolvers<string>();
  const answer = watch(
    withStorageTimeout({ timers: time, config: { storageTimeoutMs: TIMEOUT_MS } }, 'open the log', promise),
  );
  await time.advance(TIMEOUT_MS / 2);
  time.spend(10_000_000);
  time.io(() => resolve('here it is'));
  await time.runTurns();
  assert.equal(answer.status(), 'fulfilled');
  assert.equal(time.timerCount, 0);
});
