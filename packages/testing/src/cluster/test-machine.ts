/** A machine of a test cluster: it has a disk, and a process that runs a node or does not. */
import { type ConsensusConfig, type ConsensusNode, ConsensusNodeBuilder, type NodeId } from 'zlayer-consensus';
import { MemStateMachine, type MemStateMachineOptions } from 'zlayer-consensus/storage/memory';
import type { SeededRandom } from '../seeded-random.ts';
import { SimDisk } from '../simulated/disk/sim-disk.ts';
import { addressOf } from '../simulated/network/addresses.ts';
import type { SimFabric } from '../simulated/network/sim-fabric.ts';
import { SimNetwork } from '../simulated/network/sim-network.ts';
import { SimProcess } from '../simulated/time/sim-process.ts';

export interface TestMachineParts<State, Request, Response> {
  readonly fabric: SimFabric;
  readonly random: SeededRandom;
  readonly config: Partial<ConsensusConfig>;
  readonly stateMachine: MemStateMachineOptions<State, Request, Response>;
  /** After each callback of the process. */
  readonly onSettled: () => void;
}

/** What is gone when the process dies. */
interface Life<State, Request, Response> {
  readonly process: SimProcess;
  readonly network: SimNetwork;
  readonly stateMachine: MemStateMachine<State, Request, Response>;
  /** `null` while it starts. */
  node: ConsensusNode<Request, Response, State> | null;
}

const SYNC_MAX_MS = 2;
const IN_FLIGHT_MAX = 1000;

export class TestMachine<State, Request, Response> {
  readonly id: NodeId;
  readonly #parts: TestMachineParts<State, Request, Response>;
  #disk: SimDisk;
  #hasLostData = false;
  #lives = 0;
  #skippedMs = 0;
  #isAccepting = false;
  #life: Life<State, Request, Response> | null = null;

  constructor(id: NodeId, parts: TestMachineParts<State, Request, Response>) {
    this.id = id;
    this.#parts = parts;
    this.#disk = this.#newDisk();
  }

  get address(): string {
    return addressOf(this.id);
  }

  /** Did it have another disk, and no process since? */
  get hasLostData(): boolean {
    return this.#hasLostData;
  }

  get hasProcess(): boolean {
    return this.#life !== null;
  }

  /** `null` when no process runs, or when it has not opened its stores yet. */
  get node(): ConsensusNode<Request, Response, State> | null {
    return this.#life?.node ?? null;
  }

  get stateMachine(): MemStateMachine<State, Request, Response> | null {
    return this.#life?.stateMachine ?? null;
  }

  /** Starts a process with what the disk holds. It never resolves if that dies before. */
  async start(): Promise<ConsensusNode<Request, Response, State>> {
    const { fabric, random, config, stateMachine: options, onSettled } = this.#parts;
    this.#lives += 1;
    this.#hasLostData = false;
    const process = new SimProcess({
      timeline: fabric.timeline,
      onSettled: () => {
        this.#acceptSkippedTime();
        onSettled();
      },
      startMs: 0,
      rate: 1,
      wallOffsetMs: this.#skippedMs,
    });
    const place = { nodeId: this.id, addr: this.address };
    const network = new SimNetwork({ fabric, process, ...place, maxInFlight: IN_FLIGHT_MAX });
    const stateMachine = new MemStateMachine({ ...options, guardsQueries: true, clock: process, timers: process });
    const life: Life<State, Request, Response> = { process, network, stateMachine, node: null };
    this.#life = life;
    life.node = await new ConsensusNodeBuilder(this.id, this.address)
      .withConfig(config)
      .withPorts({ clock: process, timers: process, random: random.fork(`life-${this.#lives}`) })
      .buildWith(this.#disk.openStores(process), stateMachine, network);
    return life.node;
  }

  /** The process is gone from one moment to the next, and with it what it had not synced. */
  crash(): void {
    this.#life?.process.kill();
    this.#life?.network.crash();
    this.#life = null;
    this.#isAccepting = false;
    this.#disk.crash();
  }

  /** The wall clock jumps ahead. */
  skip(ms: number): void {
    this.#skippedMs += ms;
    this.#life?.process.jumpWallClock(ms);
  }

  /** An empty disk takes the place of the one it had. Only while no process runs. */
  loseDisk(): void {
    this.#disk = this.#newDisk();
    this.#hasLostData = true;
  }

  /** A leader holds back a jump of the wall clocks. Here every jump is intended, so the machine accepts it. */
  #acceptSkippedTime(): void {
    const { node } = this;
    if (this.#skippedMs === 0 || this.#isAccepting || node?.isLeader() !== true) {
      return;
    }
    if (node.health().reasons.some(({ code }) => code === 'CLOCK_SKEW')) {
      this.#isAccepting = true;
      // If this node stops leading, the next leader reports the jump again.
      void Promise.allSettled([node.acceptClockJump()]).then(() => {
        this.#isAccepting = false;
      });
    }
  }

  #newDisk(): SimDisk {
    return new SimDisk({ random: this.#parts.random.fork(`disk-${this.#lives}`), syncMaxMs: SYNC_MAX_MS });
  }
}
