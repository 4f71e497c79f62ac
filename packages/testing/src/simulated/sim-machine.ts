/** A simulated machine: a disk, a clock, an address and at most one process. */

import { ConsensusNodeBuilder, type NodeId } from 'zlayer-consensus';
import type { Random } from 'zlayer-consensus/ports';
import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import type { SimDisk } from './disk/sim-disk.ts';
import { SimTransport, type SimTransportDeps } from './network/sim-transport.ts';
import { addressOf, type VirtualNetwork } from './network/virtual-network.ts';
import { SimProcess, type SimProcessDeps } from './time/sim-process.ts';

export interface SpawnOptions extends Partial<Omit<SimProcessDeps, 'timeline'>> {
  readonly addr?: string;
  readonly maxInFlight?: number;
  readonly makeTransport?: ((deps: SimTransportDeps) => SimTransport) | undefined;
}

/** A process and its end of the network. */
export interface Spawned {
  readonly process: SimProcess;
  readonly transport: SimTransport;
  /** Returns the builder of a node that runs in this process, and logs nothing. */
  readonly builder: <Request, Response>(random: Random) => ConsensusNodeBuilder<Request, Response>;
}

/** Starts a process. By default, its clocks are exact. */
export function spawn(network: VirtualNetwork, nodeId: NodeId, options: SpawnOptions = {}): Spawned {
  const { addr = addressOf(nodeId), maxInFlight = 1000, makeTransport, ...own } = options;
  const defaults = { onSettled: () => undefined, startMs: 0, rate: 1, wallOffsetMs: 0 };
  const process = new SimProcess({ timeline: network.timeline, ...defaults, ...own });
  const deps = { network, process, nodeId, addr, maxInFlight };
  return {
    process,
    transport: makeTransport?.(deps) ?? new SimTransport(deps),
    builder: <Request, Response>(random: Random) =>
      new ConsensusNodeBuilder<Request, Response>(nodeId, addr)
        .withPorts({ clock: process, timers: process, random })
        .withLogger(SILENT_LOGGER),
  };
}

/** A subclass starts its node in the process that `boot` returns. The clock's rate and error outlast a process. */
export class SimMachine<State = never> {
  readonly id: NodeId;
  /** Replace it only while no process is running. */
  simDisk: SimDisk<State>;
  /** The number of processes that have been started. */
  incarnation = 0;
  /** The port of the next process. */
  port = 1;
  readonly #network: VirtualNetwork;
  readonly #clock = { rate: 1, wallOffsetMs: 0 };
  #spawned: Spawned | null = null;

  constructor(id: NodeId, network: VirtualNetwork, simDisk: SimDisk<State>) {
    this.id = id;
    this.#network = network;
    this.simDisk = simDisk;
  }

  get address(): string {
    return addressOf(this.id, this.port);
  }

  /** `null` while the machine is down. */
  get process(): SimProcess | null {
    return this.#spawned?.process ?? null;
  }

  /** How far the wall clock is ahead of the true time. */
  get wallOffsetMs(): number {
    return this.#clock.wallOffsetMs;
  }

  setClockRate(rate: number): void {
    this.#clock.rate = rate;
    this.process?.setRate(rate);
  }

  jumpWallClock(ms: number): void {
    this.#clock.wallOffsetMs += ms;
    this.process?.jumpWallClock(ms);
  }

  protected boot(options: SpawnOptions = {}): Spawned {
    this.incarnation += 1;
    this.#spawned = spawn(this.#network, this.id, { addr: this.address, ...this.#clock, ...options });
    return this.#spawned;
  }

  /** Ends the process at once. A power cut may lose writes that were not synced. */
  kill(mayCutPower: boolean = true): void {
    this.#spawned?.process.kill();
    this.#spawned?.transport.crash();
    this.simDisk.crash(mayCutPower);
    this.#spawned = null;
  }
}
