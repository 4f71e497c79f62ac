/**
 * What a cluster does about a release that computes differently. The simulator's `deploy` combines this with faults.
 */

import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { MemFileSystem } from '../../../testing/src/simulated/disk/mem-file-system.ts';
import { MemStateMachine } from '../../src/adapters/storage/memory/index.ts';
import { FileSnapshotStore } from '../../src/adapters/storage/snapshots/file-snapshot-store.ts';
import { FileLogStore } from '../../src/adapters/storage/wal/file-log-store.ts';
import { DEFAULT_CONFIG } from '../../src/base/config.ts';
import type { StateMachine } from '../../src/base/ports/state-machine.ts';
import type { NodeId } from '../../src/core/ids.ts';
import type { ConsensusNode } from '../../src/node/consensus-node.ts';
import { addressOf, NodeCluster } from '../support/cluster.ts';
import { RecordingLogger } from '../support/fake-ports.ts';
import { FakeTime } from '../support/fake-time.ts';
import { override } from '../support/override.ts';

interface Account {
  balance: number;
  note?: unknown;
}

type Machine = StateMachine<string, void, Account>;

/** Nodes with the default timeouts, whose `apply` returns nothing. */
class Bank extends NodeCluster<{ readonly node: ConsensusNode<string, void, Account> }> {
  readonly time: FakeTime;
  readonly logger: RecordingLogger;
  readonly #disks = new Map<NodeId, MemFileSystem>();

  constructor(test: TestContext) {
    const [time, logger] = [new FakeTime(), new RecordingLogger()];
    const ports = { clock: time, timers: time, random: new SeededRandom(1) };
    super({ ports, steppedTime: time, logger, test, config: { ...DEFAULT_CONFIG, minFreeDiskBytes: 0 } });
    this.time = time;
    this.logger = logger;
  }

  /** Node 1 leads. */
  async form(fees: readonly number[], adapt?: (machine: Machine) => Partial<Machine>): Promise<this> {
    for (const [at, fee] of fees.entries()) {
      await this.start(at + 1, fee, adapt);
    }
    await this.run(this.node(1).raft.initialize(new Map(this.ids.map((id) => [id, { addr: addressOf(id) }]))));
    await this.time.until(() => this.ids.every((id) => this.node(id).health().ready));
    return this;
  }

  async start(id: NodeId, fee: number, adapt: (machine: Machine) => Partial<Machine> = () => ({})): Promise<void> {
    const fileSystem = this.#disks.get(id) ?? new MemFileSystem();
    this.#disks.set(id, fileSystem);
    const machine: Machine = new MemStateMachine<Account, string, void>({
      initialState: () => ({ balance: 1000 }),
      apply(account, request) {
        account.balance -= fee;
        account.note = request === 'link' ? new URL('http://a') : request;
      },
      clock: this.time,
      timers: this.time,
    });
    const storage = {
      logStore: new FileLogStore({ directory: '/log', segmentBytes: 65_536, fileSystem, timers: this.time }),
      snapshotStore: new FileSnapshotStore({ directory: '/snapshots', fileSystem }),
    };
    this.register({ node: await this.build(id, { storage, stateMachine: override(machine, adapt(machine)) }) });
  }

  node(id: NodeId): ConsensusNode<string, void, Account> {
    return this.member(id).node;
  }

  pay(id: NodeId = 1): Promise<void> {
    return this.run(this.node(id).propose('pay'));
  }

  balance(id: NodeId): Promise<number> {
    return this.run(this.node(id).read(({ balance }) => balance));
  }

  codes(id: NodeId): string {
    return this.node(id)
      .health()
      .reasons.map(({ code }) => code)
      .join();
  }

  /** Fails unless the node has exactly these health reasons within 15 s. */
  async expect(id: NodeId, codes: string): Promise<void> {
    const endMs = this.time.nowMs() + 15_000;
    await this.time.until(() => this.codes(id) === codes || this.time.nowMs() > endMs);
    assert.equal(this.codes(id), codes);
  }
}

