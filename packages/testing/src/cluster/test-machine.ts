/** One machine of a test cluster: a disk and, unless it has crashed, a process that runs a node. */

import { type ConsensusConfig, type ConsensusNode, ConsensusNodeBuilder, type NodeId } from 'zlayer-consensus';
import type { AppInstance, AppOptions } from 'zlayer-consensus/app';
import type { StateMachine } from 'zlayer-consensus/ports';
import { MemStateMachine, type MemStateMachineOptions } from 'zlayer-consensus/storage/memory';
import { ApplyGuard } from 'zlayer-consensus/toolkit';
import type { SeededRandom } from '../seeded-random.ts';
import { SimDisk } from '../simulated/disk/sim-disk.ts';
import { SimTransport } from '../simulated/network/sim-transport.ts';
import type { VirtualNetwork } from '../simulated/network/virtual-network.ts';
import { addressOf } from '../simulated/network/virtual-network.ts';
import { SimProcess } from '../simulated/time/sim-process.ts';

export interface TestMachineDeps<State, Request, Response, Api> {
  readonly network: VirtualNetwork;
  readonly random: SeededRandom;
  readonly config: Partial<ConsensusConfig>;
  readonly state: MemStateMachineOptions<State, Request, Response> | AppOptions<State, Api>;
  /** Receives what the determinism guard finds. */
  readonly onViolation: (error: Error) => void;
  /** Called after each callback of the process. */
  readonly onSettled: () => void;
}

/** The state that is lost when the process dies. */
interface Incarnation<State, Request, Response, Api> {
  readonly process: SimProcess;
  readonly transport: SimTransport;
  readonly stateMachine: StateMachine<unknown, unknown, State>;
  /** `null` while the node is starting. */
  node: (ConsensusNode<Request, Response, State> & Api) | null;
}

const SYNC_MAX_MS = 2;
const IN_FLIGHT_MAX = 1000;

export class TestMachine<State, Request, Response, Api> {
  readonly id: NodeId;
  readonly #deps: TestMachineDeps<State, Request, Response, Api>;
  #disk: SimDisk;
  #hasLostData = false;
  #startCount = 0;
  #skippedMs = 0;
  #isAccepting = false;
  #incarnation: Incarnation<State, Request, Response, Api> | null = null;

  constructor(id: NodeId, deps: TestMachineDeps<State, Request, Response, Api>) {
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
  get node(): (ConsensusNode<Request, Response, State> & Api) | null {
    return this.#incarnation?.node ?? null;
  }

  /** The live state; `undefined` if no process is running. */
  get state(): State | undefined {
    return this.#incarnation?.stateMachine.read?.((state) => state);
  }

  /** Starts a process from the data on disk. The promise never settles if the process crashes during startup. */
  async start(): Promise<ConsensusNode<Request, Response, State> & Api> {
    const { network, random, config, onSettled } = this.#deps;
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
    const { stateMachine, attach } = this.#instantiate(process);
    const incarnation: Incarnation<State, Request, Response, Api> = { process, transport, stateMachine, node: null };
    this.#incarnation = incarnation;
    const node = await new ConsensusNodeBuilder(this.id, this.address)
      .withConfig(config)
      .withPorts({ clock: process, timers: process, random: random.fork(`life-${this.#startCount}`) })
      .buildWith(this.#disk.openStores(process), stateMachine, transport);
    // Safe: the state machine was made from the options, which have these types.
    incarnation.node = attach(node) as ConsensusNode<Request, Response, State> & Api;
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

  #instantiate(process: SimProcess): AppInstance<State, unknown> {
    const { state, onViolation } = this.#deps;
    const guard = new ApplyGuard({ mode: 'strict', clock: process, onViolation });
    const host = { guardsQueries: true, clock: process, timers: process };
    if ('app' in state) {
      return state.app.instantiate({ ...host, guard });
    }
    const apply = guard.wrap(state.apply, { isInMemory: true });
    return {
      stateMachine: new MemStateMachine<State, Request, Response>({ ...state, ...host, apply }),
      attach: (node) => node,
    };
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
