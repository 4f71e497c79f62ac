/** One machine of a test cluster: a disk and, unless it has crashed, a process that runs a node. */
import { type ConsensusConfig, type ConsensusNode, ConsensusNodeBuilder, type NodeId } from 'zlayer-consensus';
import { MemStateMachine, type MemStateMachineOptions } from 'zlayer-consensus/storage/memory';
import type { SeededRandom } from '../seeded-random.ts';
import { SimDisk } from '../simulated/disk/sim-disk.ts';
import { SimTransport } from '../simulated/network/sim-transport.ts';
import type { VirtualNetwork } from '../simulated/network/virtual-network.ts';
import { addressOf } from '../simulated/network/virtual-network.ts';
import { SimProcess } from '../simulated/time/sim-process.ts';

export interface TestMachineDeps<State, Request, Response> {
  readonly network: VirtualNetwork;
  readonly random: SeededRandom;
  readonly config: Partial<ConsensusConfig>;
  readonly stateMachine: MemStateMachineOptions<State, Request, Response>;
  /** Called after each callback of the process. */
  readonly onSettled: () => void;
}

/** The state that is lost when the process dies. */
interface Incarnation<State, Request, Response> {
  readonly process: SimProcess;
  readonly transport: SimTransport;
  readonly stateMachine: MemStateMachine<State, Request, Response>;
  /** `null` while the node is starting. */
  node: ConsensusNode<Request, Response, State> | null;
}

const SYNC_MAX_MS = 2;
const IN_FLIGHT_MAX = 1000;

export class TestMachine<State, Request, Response> {
  readonly id: NodeId;
  readonly #deps: TestMachineDeps<State, Request, Response>;
  #disk: SimDisk;
  #hasLostData = false;
  #startCount = 0;
  #skippedMs = 0;
  #isAccepting = false;
  #incarnation: Incarnation<State, Request, Response> | null = null;

  constructor(id: NodeId, deps: TestMachineDeps<State, Request, Response>) {
    this.id = id;
    this.#deps = deps;
    this.#disk = this.#newDisk();
  }

  get address(): string {
    return addressOf(this.id);
  }

  /** True if the disk was wiped and no process has been started since. */
  get hasLostData(): boolean {
    return this.#hasLostData;
  }

  get hasProcess(): boolean {
    return this.#incarnation !== null;
  }

  /** `null` if no process is running, or if the node has not opened its stores yet. */
  get node(): ConsensusNode<Request, Response, State> | null {
    return this.#incarnation?.node ?? null;
  }

  get stateMachine(): MemStateMachine<State, Request, Response> | null {
    return this.#incarnation?.stateMachine ?? null;
  }

  /** Starts a process from the data on disk. The promise never settles if the process crashes during startup. */
  async start(): Promise<ConsensusNode<Request, Response, State>> {
    const { network, random, config, stateMachine: options, onSettled } = this.#deps;
    this.#startCount += 1;
    this.#hasLostData = false;
    const process = new SimProcess({
      timeline: network.timeline,
      onSettled: () => {
        this.#acceptSkippedTime();
        onSettled();
      },
      startMs: 0,
      rate: 1,
      wallOffsetMs: this.#skippedMs,
    });
    const identity = { nodeId: this.id, addr: this.address };
    const transport = new SimTransport({ network, process, ...identity, maxInFlight: IN_FLIGHT_MAX });
    const stateMachine = new MemStateMachine({ ...options, guardsQueries: true, clock: process, timers: process });
    const incarnation: Incarnation<State, Request, Response> = { process, transport, stateMachine, node: null };
    this.#incarnation = incarnation;
    incarnation.node = await new ConsensusNodeBuilder(this.id, this.address)
      .withConfig(config)
      .withPorts({ clock: process, timers: process, random: random.fork(`life-${this.#startCount}`) })
      .buildWith(this.#disk.openStores(process), stateMachine, transport);
    return incarnation.node;
  }

  /** Kills the process immediately. Unsynced writes may be lost. */
  crash(): void {
    this.#incarnation?.process.kill();
    this.#incarnation?.transport.crash();
    this.#incarnation = null;
    this.#isAccepting = false;
    this.#disk.crash();
  }

  /** Makes the wall clock jump forward. */
  skip(ms: number): void {
    this.#skippedMs += ms;
    this.#incarnation?.process.jumpWallClock(ms);
  }

  /** Replaces the disk with an empty one. Call it only while no process is running. */
  loseDisk(): void {
    this.#disk = this.#newDisk();
    this.#hasLostData = true;
  }

  /** A leader delays a wall clock jump until an operator accepts it. Every jump here is intended, so accept it. */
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
    return new SimDisk({ random: this.#deps.random.fork(`disk-${this.#startCount}`), syncMaxMs: SYNC_MAX_MS });
  }
}