describe('a replica that differs', () => {
  test('is repaired once, and then serves nothing until it restarts, but still votes and stores', async (t) => {
    const bank = await new Bank(t).form([1, 1, 5]);
    await bank.pay();
    await bank.expect(3, 'STATE_REPAIRED');
    assert.deepEqual([await bank.balance(3), bank.node(3).health().ready], [999, true]);

    await bank.pay();
    await bank.expect(3, 'STATE_REPAIRED,STATE_DIVERGED');
    for (const consistency of ['linearizable', 'stale'] as const) {
      await assert.rejects(bank.run(bank.node(3).read(() => 0, { consistency })), { code: 'TIMEOUT' });
    }
    await assert.rejects(bank.pay(3), { retry: 'safe' });
    await bank.stop(1);
    await bank.elected([2]);
    await bank.pay(2);
    assert.deepEqual([await bank.balance(2), bank.node(3).health().ready], [997, false]);

    await bank.stop(3);
    await bank.start(3, 1);
    await bank.expect(3, '');
    assert.equal(await bank.balance(3), 997);
  });

  test('is found if only the last write of a burst differs', async (t) => {
    const bank = await new Bank(t).form([1, 1, 1]);
    await bank.pay();
    await bank.run(bank.node(3).shutdown());
    await bank.start(3, 5);
    await bank.pay();
    await bank.expect(3, 'STATE_REPAIRED');
  });

  test('is found under continuous writes, also if the nodes have different periods', async (t) => {
    let delayMs = 10;
    const bank = new Bank(t);
    await bank.form([1, 1, 5], (machine) => {
      delayMs *= 2;
      return slowChecksum(machine, bank.time, delayMs, 100);
    });
    const endMs = bank.time.nowMs() + 15_000;
    while (bank.codes(3) === '' && bank.time.nowMs() < endMs) {
      await bank.pay();
      await bank.time.advance(100);
    }
    assert.match(bank.codes(3), /STATE_(DIVERGED|REPAIRED)/);
  });

  test('gives no caller the result of a write that was in flight', async (t) => {
    const bank = await new Bank(t).form([1, 1, 1]);
    const node = bank.node(1);
    bank.isolate(1);
    const paying = node.propose('pay');
    await bank.time.until(() => bank.node(1).metrics().lastLogIndex === 3);
    bank.heal();
    node.raft.runtime.group.applyQueue.isStateWrong = true;
    await assert.rejects(bank.run(paying), { code: 'INDETERMINATE', message: /differs from the majority/ });
  });

  test('keeps serving if no majority agrees, and all nodes report that', async (t) => {
    const bank = await new Bank(t).form([1, 2, 3]);
    await bank.pay();
    for (const id of bank.ids) {
      await bank.expect(id, 'STATES_DIFFER');
      assert.deepEqual([await bank.balance(id), bank.node(id).health().ready], [1000 - id, true]);
    }
  });
});

/** Makes each checksum take `ms`, and report a state of `sizeBytes`. */
function slowChecksum(machine: Machine, time: FakeTime, ms: number, sizeBytes: number): Partial<Machine> {
  return {
    async checksum() {
      const checksum = await machine.checksum?.();
      assert.ok(checksum !== undefined);
      await new Promise<void>((resolve) => time.setTimer(ms, resolve));
      return { ...checksum, sizeBytes };
    },
  };
}

describe('checksums', () => {
  test('of a large state take at most 2% of the time, and none is computed or written while idle', async (t) => {
    const bank = new Bank(t);
    let count = 0;
    await bank.form([1], (machine) => {
      const { checksum } = slowChecksum(machine, bank.time, 100, 10 ** 9);
      return {
        checksum() {
          count += 1;
          return checksum?.() ?? assert.fail();
        },
      };
    });
    for (let writes = 0; writes < 100; writes += 1) {
      await bank.pay();
      await bank.time.advance(500);
    }
    assert.ok(count >= 5 && count <= 11, `${count} checksums of 100 ms in 50 s`);
    await bank.time.advance(20_000);
    const before = [count, bank.node(1).metrics().lastLogIndex];
    await bank.time.advance(30_000);
    assert.deepEqual([count, bank.node(1).metrics().lastLogIndex], before);
  });

  test('that fail are reported in health until one succeeds', async (t) => {
    const bank = await new Bank(t).form([1]);
    await bank.run(bank.node(1).propose('link'));
    await bank.expect(1, 'CHECKSUMS_FAIL');
    await bank.pay();
    await bank.expect(1, '');
  });
});

