/** Lease reads through shared memory, against whole nodes in virtual time. A node's journal stands for its file. */
import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { handleOf } from 'zlayer-consensus/extension';
import { sleep } from 'zlayer-consensus/toolkit';
import { ServiceGate } from '../../../consensus/src/engine/service-gate.ts';
import { type Cluster, type ClusterOptions, startCluster } from '../../../consensus/test/support/cluster.ts';
import { virtualPorts } from '../../../consensus/test/support/fake-ports.ts';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import { override } from '../../../consensus/test/support/override.ts';
import { DatabaseReader } from '../../src/node/thread/database-node.ts';
import { LeaseReads, SharedLease } from '../../src/node/thread/lease-reads.ts';

const WRITE = { key: 'a', value: 1 };
const LEASE = { consistency: 'lease' } as const;

/** The application's thread of node 1. */
class Application {
  readonly #cluster: Cluster;
  readonly #lease = new SharedLease();
  readonly #reader: DatabaseReader;
  /** The file as the consensus thread has left it. Null unless that thread is paused. */
  #frozenFile: { readonly index: number; readonly writeCount: number } | null = null;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    // Each thread has its own view of the memory.
    const published = new SharedLease(this.#lease.memory);
    handleOf(cluster.node(1)).extend({
      onReadLease: (untilMs, index) => (this.isConsensusPaused ? undefined : published.publish(untilMs, index)),
    });
    const leaseReads = new LeaseReads((nowMs) => this.#lease.covers(this.#file.index, nowMs), cluster.ports);
    const state = Object({ read: (query: () => number) => query() });
    this.#reader = new DatabaseReader(() => Promise.reject(null), state, cluster.ports.timers, leaseReads);
  }

  get isConsensusPaused(): boolean {
    return this.#frozenFile !== null;
  }

  get hasLease(): boolean {
    return this.#lease.covers(this.#file.index, this.#cluster.ports.clock.nowMs());
  }

  /** The node keeps running, but from now on nothing that it does is visible. */
  pauseConsensus(): void {
    this.#frozenFile = this.#file;
  }

  /** Resolves with the number of writes in the file, or with null if the read has to ask the consensus thread. */
  read(): Promise<number | null> {
    return this.#reader.read(() => this.#file.writeCount, LEASE).catch((error: null) => error);
  }

  get #file(): { readonly index: number; readonly writeCount: number } {
    const { node, journal } = this.#cluster.member(1);
    return this.#frozenFile ?? { index: handleOf(node).appliedLogId.index, writeCount: journal.length };
  }
}

async function start(t: TestContext, options: Partial<ClusterOptions> = {}): Promise<[Cluster, Application]> {
  // As in a database, entries reach the file some time after their commit.
  const adapt: ClusterOptions['adapt'] = ({ stateMachine, ...parts }) => ({
    ...parts,
    stateMachine: override(stateMachine, {
      apply: (commands) => sleep(virtualPorts(t).timers, 1).then(() => stateMachine.apply(commands)),
    }),
  });
  const cluster = await startCluster(t, { ids: [1, 2, 3], config: { leaseReads: true }, adapt, ...options });
  const application = new Application(cluster);
  await cluster.node(1).propose(WRITE);
  await sleep(cluster.ports.timers, 60);
  return [cluster, application];
}

/**
 * Runs `event`, and pauses the consensus thread of the leader right after it has sent `messageCount` messages, or else
 * partitions it. Whenever another node applies a write, and so could acknowledge it, a read on the leader must see it.
 * Resolves with false if there were fewer messages.
 */
async function checkPause(
  t: TestContext,
  event: (cluster: Cluster) => unknown,
  messageCount: number,
): Promise<boolean> {
  let onApply = (_id: number): void => undefined;
  const [cluster, application] = await start(t, { onApply: (_request, id) => onApply(id) });
  assert.equal(await application.read(), 1);
  const reads: Promise<readonly [seen: number | null, acknowledged: number]>[] = [];
  onApply = (id) => {
    const acknowledged = cluster.member(id).journal.length + 1;
    if (id !== 1) {
      reads.push(application.read().then((seen) => [seen, acknowledged]));
    }
  };
  let [sentCount, isPartitioned] = [0, false];
  cluster.hub.filter(({ from, to }) => {
    if (isPartitioned || application.isConsensusPaused) {
      return from === 1 || to === 1 ? 'drop' : 'deliver';
    }
    sentCount += from === 1 ? 1 : 0;
    if (sentCount === messageCount) {
      application.pauseConsensus();
    }
    return 'deliver';
  });
  const successorsWrite = cluster.leader([2, 3]).then((leader) => leader.propose(WRITE));
  // The event may fail, because its leader is paused.
  void Promise.allSettled([event(cluster)].flat());
  await sleep(cluster.ports.timers, 20);
  isPartitioned = true;
  await successorsWrite;
  for (const [seen, acknowledged] of await Promise.all(reads)) {
    assert.ok(seen === null || seen >= acknowledged, `stale after message ${messageCount}: ${seen} of ${acknowledged}`);
  }
  await cluster.close();
  return application.isConsensusPaused;
}

