/** The replicated keys on a node. */
import type { CallOptions, ConsensusNode, NodePorts, ReadOptions } from 'zlayer-consensus';
import type { RangeRequest, Request, Response } from '../core/requests.ts';
import { LeaseClock } from '../lease/lease-clock.ts';
import { Renewals } from '../lease/renewals.ts';
import type { CoordinationStateMachine } from '../state-machine/coordination-state-machine.ts';
import { type Ports, SYSTEM_PORTS } from '../system/system-ports.ts';
import { compactNowAndThen } from './compactor.ts';
import { Config, type ConfigSchema, parserOf } from './config.ts';
import { Keys } from './keys.ts';
import { LockQueues } from './lock-queues.ts';
import { nextChange } from './next-change.ts';
import { trackFreshness } from './node-freshness.ts';
import { type ClientCall, leadersClock, serveClients } from './serve-clients.ts';

export interface CoordinateOptions extends NodePorts {
  /**
   * How many old revisions stay for watches that are slow or begin in the past. Default 10,000; `Infinity` leaves it to the
   * application to propose compactions. The same on all nodes.
   */
  readonly keptRevisions?: number | undefined;
}

const KEPT_REVISIONS = 10_000;

/**
 * To be called once on every node, with the state machine it was built with: whichever leads has to end the leases whose
 * holders are gone, and give up old revisions.
 *
 * @example
 * ```ts
 * const keys = coordinate(node, state);
 * await keys.lock('nightly report', {}, async ({ token, signal }) => await writeReport({ token, signal }));
 * ```
 */
export function coordinate(
  node: ConsensusNode<Request, Response>,
  state: CoordinationStateMachine,
  options: CoordinateOptions = {},
): Coordination {
  const { clock = SYSTEM_PORTS.clock, timers = SYSTEM_PORTS.timers, random = SYSTEM_PORTS.random } = options;
  compactNowAndThen({ node, state, timers, keptRevisions: options.keptRevisions ?? KEPT_REVISIONS });
  return new Coordination(node, state, { clock, timers, random });
}

/** Made by `coordinate`. */
export class Coordination extends Keys {
  /** For its health, its members and its end. */
  readonly node: ConsensusNode<Request, Response>;
  readonly #state: CoordinationStateMachine;
  readonly #ports: Ports;
  readonly #renewals: Renewals;

  /** @internal Use `coordinate`. */
  constructor(node: ConsensusNode<Request, Response>, state: CoordinationStateMachine, ports: Ports) {
    const leaseClock = new LeaseClock({ ...ports, node, state });
    const queues = new LockQueues(state);
    const access = {
      renewals: new Renewals({ ...ports, node, leaseClock: leadersClock({ node, leaseClock }) }),
      queues,
      freshness: trackFreshness(node, ports),
      propose: node.propose.bind(node),
      range: (request: RangeRequest, options?: ReadOptions) => node.read(() => state.range(request), options),
      look: (request: RangeRequest) => state.range(request),
      watch: state.watch.bind(state),
    };
    super(access, ports);
    this.node = node;
    this.#state = state;
    this.#ports = ports;
    this.#renewals = access.renewals;
    serveClients({ ...ports, node, state, queues, leaseClock });
  }

  /**
   * Stops the node, after it has given back what it holds: signals are aborted, tasks have 10 seconds to end, and others
   * take over at once. With `node.shutdown()` alone they wait until the leases are over.
   */
  async shutdown(): Promise<void> {
    await this.holdings.end(this.#ports);
    await this.node.shutdown();
  }

  /** How long a lease has until it ends unless it is renewed, ms, by the leader's clock; `null` if there is none. */
  leaseLeftMs(lease: bigint, options?: CallOptions): Promise<number | null> {
    return this.node.call({ type: 'lease-left', lease } satisfies ClientCall, options);
  }

  /**
   * For a gateway: lets the time of somebody else's lease begin anew, without an entry. Resolves with whether it was
   * still there; rejects when nobody could tell within about `timeoutMs`.
   */
  renewLease(lease: bigint, timeoutMs: number): Promise<boolean> {
    return this.#renewals.renew(lease, timeoutMs);
  }

  /**
   * A value that is always current, for settings: `config.value` costs next to nothing and never waits. When the node has
   * stopped, it is what was read last. Resolves when this node has all that was written before. Make it once: it follows
   * its key for as long as the node runs.
   */
  async config<T>(key: string, schema: ConfigSchema<T>, options?: CallOptions): Promise<Config<T>> {
    const parse = parserOf(schema);
    await this.node.ensureLinearizable(options);
    const state = this.#state;
    const request = { type: 'range', key: Buffer.from(key) } as const;
    const config = new Config({
      newestRevision: () => state.newestRevision,
      read: () => state.range(request).keyValues[0],
      readAt: (revision) =>
        revision < state.revisions.oldest ? null : state.range({ ...request, revision }).keyValues[0],
      parse,
      freshness: () => this.freshness(),
    });
    const follow = async (): Promise<never> => {
      for (;;) {
        await nextChange(state, { key: request.key }, {});
        config.refresh();
      }
    };
    // It ends with the node, which `error` reports. `value` reads the state itself, and throws if that fails.
    follow().catch(() => undefined);
    return config;
  }
}