/** Makes each snapshot take a second. */
function slowSnapshot(machine: Machine, time: FakeTime): Partial<Machine> {
  return {
    async snapshot(applied) {
      const view = await machine.snapshot(applied);
      async function* chunks(): AsyncGenerator<Uint8Array, void> {
        await new Promise<void>((resolve) => time.setTimer(1000, resolve));
        yield* view.chunks();
      }
      return override(view, { chunks });
    },
  };
}

/** Reports a difference for each request. */
function reporting(machine: Machine): Partial<Machine> {
  return {
    apply(commands) {
      const respond = (): void => {
        commands.reportDifference('the payment is unknown');
        commands.respond(undefined);
      };
      return machine.apply(override(commands, { respond }));
    },
  };
}

describe('a new release', () => {
  test('is not refused for entries that were committed during a graceful stop', async (t) => {
    const bank = new Bank(t);
    await bank.form([1, 1, 1], (machine) => slowSnapshot(machine, bank.time));
    await bank.pay();
    const { runtime } = bank.node(3).raft;
    const stopping = bank.node(3).shutdown();
    await bank.time.until(() => runtime.snapshots.builder.isBuilding);
    await bank.pay();
    await bank.run(stopping);
    assert.ok(runtime.status.committed.index > runtime.appliedLogId.index);
    await bank.start(3, 1, reporting);
    assert.equal(await bank.balance(3), 998);
  });

  test('keeps a write that the followers have not applied yet when all nodes stop', async (t) => {
    const bank = await new Bank(t).form([1, 1, 1]);
    await bank.run(
      bank
        .node(1)
        .propose('pay')
        .then(() => Promise.all(bank.ids.map((id) => bank.node(id).shutdown()))),
    );
    for (const id of bank.ids) {
      await bank.start(id, 5);
    }
    await bank.elected();
    for (const id of bank.ids) {
      assert.equal(await bank.balance(id), 999);
    }
  });

  test('replays nothing although the leader offered a snapshot during the stop', async (t) => {
    const bank = new Bank(t);
    await bank.form([1, 1, 1], (machine) => slowSnapshot(machine, bank.time));
    await bank.pay();
    await bank.balance(3);
    const { runtime } = bank.node(3).raft;
    const stopping = bank.node(3).shutdown();
    await bank.time.until(() => runtime.snapshots.builder.isBuilding);
    const { term, membership } = runtime.status;
    const meta = { id: 'offered', lastLogId: { term, index: 100 }, lastTimeMs: 0, membership };
    const snapshot = { meta, sizeBytes: 1, checksum: 0, codecId: 'zlayer-mem-state/1' };
    const offered = runtime.snapshots.receiver.receive(1, {
      purpose: 'install',
      offer: { term, epoch: 1, meta },
      snapshot,
    });
    await assert.rejects(bank.run(offered), /stopping/);
    await bank.run(stopping);
    await bank.start(3, 5);
    assert.equal(await bank.balance(3), 999);
  });

  test('is refused if the snapshot did not fit into the stop, which the node has logged', async (t) => {
    const bank = new Bank(t);
    await bank.form([1], (machine) => ({
      snapshot: async (applied) => {
        await new Promise<void>((resolve) => bank.time.setTimer(DEFAULT_CONFIG.storageTimeoutMs + 1000, resolve));
        return await machine.snapshot(applied);
      },
    }));
    await bank.pay();
    await bank.run(bank.node(1).shutdown());
    assert.ok(bank.logger.lines.some(({ level, message }) => level === 'warn' && /without a snapshot/.test(message)));
    await assert.rejects(bank.start(1, 5), { code: 'REPLAY_DIFFERS', logId: { term: 1, index: 3 } });
  });

  test('is refused if its state machine reports a difference in the replay, and only logged later', async (t) => {
    const bank = await new Bank(t).form([1], reporting);
    await bank.pay();
    await bank.pay();
    await bank.time.advance(1000);
    assert.equal(bank.logger.lines.filter(({ message }) => /the payment is unknown/.test(message)).length, 1);
    await bank.stop(1);
    await assert.rejects(bank.start(1, 1, reporting), {
      code: 'REPLAY_DIFFERS',
      message: /1:3: the payment is unknown/,
    });
  });
});
