import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { MemLogStore } from '../../src/adapters/storage/memory/index.ts';
import type { StateMachine } from '../../src/base/ports/state-machine.ts';
import { blankEntry } from '../../src/core/entry.ts';
import { logId, NO_LOG_ID } from '../../src/core/ids.ts';
import { Applier } from '../../src/engine/apply/applier.ts';
import { ApplyQueue } from '../../src/engine/apply/apply-queue.ts';
import { LogCache } from '../../src/engine/replication/log-cache.ts';
import { fakeEnvironment } from '../support/fake-environment.ts';
import { drive, FakeCluster, watch } from '../support/fake-node.ts';
import { FakeTime } from '../support/fake-time.ts';
import { UNOBSERVED, wrapState } from '../support/wrap-state.ts';

const ENTRIES = [1, 2, 3].map((index) => blankEntry(logId(1, index), 0));

function counting(isDurable: boolean): { machine: StateMachine<unknown, unknown>; applied: number[] } {
  const applied: number[] = [];
  const refuse = (): never => assert.fail('not part of this test');
  const machine: StateMachine<unknown, unknown> = {
    isDurable,
    open: refuse,
    apply(commands) {
      commands.next();
      applied.push(commands.applied.lastApplied.index);
    },
    snapshot: refuse,
    restore: refuse,
    close: refuse,
  };
  return { machine, applied };
}

function applierOf(machine: StateMachine<unknown, unknown>, log: { durableIndex: number }): Applier {
  const cache = new LogCache(0, 1_000_000);
  cache.append(ENTRIES);
  // With a real clock, a busy machine could end the time slice before all entries are applied.
  const time = new FakeTime();
  const parts = { logStore: new MemLogStore(), cache, ...UNOBSERVED };
  return new Applier(
    fakeEnvironment(time),
    { ...parts, ...wrapState(machine) },
    new ApplyQueue({ stateMachine: machine, log }, NO_LOG_ID),
  );
}

describe('a durable state does not get ahead of the log', () => {
  test('applies committed entries to a durable state only once they are on disk', () => {
    const log = { durableIndex: 1 };
    const { machine, applied } = counting(true);
    const applier = applierOf(machine, log);
    applier.commit(3);
    assert.deepEqual(applied, [1]);
    assert.equal(applier.queue.isHeldBack, true);
    log.durableIndex = 3;
    applier.advance();
    assert.deepEqual(applied, [1, 2, 3]);
    assert.equal(applier.queue.isHeldBack, false);
  });

  test('applies committed entries to an in-memory state without waiting for the disk', () => {
    const { machine, applied } = counting(false);
    const applier = applierOf(machine, { durableIndex: 0 });
    applier.commit(3);
    assert.deepEqual(applied, [1, 2, 3]);
    assert.equal(applier.queue.isHeldBack, false);
  });
});

describe('a snapshot does not get ahead of the log', () => {
  /** The followers commit an entry that the leader's own disk does not have yet, and the leader starts a snapshot. */
  async function buildAheadOfDisk() {
    const cluster = await new FakeCluster().form();
    const { leader, time } = cluster;
    leader.logStore.gate.hold('append');
    const { logId } = await drive(time, leader.propose('a'));
    const building = watch(leader.runtime.snapshots.builder.build());
    await time.runTurns();
    assert.deepEqual([building.status(), await leader.snapshotStore.inner.latest()], ['pending', null]);
    return { cluster, leader, building, logId };
  }

  test('publishes the snapshot once the entries that it covers are durable', async () => {
    const { cluster, leader, logId } = await buildAheadOfDisk();
    leader.logStore.gate.release();
    await cluster.time.runTurns();
    assert.deepEqual(leader.runtime.status.snapshot, logId);
    await cluster.close();
  });

  test('abandons the snapshot, and rejects later waits, when the node stops', async () => {
    const { cluster, leader, building, logId } = await buildAheadOfDisk();
    watch(leader.runtime.shutdown());
    await cluster.time.runTurns();
    assert.deepEqual([building.status(), leader.snapshotStore.gate.count('publish')], ['rejected', 0]);
    await assert.rejects(leader.runtime.group.whenDurable(logId.index), { code: 'STOPPED' });
    await cluster.close();
  });
});
