/** The clients of a test cluster. Each runs in a simulated process on a machine of its own. */

import { type ClientOptions, ConsensusClient } from 'zlayer-consensus/client';
import type { SeededRandom } from '../seeded-random.ts';
import { SimTransport } from '../simulated/network/sim-transport.ts';
import { addressOf, type VirtualNetwork } from '../simulated/network/virtual-network.ts';
import { SimProcess } from '../simulated/time/sim-process.ts';

export interface TestClientsDeps extends Pick<ClientOptions, 'endpoints' | 'clusterName'> {
  readonly network: VirtualNetwork;
  readonly random: SeededRandom;
  /** Called after each callback of a client's process. */
  readonly onSettled: () => void;
}

/** The machines of clients have this ID and higher ones. */
const FIRST_MACHINE = 1_000_000;
const IN_FLIGHT_MAX = 1000;

export class TestClients {
  readonly #deps: TestClientsDeps;
  readonly #processes: SimProcess[] = [];

  constructor(deps: TestClientsDeps) {
    this.#deps = deps;
  }

  create<Request, Response>(options: Pick<ClientOptions, 'timeoutMs'>): ConsensusClient<Request, Response> {
    const { network, random, onSettled, ...cluster } = this.#deps;
    const nodeId = FIRST_MACHINE + this.#processes.length;
    const process = new SimProcess({ timeline: network.timeline, onSettled, startMs: 0, rate: 1, wallOffsetMs: 0 });
    this.#processes.push(process);
    return new ConsensusClient({
      ...cluster,
      ...options,
      network: new SimTransport({ network, process, nodeId, addr: addressOf(nodeId), maxInFlight: IN_FLIGHT_MAX }),
      clock: process,
      timers: process,
      random: random.fork(nodeId),
    });
  }

  killAll(): void {
    for (const process of this.#processes) {
      process.kill();
    }
  }
}