/** Proposes in consecutive turns, so that a step both commits one write and sends the next with that commit index. */
async function overlappingWrites(cluster: Cluster): Promise<unknown> {
  const writes: Promise<unknown>[] = [];
  for (let turn = 0; turn < 8; turn += 1) {
    writes.push(Promise.allSettled([cluster.node(1).propose(WRITE)]));
    await new Promise<void>((resolve) => cluster.ports.timers.scheduleImmediate(resolve));
  }
  return await Promise.all(writes);
}

describe('reads are linearizable, after whichever message the consensus thread is paused', () => {
  const events: Readonly<Record<string, (cluster: Cluster) => unknown>> = {
    'overlapping writes': overlappingWrites,
    'a transfer': (cluster) => cluster.node(1).transferLeadership(2),
    'a transfer behind a write': (cluster) => [cluster.node(1).propose(WRITE), cluster.node(1).transferLeadership(3)],
    "the leader's removal": (cluster) => cluster.node(1).raft.changeMembership([2, 3]),
    'a shutdown': (cluster) => cluster.node(1).shutdown(),
    'a partition': (cluster) => cluster.node(1).propose(WRITE),
  };
  for (const [name, event] of Object.entries(events)) {
    test(`during ${name}`, async (t) => {
      let messageCount = 1;
      while (await checkPause(t, event, messageCount)) {
        messageCount += 1;
      }
      assert.ok(messageCount > 1);
    });
  }
});

describe('the lease is withdrawn at once', () => {
  const causes: Readonly<Record<string, (cluster: Cluster) => unknown>> = {
    'a shutdown begins': (cluster) => cluster.node(1).shutdown(),
    'the node fails': (cluster) => handleOf(cluster.node(1)).env.fail(new Error('the disk is gone')),
    'the cluster is superseded': (cluster) => Object.assign(handleOf(cluster.node(1)).gate, { supersededMessage: 'a' }),
    'a restored node looks for other clusters': (cluster) => cluster.node(1).raft.runtime.group.setPaused(true),
    'the state is fenced': (cluster) => cluster.node(1).raft.runtime.stateCheck.fenceFor(2, null),
  };
  for (const [name, cause] of Object.entries(causes)) {
    test(`when ${name}`, async (t) => {
      const [cluster, application] = await start(t);
      assert.equal(application.hasLease, true);
      const ending = cause(cluster);
      assert.equal(application.hasLease, false);
      await ending;
    });
  }

  test("when the gate of a replica's host closes", () => {
    const host = new ServiceGate(1);
    const gate = new ServiceGate(1, host);
    const seen: boolean[] = [];
    const unsubscribe = gate.onChange(() => seen.push(gate.isClosed));
    host.supersededMessage = 'a';
    host.supersededMessage = null;
    unsubscribe();
    host.isPaused = true;
    assert.deepEqual(seen, [true, false]);
  });
});

test('the lease is renewed on an idle cluster of any size, and returns with the leadership', async (t) => {
  for (const ids of [[1], [1, 2, 3]]) {
    const [cluster, application] = await start(t, { ids });
    await sleep(cluster.ports.timers, 2000);
    assert.equal(await application.read(), 1);
    if (ids.length > 1) {
      await cluster.node(1).transferLeadership(2);
      await cluster.node(2).propose(WRITE);
      assert.equal(await application.read(), null);
      await cluster.node(2).transferLeadership(1);
      await sleep(cluster.ports.timers, 60);
      assert.equal(await application.read(), 2);
    }
  }
});

test('a new leader publishes no lease before it has applied an entry of its term', async (t) => {
  const [cluster] = await start(t);
  const handle = handleOf(cluster.node(2));
  const appliedTerms = new Set<number>();
  handle.extend({ onReadLease: (untilMs) => void (untilMs > 0 && appliedTerms.add(handle.appliedLogId.term)) });
  await cluster.node(1).transferLeadership(2);
  await cluster.node(2).propose(WRITE);
  assert.deepEqual([...appliedTerms], [handle.status.term]);
});

test('without `leaseReads`, no lease is published', async (t) => {
  const [, application] = await start(t, { ids: [1], config: {} });
  assert.equal(await application.read(), null);
});

test('reads yield to the event loop after a number of them or a short time, and then check the lease again', async () => {
  const time = new FakeTime();
  let isCovered = true;
  const reads = new LeaseReads(() => isCovered, { clock: time, timers: time });
  const admissions = Array.from({ length: 1000 }, () => reads.admit(LEASE));
  assert.equal(admissions.filter((admission) => admission === true).length, 256);
  await time.runTurn();
  assert.deepEqual(new Set(await Promise.all(admissions)), new Set([true]));

  assert.equal(reads.admit(LEASE), true);
  time.spend(1);
  const late = reads.admit(LEASE);
  isCovered = false;
  await time.runTurn();
  assert.equal(await late, false);
});
