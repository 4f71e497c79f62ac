/** The in-process network for tests, demos and simulations: a hub, and the `Network` that it gives each node. */
import { UnreachableError } from '../../../base/errors.ts';
import type {
  HandshakeOptions,
  HandshakeResponse,
  InboundHandler,
  Network,
  Peer,
  PeerConnection,
  PeerEvents,
} from '../../../base/ports/network.ts';
import { MemConnection } from './mem-connection.ts';
import { MemEndpoint, MemRouter, noNodeError, PendingCalls } from './mem-router.ts';

/**
 * Connects the nodes of one cluster within a process. `network(addr)` creates the `Network` of each node.
 *
 * A message is passed by reference to the other node's handler before `send` returns, with no encoding and no timers.
 * Links can be cut. For delays, loss and other faults, use `FaultHub` from `zlayer-consensus-testing`.
 *
 * @example
 * ```ts
 * const hub = new MemHub();
 * const node1 = hub.network('n1:1');
 * const node2 = hub.network('n2:1');
 * hub.cut('n1:1', 'n2:1');
 * hub.heal();
 * ```
 */
export class MemHub {
  /** @hidden `FaultHub` replaces the router. */
  protected readonly router: MemRouter = new MemRouter();

  /**
   * Creates the network of one node. A restarted node needs a new network, after its old one was closed.
   * @param addr Any string that is unique within the hub.
   */
  network(addr: string): MemNetwork {
    return new MemNetwork(this.router, addr);
  }

  /** Cuts all links to and from an address. Senders get an `UNREACHABLE` error immediately. */
  isolate(addr: string): void {
    this.router.isolate(addr);
  }

  /**
   * Cuts the link between two addresses, or only from `from` to `to` with `oneWay`. Senders get an error immediately.
   */
  cut(from: string, to: string, options: { readonly oneWay?: boolean } = {}): void {
    this.router.cut(from, to);
    if (options.oneWay !== true) {
      this.router.cut(to, from);
    }
  }

  /** Ends all faults or, with `addr`, only those of that address. */
  heal(addr?: string): void {
    if (addr === undefined) {
      this.router.healAll();
    } else {
      this.router.healAddr(addr);
    }
  }
}

/** The `Network` of one node on a `MemHub`. Create it with `MemHub.network`. */
export class MemNetwork implements Network {
  /** The address at which the other nodes of the hub reach this node. */
  readonly addr: string;
  readonly #router: MemRouter;
  readonly #connections = new Set<MemConnection>();
  #isClosed = false;
  readonly #calls = new PendingCalls();
  #endpoint: MemEndpoint | null = null;

  /** @internal Use `MemHub.network`. */
  constructor(router: MemRouter, addr: string) {
    this.#router = router;
    this.addr = addr;
  }

  /** @throws ConfigError (`CONFIG`) if another open network of the hub has this address */
  async open(inbound: InboundHandler): Promise<void> {
    const endpoint = new MemEndpoint(this.addr, inbound);
    this.#router.register(endpoint);
    this.#endpoint = endpoint;
  }

  connect(peer: Peer, events: PeerEvents): PeerConnection {
    const connection = new MemConnection({
      router: this.#router,
      own: this.#opened(),
      peer,
      events,
      onClose: () => this.#connections.delete(connection),
    });
    this.#connections.add(connection);
    if (this.#isClosed) {
      connection.close();
    }
    return connection;
  }

  /** Every string is a valid address. */
  addressProblem(): null {
    return null;
  }

  async handshake(addr: string, options: HandshakeOptions): Promise<HandshakeResponse> {
    const own = this.#opened();
    return await this.#calls.run(this.#requestHandshake(own, addr, options), options.signal);
  }

  async close(): Promise<void> {
    if (this.#endpoint === null) {
      return;
    }
    this.#isClosed = true;
    this.#router.unregister(this.#endpoint);
    this.#endpoint.close();
    this.#calls.failAll(new UnreachableError(this.addr, 'its network was closed'));
    for (const connection of [...this.#connections]) {
      connection.close();
    }
  }

  async #requestHandshake(
    own: MemEndpoint,
    addr: string,
    { signal, caller }: HandshakeOptions,
  ): Promise<HandshakeResponse> {
    await this.#router.transmit({ from: own.addr, to: addr, bytes: 0, signal });
    const target = this.#router.find(addr);
    if (target === null) {
      throw noNodeError(addr);
    }
    if (caller !== undefined) {
      await target.inbound.callBack(caller, { signal });
    }
    const response = target.inbound.handshakeResponse();
    await this.#router.transmit({ from: addr, to: own.addr, bytes: 0, signal });
    return response;
  }

  #opened(): MemEndpoint {
    if (this.#endpoint === null) {
      throw new TypeError('the network is used before open()');
    }
    return this.#endpoint;
  }
}
