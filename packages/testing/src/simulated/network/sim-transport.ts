/** The `Network` port of one process of a simulated node. */

import { type NodeId, PeerRefusedError, UnreachableError } from 'zlayer-consensus';
import type {
  HandshakeOptions,
  HandshakeResponse,
  InboundHandler,
  Network,
  Peer,
  PeerConnection,
  PeerEvents,
} from 'zlayer-consensus/ports';
import type { SimProcess } from '../time/sim-process.ts';
import { exchange } from './exchange.ts';
import { SimConnection } from './sim-connection.ts';
import { machineAt, SimEndpoint, type VirtualNetwork } from './virtual-network.ts';

export interface SimTransportDeps {
  readonly network: VirtualNetwork;
  readonly process: SimProcess;
  readonly nodeId: NodeId;
  readonly addr: string;
  readonly maxInFlight: number;
}

export class SimTransport implements Network {
  readonly #deps: SimTransportDeps;
  readonly #closing = new AbortController();
  #endpoint: SimEndpoint | null = null;

  constructor(deps: SimTransportDeps) {
    this.#deps = deps;
  }

  async open(inbound: InboundHandler): Promise<void> {
    const { network, process } = this.#deps;
    this.#endpoint = new SimEndpoint(this.#deps, process, inbound);
    network.register(this.#endpoint);
  }

  connect(peer: Peer, events: PeerEvents): PeerConnection {
    const { network, maxInFlight } = this.#deps;
    return new SimConnection({ network, own: this.#opened(), peer, events, maxInFlight });
  }

  addressProblem(address: string): string | null {
    return machineAt(address) === null ? 'must be the address of a simulated machine' : null;
  }

  async handshake(addr: string, { signal, caller }: HandshakeOptions): Promise<HandshakeResponse> {
    const { network } = this.#deps;
    const nodeId = machineAt(addr);
    if (nodeId === null) {
      throw new UnreachableError(addr, 'there is no such machine');
    }
    const work = async ({ inbound }: SimEndpoint, left: AbortSignal): Promise<HandshakeResponse> => {
      if (caller !== undefined) {
        await inbound.callBack(caller, { signal: left });
      }
      return inbound.handshakeResponse();
    };
    const closing = this.#closing.signal;
    try {
      return await exchange({ network, own: this.#opened(), to: { nodeId, addr }, signal, closing, work });
    } catch (error) {
      signal.throwIfAborted();
      const isDefinite = error instanceof UnreachableError || error instanceof PeerRefusedError;
      throw isDefinite ? error : new UnreachableError(addr, 'the connection broke', error);
    }
  }

  async close(): Promise<void> {
    this.#endpoint?.close();
  }

  /** Breaks all connections because the process has died. */
  crash(): void {
    this.#endpoint?.close();
  }

  #opened(): SimEndpoint {
    if (this.#endpoint === null) {
      throw new TypeError('the network is used before open()');
    }
    return this.#endpoint;
  }
}
