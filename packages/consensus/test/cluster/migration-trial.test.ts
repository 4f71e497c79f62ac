/** Migrations that throw, and the trial that finds that out before their version is activated. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { MemLogStore, MemSnapshotStore, MemStateMachine } from '../../src/adapters/storage/memory/index.ts';
import { StorageError } from '../../src/base/errors.ts';
import type { Network } from '../../src/base/ports/network.ts';
import type { StateMachine } from '../../src/base/ports/state-machine.ts';
import type { NodeId } from '../../src/core/ids.ts';
import type { ConsensusNode } from '../../src/node/consensus-node.ts';
import { startReleases } from '../app/support.ts';
import { addressOf, NodeCluster } from '../support/cluster.ts';
import { withOldPeers } from '../support/cluster-versions.ts';
import { FakeTime } from '../support/fake-time.ts';
import { override } from '../support/override.ts';

type Migrate = (log: string[]) => undefined;
type LogNode = ConsensusNode<string, number, string[]>;

const migrate: Migrate = (log) => void log.push('migrated');

/** Changes the state before it throws. */
const throwsOnBad: Migrate = (log) => {
  log.push('migrated');
  assert.ok(!log.includes('bad'), 'a bad row');
};

interface Release {
  /** Without it, the release has only version 1. */
  readonly migration?: Migrate;
  readonly min?: number;
  readonly adapt?: (machine: StateMachine<string, number, string[]>) => StateMachine<string, number, string[]>;
  readonly wrap?: (network: Network) => Network;
}

interface Member {
  readonly node: LogNode;
  readonly storage: { readonly logStore: MemLogStore; readonly snapshotStore: MemSnapshotStore };
}

/** Three nodes whose restarts are crashes, so that each release replays the whole log. */
class Releases extends NodeCluster<Member> {
  readonly time: FakeTime;

  constructor(test: TestContext) {
    const time = new FakeTime();
    super({ ports: { clock: time, timers: time, random: new SeededRandom(1) }, steppedTime: time, test });
    this.time = time;
  }

  static async start(t: TestContext, ...items: readonly string[]): Promise<Releases> {
    const cluster = new Releases(t);
    await cluster.deploy({});
    const { node } = cluster.member(1);
    await cluster.run(node.raft.initialize(new Map(cluster.ids.map((id) => [id, { addr: addressOf(id) }]))));
    for (const item of items) {
      await cluster.write(item);
    }
    return cluster;
  }

  get nodes(): LogNode[] {
    return this.members.map(({ node }) => node);
  }

  async deploy({ migration, min = 1, adapt, wrap }: Release, ids: readonly NodeId[] = [1, 2, 3]): Promise<void> {
    for (const id of ids) {
      const known = this.members.find(({ node }) => node.nodeId === id);
      await (known && this.stop(known));
      const storage = known?.storage ?? { logStore: new MemLogStore(), snapshotStore: new MemSnapshotStore() };
      const machine = new MemStateMachine<string[], string, number>({
        initialState: () => [],
        apply: (log, item) => log.push(item),
        ...(migration && { versions: { min, max: 2 }, migrations: { 2: migration } }),
        clock: this.time,
        timers: this.time,
      });
      const network = this.hub.network(addressOf(id));
      const parts = { storage, stateMachine: adapt?.(machine) ?? machine, network: wrap?.(network) ?? network };
      this.register({ node: await this.build(id, parts), storage });
    }
  }

  write(item: string, id: NodeId = 1): Promise<number> {
    return this.run(this.member(id).node.propose(item));
  }

  /** The version and the state of each node. */
  states(): Promise<string[]> {
    return this.run(Promise.all(this.nodes.map((node) => node.read((log) => `${node.requestVersion()} ${log}`))));
  }

  whenFailed(): Promise<void> {
    return this.time.until(() => this.nodes.every(({ raft }) => raft.runtime.stateMachine.recordedFailure !== null));
  }

  whenMigrated(): Promise<void> {
    return this.time.until(() => this.nodes.every((node) => node.requestVersion() === 2));
  }
}

const thrice = <T>(value: T): T[] => [value, value, value];
const codesOf = (node: LogNode): string[] => node.health().reasons.map(({ code }) => code);

test('a migration that throws changes nothing, is reported on all nodes, and is not repeated', async (t) => {
  const cluster = await Releases.start(t, 'bad');
  const migration = t.mock.fn(throwsOnBad);
  await cluster.deploy({ migration });
  await cluster.whenFailed();
  await cluster.write('a', 2);
  const { node: leader } = await cluster.elected();
  await cluster.run(leader.transferLeadership());
  await cluster.time.advance(2000);
  const { lastLogIndex } = leader.metrics();
  await cluster.time.advance(5000);
  assert.deepEqual(await cluster.states(), thrice('1 bad,a'));
  assert.deepEqual([migration.mock.callCount(), leader.metrics().lastLogIndex], [3, lastLogIndex]);
  for (const node of cluster.nodes) {
    assert.deepEqual([node.health().ready, codesOf(node)], [true, ['MIGRATION_FAILED']]);
    assert.match(node.health().reasons[0]?.message ?? '', /^the migration to version 2 failed: a bad row/);
  }
});

