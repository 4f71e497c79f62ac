/** The clients of a test cluster. Each runs in a simulated process on a machine of its own. */

import { type ClientOptions, ConsensusClient } from 'zlayer-consensus/client';
import type { SeededRandom } from '../seeded-random.ts';
import type { VirtualNetwork } from '../simulated/network/virtual-network.ts';
import { spawn } from '../simulated/sim-machine.ts';
import type { SimProcess } from '../simulated/time/sim-process.ts';

export interface TestClientsDeps extends Pick<ClientOptions, 'endpoints' | 'clusterName'> {
  readonly network: VirtualNetwork;
  readonly random: SeededRandom;
  /** Called after each callback of a client's process. */
  readonly onSettled: () => void;
}

/** The machines of clients have this ID and higher ones. */
const FIRST_MACHINE = 1_000_000;

export class TestClients {
  readonly #deps: TestClientsDeps;
  readonly #processes: SimProcess[] = [];

  constructor(deps: TestClientsDeps) {
    this.#deps = deps;
  }

  create<Request, Response>(options: Pick<ClientOptions, 'timeoutMs'>): ConsensusClient<Request, Response> {
    const { network, random, onSettled, ...cluster } = this.#deps;
    const nodeId = FIRST_MACHINE + this.#processes.length;
    const { process, transport } = spawn(network, nodeId, { onSettled });
    this.#processes.push(process);
    return new ConsensusClient({
      ...cluster,
      ...options,
      network: transport,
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
