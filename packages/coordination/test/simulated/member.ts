/** A machine of the simulated cluster: it has a disk, and a process with a node and its clients, or none. */
import { ConsensusNodeBuilder, type Entry, type NodeId } from 'zlayer-consensus';
import type { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { SimDisk } from '../../../testing/src/simulated/disk/sim-disk.ts';
import { addressOf } from '../../../testing/src/simulated/network/addresses.ts';
import type { SimFabric } from '../../../testing/src/simulated/network/sim-fabric.ts';
import { SimNetwork } from '../../../testing/src/simulated/network/sim-network.ts';
import { SimProcess } from '../../../testing/src/simulated/time/sim-process.ts';
import { type Coordination, coordinate } from '../../src/client/coordination.ts';
import type { Request, Response } from '../../src/core/requests.ts';
import { memoryStateMachine } from '../../src/memory/memory-state-machine.ts';
import type { CoordinationStateMachine } from '../../src/state-machine/coordination-state-machine.ts';

/** A process, once its node is there. */
export interface Life {
  readonly id: NodeId;
  readonly process: SimProcess;
  readonly state: CoordinationStateMachine;
  readonly keys: Coordination;
}

export interface MemberParts {
  readonly fabric: SimFabric;
  readonly random: SeededRandom;
  readonly peers: readonly string[];
  readonly onApplied: (entry: Entry, response: Response | undefined) => void;
  readonly onUp: (life: Life) => void;
  readonly onFailed: (error: unknown) => void;
}

/** Snapshots are made and sent often, and elections are quick. */
const CONFIG = {
  heartbeatIntervalMs: 50,
  electionTimeoutMinMs: 300,
  electionTimeoutMaxMs: 600,
  snapshotLogsSinceLast: 200,
  maxInSnapshotLogToKeep: 20,
};
const KEPT_REVISIONS = 100;

export class Member {
  readonly id: NodeId;
  readonly #parts: MemberParts;
  readonly #disk: SimDisk;
  #lives = 0;
  #process: SimProcess | null = null;
  #network: SimNetwork | null = null;

  constructor(id: NodeId, parts: MemberParts) {
    this.id = id;
    this.#parts = parts;
    this.#disk = new SimDisk({ random: parts.random.fork('disk'), syncMaxMs: 2 });
  }

  /** `null` when none runs. */
  get process(): SimProcess | null {
    return this.#process;
  }

  start(): void {
    const { fabric, random, onFailed } = this.#parts;
    this.#lives += 1;
    const life = random.fork(`life-${this.#lives}`);
    const { timeline } = fabric;
    const rate = life.between(0.97, 1.03);
    const process = new SimProcess({ timeline, onSettled: () => undefined, startMs: 0, rate, wallOffsetMs: 0 });
    this.#process = process;
    this.#run(process, life).catch(onFailed);
  }

  /** As `kill -9`, or a power cut. */
  crash(): void {
    this.#process?.kill();
    this.#network?.crash();
    this.#process = null;
    this.#disk.crash();
  }

  /** Does not resolve if the process dies before. */
  async #run(process: SimProcess, random: SeededRandom): Promise<void> {
    const { fabric, peers, onUp } = this.#parts;
    const { id } = this;
    const ports = { clock: process, timers: process, random };
    const network = new SimNetwork({ fabric, process, nodeId: id, addr: addressOf(id), maxInFlight: 1000 });
    this.#network = network;
    const state = this.#watched(memoryStateMachine(ports), process);
    const node = await new ConsensusNodeBuilder<Request, Response>(id, addressOf(id))
      .withConfig(CONFIG)
      .withPorts(ports)
      .buildWith(this.#disk.openStores(process), state, network);
    await node.bootstrapIfNeeded({ peers });
    onUp({ id, process, state, keys: coordinate(node, state, { ...ports, keptRevisions: KEPT_REVISIONS }) });
  }

  #watched(state: CoordinationStateMachine, process: SimProcess): CoordinationStateMachine {
    const apply = state.apply.bind(state);
    const watchedApply: typeof apply = async (entries) => {
      const responses = await apply(entries);
      for (const [position, entry] of entries.entries()) {
        // A cast: this state machine never throws for one request alone.
        if (process.isAlive) {
          this.#parts.onApplied(entry, responses[position] as Response | undefined);
        }
      }
      return responses;
    };
    return Object.assign(state, { apply: watchedApply });
  }
}