for (const source of ['log', 'snapshot']) {
  test(`the previous release and a corrected one start from the ${source} of a failed migration`, async (t) => {
    const cluster = await Releases.start(t, 'bad');
    await cluster.deploy({ migration: throwsOnBad });
    await cluster.whenFailed();
    await cluster.write('a');
    if (source === 'snapshot') {
      await cluster.run(Promise.all(cluster.nodes.map((node) => node.raft.trigger().snapshot())));
    }
    await cluster.deploy({ migration: migrate }, [1]);
    await cluster.time.advance(3000);
    assert.deepEqual(codesOf(cluster.member(1).node), ['MIGRATION_FAILED']);
    await cluster.deploy({});
    await cluster.time.advance(3000);
    assert.deepEqual([await cluster.states(), cluster.nodes.map(codesOf)], [thrice('1 bad,a'), thrice([])]);
    await cluster.deploy({ migration: migrate });
    await cluster.whenMigrated();
    await cluster.time.advance(1000);
    assert.deepEqual([await cluster.states(), cluster.nodes.map(codesOf)], [thrice('2 bad,a,migrated'), thrice([])]);
  });
}

test('a corrected leader does not activate the version while a follower still has the faulty release', async (t) => {
  const cluster = await Releases.start(t, 'bad');
  await cluster.deploy({ migration: migrate }, [1, 2]);
  await cluster.elected([1, 2, 3]).then(({ node }) => cluster.run(node.transferLeadership(1)));
  await cluster.deploy({ migration: throwsOnBad }, [3]);
  await cluster.whenFailed();
  assert.deepEqual(await cluster.states(), thrice('1 bad'));
  await cluster.deploy({ migration: migrate }, [3]);
  await cluster.whenMigrated();
});

test('a member whose state has diverged is not stopped by a migration that throws only there', async (t) => {
  const cluster = await Releases.start(t, 'a');
  const machines: StateMachine<string, number, string[]>[] = [];
  const adapt: Release['adapt'] = (machine) => {
    machines.push(machine);
    return machine;
  };
  await cluster.deploy({ migration: throwsOnBad, adapt }, [3]);
  await cluster.states();
  Object(machines[0]).state.push('bad');
  await cluster.write('b');
  await cluster.time.until(() => codesOf(cluster.member(3).node).includes('STATE_DIVERGED'));
  await cluster.deploy({ migration: throwsOnBad }, [1, 2]);
  await cluster.whenFailed();
  assert.equal(cluster.member(3).node.signal.aborted, false);
});

test('a write during the trial waits, and is applied after the migration', async (t) => {
  const cluster = await Releases.start(t, 'a');
  const writes: Promise<unknown>[] = [];
  const migration: Migrate = (log) => {
    if (writes.length === 0) {
      writes.push(...cluster.nodes.map((node) => node.propose('bad')));
    }
    throwsOnBad(log);
  };
  const adapt: Release['adapt'] = (machine) =>
    override(machine, {
      async tryMigration(...args) {
        const result = (await machine.tryMigration?.(...args)) ?? null;
        await new Promise<void>((resolve) => cluster.time.setTimer(200, resolve));
        return result;
      },
    });
  await cluster.deploy({ migration, adapt });
  await cluster.whenMigrated();
  await cluster.run(Promise.all(writes));
  assert.deepEqual(await cluster.states(), thrice('2 a,migrated,bad,bad,bad'));
});

test('the next leader completes a trial that has ended the term of its leader, despite waiting writes', async (t) => {
  const cluster = await Releases.start(t, 'a');
  const writes: Promise<unknown>[] = [];
  const migration = t.mock.fn<Migrate>((log) => {
    // All members have begun the trial. A long migration makes the leader lose its quorum.
    if (migration.mock.callCount() === 2) {
      writes.push(...cluster.nodes.map((node) => node.propose('b')));
      for (const node of cluster.nodes) {
        node.raft.runtime.group.stepDown();
      }
    }
    migrate(log);
  });
  const adapt: Release['adapt'] = (machine) =>
    override(machine, {
      async tryMigration(...args) {
        const result = (await machine.tryMigration?.(...args)) ?? null;
        await new Promise<void>((resolve) => cluster.time.setTimer(100, resolve));
        return result;
      },
    });
  await cluster.deploy({ migration, adapt });
  await cluster.whenMigrated();
  await cluster.run(Promise.all(writes));
  assert.deepEqual([await cluster.states(), migration.mock.callCount()], [thrice('2 a,migrated,b,b,b'), 6]);
});

