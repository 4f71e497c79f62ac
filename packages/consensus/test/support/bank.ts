/** A cluster on simulated disks, whose nodes each charge a fee of their own for a payment. */

import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { MemFileSystem } from '../../../testing/src/simulated/disk/mem-file-system.ts';
import { MemStateMachine } from '../../src/adapters/storage/memory/index.ts';
import { FileSnapshotStore } from '../../src/adapters/storage/snapshots/file-snapshot-store.ts';
import { FileLogStore } from '../../src/adapters/storage/wal/file-log-store.ts';
import { type ConsensusConfig, DEFAULT_CONFIG } from '../../src/base/config.ts';
import type { StateMachine } from '../../src/base/ports/state-machine.ts';
import type { NodeId } from '../../src/core/ids.ts';
import type { ConsensusNode } from '../../src/node/consensus-node.ts';
import { addressOf, NodeCluster } from './cluster.ts';
import { RecordingLogger } from './fake-ports.ts';
import { FakeTime } from './fake-time.ts';
import { override } from './override.ts';

interface Account {
  balance: number;
  note?: unknown;
}

export type Machine = StateMachine<string, void, Account>;

/** Nodes with the default timeouts, whose `apply` returns nothing. */
export class Bank extends NodeCluster<{ readonly node: ConsensusNode<string, void, Account> }> {
  readonly time: FakeTime;
  readonly logger: RecordingLogger;
  readonly #disks = new Map<NodeId, MemFileSystem>();

  constructor(test: TestContext, config: Partial<ConsensusConfig> = {}) {
    const [time, logger] = [new FakeTime(), new RecordingLogger()];
    const ports = { clock: time, timers: time, random: new SeededRandom(1) };
    super({ ports, steppedTime: time, logger, test, config: { ...DEFAULT_CONFIG, minFreeDiskBytes: 0, ...config } });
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
    const fileSystem = this.disk(id);
    const machine: Machine = new MemStateMachine<Account, string, void>({
      initialState: () => ({ balance: 1000 }),
      apply(account, request) {
        account.balance -= request === 'look' ? 0 : fee;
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

  /** Stops the node gracefully, and starts it with another fee. */
  async deploy(id: NodeId, fee: number): Promise<void> {
    await this.run(this.node(id).shutdown());
    await this.start(id, fee);
  }

  disk(id: NodeId): MemFileSystem {
    const fileSystem = this.#disks.get(id) ?? new MemFileSystem();
    this.#disks.set(id, fileSystem);
    return fileSystem;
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

  async balances(ids: readonly NodeId[] = this.ids): Promise<number[]> {
    return await this.run(Promise.all(ids.map((id) => this.node(id).read(({ balance }) => balance))));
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
