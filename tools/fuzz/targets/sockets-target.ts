/** Attacks the ports of a real cluster. The cluster must keep serving, and apply only what its client wrote. */

import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import type { ConsensusNode } from '../../../packages/consensus/src/node/consensus-node.ts';
import { startNode } from '../../../packages/consensus/src/start/start-node.ts';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { recordCluster } from '../recording/record-cluster.ts';
import { Finding, type FuzzTarget } from '../run/target.ts';
import { attack, requestHandshake, type Victim } from './attack.ts';
import { hostileFrames } from './hostile-frames.ts';

/** Short timeouts, because the attack causes frequent elections. */
const CONFIG = { heartbeatIntervalMs: 50, electionTimeoutMinMs: 200, electionTimeoutMaxMs: 400 };

const WRITE_MS = 5000;

/** Three nodes on loopback HTTP, and a client that writes only numbers. */
class TargetCluster {
  readonly all: readonly Victim[];
  readonly #nodes: readonly ConsensusNode<unknown, null>[];
  readonly #foreign: unknown[];
  #written = 0;

  static async start(): Promise<TargetCluster> {
    const peers = await freeAddresses(3);
    const foreign: unknown[] = [];
    const nodes = await Promise.all(
      peers.map((address, position) =>
        startNode<Set<number>, unknown, null>({
          id: position + 1,
          address,
          peers,
          directory: null,
          initialState: () => new Set(),
          apply: (written, request) => {
            if (typeof request === 'number') {
              written.add(request);
            } else {
              foreign.push(request);
            }
            return null;
          },
          config: CONFIG,
          logger: SILENT,
        }),
      ),
    );
    const all = await Promise.all(
      peers.map(async (addr) => ({ target: { addr }, handshake: await requestHandshake({ addr }) })),
    );
    return new TargetCluster(all, nodes, foreign);
  }

  private constructor(all: readonly Victim[], nodes: readonly ConsensusNode<unknown, null>[], foreign: unknown[]) {
    this.all = all;
    this.#nodes = nodes;
    this.#foreign = foreign;
  }

  /** @throws Finding if a node has stopped, or applied a request that the client did not write */
  check(bytes: Uint8Array): void {
    for (const { nodeId, raft } of this.#nodes) {
      if (raft.shutdownSignal.aborted) {
        throw new Finding(
          `node ${nodeId} stopped: ${String(raft.shutdownSignal.reason)}`,
          bytes,
          raft.shutdownSignal.reason,
        );
      }
    }
    if (this.#foreign.length > 0) {
      throw new Finding(`applied a request that no client wrote: ${JSON.stringify(this.#foreign[0])}`, bytes);
    }
  }

  /** Retries until a write succeeds. A hostile frame with a higher term deposes the leader, so attempts may fail. */
  async write(through: number): Promise<void> {
    const node = this.#nodes[through % this.#nodes.length];
    for (;;) {
      this.#written += 1;
      try {
        await node?.propose(this.#written, { timeoutMs: WRITE_MS });
        return;
      } catch (error) {
        if (!ConsensusError.is(error) || error.code === 'FATAL') {
          throw error;
        }
      }
    }
  }
}

const ignore = (): void => undefined;
const SILENT = { debug: ignore, info: ignore, warn: ignore, error: ignore };

/** The number of frames per stream. */
const COUNTS = [1, 3, 10, 200];

/** The probability of a client write after each stream. */
const WRITE_SHARE = 0.1;

export const target: FuzzTarget = {
  async prepare(seed) {
    const [recording, cluster] = await Promise.all([recordCluster(seed), TargetCluster.start()]);
    return async (random) => {
      const victim = random.pick(cluster.all);
      const bytes = hostileFrames(recording, random, random.pick(COUNTS));
      const outcome = await attack(victim, bytes, random);
      cluster.check(bytes);
      if (random.chance(WRITE_SHARE)) {
        await cluster.write(random.below(3));
      }
      return outcome;
    };
  },
};