test('the next leader completes no trial whose activation the previous release could not read', async (t) => {
  const cluster = new Releases(t);
  const wrap: Release['wrap'] = (network) => withOldPeers(network, new Set([1, 2, 3]));
  await cluster.deploy({ wrap });
  const members = new Map(cluster.ids.map((id) => [id, { addr: addressOf(id) }]));
  await cluster.run(cluster.member(1).node.raft.initialize(members));
  await cluster.write('a');
  // The first leader acts like one of that release, which begins a trial whatever the members declare.
  const declarations: { version: number; text: string }[] = [];
  const migration = t.mock.fn<Migrate>((log) => {
    if (migration.mock.callCount() === 2) {
      declarations.push({ version: 2, text: 'an index' });
      for (const node of cluster.nodes) {
        node.raft.runtime.group.stepDown();
      }
    }
    migrate(log);
  });
  await cluster.deploy({ migration, wrap, adapt: (machine) => override(machine, { declarations }) });
  await cluster.time.until(() => declarations.length > 0);
  await cluster.time.advance(10_000);
  await cluster.write('b');
  assert.deepEqual(await cluster.states(), thrice('1 a,b'));
});

test('writes continue if a member hangs in its trial', async (t) => {
  const cluster = await Releases.start(t, 'a');
  let hasBegun = false;
  const tryMigration = (): Promise<null> => {
    hasBegun = true;
    return new Promise(() => undefined);
  };
  await cluster.deploy({ migration: migrate }, [1, 2]);
  await cluster.elected().then(({ node }) => cluster.run(node.transferLeadership(1)));
  await cluster.deploy({ migration: migrate, adapt: (machine) => override(machine, { tryMigration }) }, [3]);
  await cluster.time.until(() => hasBegun);
  await cluster.write('b');
  assert.deepEqual(await cluster.states(), thrice('1 a,b'));
});

test('a release that needs the new version rejects writes with the error of the migration', async (t) => {
  const cluster = await Releases.start(t);
  await cluster.deploy({ min: 2, migration: () => assert.fail('a bug') });
  await cluster.whenFailed();
  for (const id of cluster.ids) {
    await assert.rejects(cluster.write('a', id), { code: 'MIGRATION_FAILED', message: /version 2 failed: a bug/ });
  }
});

test('a command with sinceVersion fails with the error of the migration', async () => {
  const { command, define } = appBuilder((): string[] => []);
  const release = (max: number) =>
    define({
      commands: { add: command({ sinceVersion: max, run: (log) => log.push('a') }) },
      versions: { min: 1, max },
      migrations: max === 1 ? {} : { 2: () => assert.fail('a bug') },
    });
  const { cluster, deploy } = await startReleases(release(1), 1);
  const node = await deploy(1, release(2));
  await cluster.until(() => node.health().reasons.some(({ code }) => code === 'MIGRATION_FAILED'));
  await assert.rejects(cluster.run(node.commands.add()), { code: 'MIGRATION_FAILED', message: /a bug/ });
});

test('the test kit fails an upgrade whose migration throws', async () => {
  const first = { initialState: (): string[] => [], apply: (log: string[], item: string) => log.push(item) };
  const cluster = await startTestCluster(first);
  await cluster.run(cluster.node(1).propose('bad'));
  const next = { ...first, versions: { min: 1, max: 2 }, migrations: { 2: throwsOnBad } };
  await assert.rejects(cluster.upgrade(next), /the migration to version 2 failed: a bad row/);
});

test('a storage error in a migration stops the nodes, and the previous release can start', async (t) => {
  const cluster = await Releases.start(t, 'a');
  const migration = (): never => {
    throw new StorageError('the disk has failed');
  };
  await cluster.deploy({ migration });
  await cluster.time.until(() => cluster.nodes.some(({ signal }) => signal.aborted));
  await cluster.deploy({});
  assert.deepEqual(await cluster.states(), thrice('1 a'));
});

test('a state machine that cannot try a migration stops if it throws', async (t) => {
  const cluster = await Releases.start(t, 'bad');
  const adapt: Release['adapt'] = (machine) => Object.assign(machine, { tryMigration: undefined });
  await cluster.deploy({ migration: throwsOnBad, adapt });
  const stopped = (): LogNode | undefined => cluster.nodes.find(({ signal }) => signal.aborted);
  await cluster.time.until(() => stopped() !== undefined);
  assert.match(stopped()?.signal.reason.message, /the migration to version 2 failed: a bad row; its version is active/);
});
