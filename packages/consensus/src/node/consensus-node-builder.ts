/** Puts a node together. */

import type { ConsensusConfig } from '../config.ts';
import type { NodeId } from '../core/ids.ts';
import type { StartProgress } from '../engine/start-progress.ts';
import type { NodePorts } from '../ports/clock.ts';
import type { Codec } from '../ports/codec.ts';
import type { Network } from '../ports/network.ts';
import type { NodeStorage } from '../ports/node-storage.ts';
import type { StateMachine } from '../ports/state-machine.ts';
import type { Logger, Observer } from '../ports/telemetry.ts';
import { ConsensusNode } from './consensus-node.ts';
import { Raft } from './raft.ts';
import { startRuntime } from './raft-options.ts';

interface Parts<Request, Response> extends NodePorts {
  readonly config?: Partial<ConsensusConfig>;
  readonly codec?: Codec<Request, Response>;
  readonly logger?: Logger;
  readonly observer?: Observer;
  readonly onStartProgress?: (progress: StartProgress) => void;
}

/**
 * Each `with...` may be called once or not at all, in any order; nothing is checked or opened before `buildWith`.
 *
 * ```ts
 * const node = await new ConsensusNodeBuilder<Request, Response>(1, '127.0.0.1:9000')
 *   .withConfig({ clusterName: 'demo' })
 *   .buildWith(new MemStorage(), stateMachine, new HttpNetwork());
 * ```
 */
export class ConsensusNodeBuilder<Request = unknown, Response = unknown> {
  readonly #nodeId: NodeId;
  readonly #address: string;
  #parts: Parts<Request, Response> = {};

  /**
   * `nodeId`: a positive safe integer that no other node has, the same at every start.
   * `address`: `host:port` under which the peers reach this node.
   */
  constructor(nodeId: NodeId, address: string) {
    this.#nodeId = nodeId;
    this.#address = address;
  }

  /** Fields that differ from `DEFAULT_CONFIG`. A further call adds to the one before. */
  withConfig(config: Partial<ConsensusConfig>): this {
    return this.#with({ config: { ...this.#parts.config, ...config } });
  }

  /** How requests and responses become bytes. Default: `msgpackCodec()`. All nodes must use the same. */
  withCodec(codec: Codec<Request, Response>): this {
    return this.#with({ codec });
  }

  /** Default: silent. */
  withLogger(logger: Logger): this {
    return this.#with({ logger });
  }

  /** Receives measurements. Default: none. */
  withObserver(observer: Observer): this {
    return this.#with({ observer });
  }

  /**
   * Called about once a second while `buildWith` restores the state, for whoever asks how far the node is. Starts that
   * take no second tell nothing.
   */
  withStartProgress(onStartProgress: (progress: StartProgress) => void): this {
    return this.#with({ onStartProgress });
  }

  /** Clock, timers and randomness of one's own, for simulations. */
  withPorts(ports: NodePorts): this {
    return this.#with(ports);
  }

  /**
   * Checks everything, opens the stores and starts the node. The node closes storage, state machine and network when it
   * stops, or when it can't be started.
   *
   * `storage`: this node's log and snapshots, as one thing: what `openDurableStorage` resolves with, a `MemStorage`, or
   * `{ logStore, snapshotStore }` of your own. The types of requests and responses are those of the state machine.
   * @throws ConfigError listing every problem of id, address, storage and configuration
   * @throws CorruptionError, IdentityError, StorageError
   */
  async buildWith<OwnRequest extends Request, OwnResponse extends Response, View>(
    storage: NodeStorage,
    stateMachine: StateMachine<OwnRequest, OwnResponse, View>,
    network: Network,
  ): Promise<ConsensusNode<OwnRequest, OwnResponse, View>> {
    const runtime = await startRuntime({
      ...this.#parts,
      nodeId: this.#nodeId,
      address: this.#address,
      storage,
      stateMachine,
      network,
    });
    return new ConsensusNode(new Raft(runtime));
  }

  #with(parts: Parts<Request, Response>): this {
    this.#parts = { ...this.#parts, ...parts };
    return this;
  }
}
