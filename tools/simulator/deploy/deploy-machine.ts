/** One machine of the workload `deploy`: a disk, and at most one process that runs some release. */

import type { NodeConfig } from '../../../packages/consensus/src/base/config.ts';
import { ACCEPT_REPLAY_VARIABLE, ReplayDiffersError } from '../../../packages/consensus/src/base/errors.ts';
import type { NodeStorage } from '../../../packages/consensus/src/base/ports/node-storage.ts';
import type { NodeEvent } from '../../../packages/consensus/src/base/telemetry/events.ts';
import type { HealthCode } from '../../../packages/consensus/src/base/telemetry/health-reason.ts';
import { withTuning } from '../../../packages/consensus/src/base/tuning.ts';
import type { Verdict } from '../../../packages/consensus/src/base/verdict.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { ConsensusNode } from '../../../packages/consensus/src/node/consensus-node.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { SimDisk } from '../../../packages/testing/src/simulated/disk/sim-disk.ts';
import type { VirtualNetwork } from '../../../packages/testing/src/simulated/network/virtual-network.ts';
import { SimMachine } from '../../../packages/testing/src/simulated/sim-machine.ts';
import type { Billing } from './releases.ts';
import { billing, type Ledger, type Release } from './releases.ts';
import { VerdictOracle } from './verdict-oracle.ts';

export interface DeployMachineDeps {
  readonly network: VirtualNetwork;
  readonly random: SeededRandom;
  readonly config: Partial<NodeConfig>;
  readonly isApp: boolean;
  /** Called after each callback of the process. */
  readonly onSettled: () => void;
  readonly onEvent: (id: NodeId, event: NodeEvent) => void;
  /** Called when a process starts, and whenever its verdict has changed. */
  readonly onVerdict: (verdict: Verdict) => void;
  readonly onViolation: (property: string, message: string) => void;
}

/** A payment as one process has charged it. */
export interface Charge {
  readonly fee: number;
  readonly index: number;
  readonly atMs: number;
}

/** A process that has started. */
export interface Running {
  readonly node: ConsensusNode<unknown, unknown>;
  readonly pay: (id: number) => Promise<number | null>;
  readonly ledger: () => Ledger;
  /** What this process has charged since its state was last replaced or found to be wrong, including its replay. */
  readonly charges: ReadonlyMap<number, Charge>;
}

export class DeployMachine extends SimMachine {
  readonly oracle: VerdictOracle;
  release: Release;
  running: Running | null = null;
  readonly #deps: DeployMachineDeps;
  #hasCrashed = false;
  #verdict: Verdict | null = null;

  constructor(id: NodeId, release: Release, deps: DeployMachineDeps) {
    super(id, deps.network, new SimDisk({ random: deps.random.fork('disk'), syncMaxMs: 2 }));
    this.release = release;
    this.oracle = new VerdictOracle(id, deps.onViolation);
    this.#deps = deps;
  }

  has(code: HealthCode): boolean {
    return this.running?.node.health().reasons.some((reason) => reason.code === code) === true;
  }

  /** Starts `release`. Resolves with the error if the start is refused. */
  async start(override: string = ''): Promise<ReplayDiffersError | null> {
    const { network, random, config, isApp, onEvent } = this.#deps;
    const { timeline } = network;
    const { process: own, transport, builder } = this.boot({ onSettled: () => this.#onSettled() });
    const charges = new Map<number, Charge>();
    const { stateMachine, attach } = billing(this.release, isApp, own, (id, fee, index) =>
      charges.set(id, { fee, index, atMs: timeline.nowMs }),
    );
    // The runs in one process do not overlap, and a value accepts only the replay that it was made for.
    process.env[ACCEPT_REPLAY_VARIABLE] = override;
    try {
      const node = await builder(random.fork(`life-${this.incarnation}`))
        .withConfig(withTuning(config))
        .buildWith(this.#watch(this.simDisk.openStores(own), stateMachine), stateMachine, transport);
      node.raft.runtime.env.events.listen((event) => {
        if (event.type === 'snapshot-installed' || this.has('STATE_DIVERGED')) {
          charges.clear();
        }
        this.oracle.event(event);
        onEvent(this.id, event);
      });
      const ledger = (): Ledger => ledgerOf(stateMachine);
      this.oracle.started(
        node.health().reasons.map(({ code }) => code),
        ledger(),
        this.#hasCrashed,
      );
      this.running = { node, pay: attach(node), ledger, charges };
      return null;
    } catch (error) {
      this.end(false);
      if (error instanceof ReplayDiffersError) {
        return error;
      }
      throw error;
    } finally {
      delete process.env[ACCEPT_REPLAY_VARIABLE];
    }
  }

  /** Ends the process. A power cut may lose writes that were not synced. */
  end(mayCutPower: boolean): void {
    this.#hasCrashed = this.running?.node.signal.aborted !== true;
    this.kill(mayCutPower);
    this.running = null;
    this.#verdict = null;
  }

  #onSettled(): void {
    const { running } = this;
    if (running !== null) {
      const { group, stateCheck } = running.node.raft.runtime;
      this.oracle.settled(group.applyQueue.isFenced, running.ledger);
      if (stateCheck.verdict !== this.#verdict) {
        this.#verdict = stateCheck.verdict;
        this.#deps.onVerdict(stateCheck.verdict);
      }
    }
    this.#deps.onSettled();
  }

  /** Shows the oracle each snapshot, each backup, and each replacement of the running state. */
  #watch(storage: NodeStorage, stateMachine: Billing['stateMachine']): NodeStorage {
    const { oracle } = this;
    const { snapshotStore } = storage;
    const [snapshot, restore] = [stateMachine.snapshot.bind(stateMachine), stateMachine.restore.bind(stateMachine)];
    const saveBackup = snapshotStore.saveBackup.bind(snapshotStore);
    stateMachine.snapshot = (applied) => {
      oracle.viewed(applied.lastApplied.index, ledgerOf(stateMachine));
      return snapshot(applied);
    };
    stateMachine.restore = (...args) => {
      if (this.running !== null) {
        oracle.replacing(ledgerOf(stateMachine));
      }
      return restore(...args);
    };
    snapshotStore.saveBackup = async (reader, source) => {
      const location = await saveBackup(reader, source);
      oracle.saved(reader.snapshot.meta.lastLogId.index);
      return location ?? '';
    };
    return storage;
  }
}

function ledgerOf(stateMachine: Billing['stateMachine']): Ledger {
  return stateMachine.read?.((state) => state) ?? { payments: new Map() };
}
