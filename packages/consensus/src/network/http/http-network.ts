/** This side of the network over HTTP calls; `raftService` answers it. */
import { UnreachableError } from '../../base/errors.ts';
import type {
  HandshakeOptions,
  HandshakeResponse,
  InboundHandler,
  Network,
  NetworkSettings,
  Peer,
  PeerConnection,
  PeerEvents,
} from '../../ports/network.ts';
import { greet } from './handshake.ts';
import { HttpConnection } from './http-connection.ts';
import { upgrade } from './open-stream.ts';
import { type HttpNetworkConfig, type HttpNetworkOptions, resolveNetworkOptions } from './options.ts';
import { addressProblem } from './peer-address.ts';

/**
 * Talks to peers over one upgraded HTTP connection each.
 *
 * ```ts
 * const network = new HttpNetwork({ authToken: () => readFileSync(tokenFile, 'utf8').trim() });
 * const secure = new HttpNetwork({ tls: { ca, cert, key } });
 * ```
 */
export class HttpNetwork implements Network {
  readonly #options: HttpNetworkOptions;
  #config: HttpNetworkConfig;
  readonly #connections = new Set<HttpConnection>();
  readonly #closing = new AbortController();
  #inbound: InboundHandler | null = null;

  /** @throws ConfigError naming every option that is wrong */
  constructor(options: HttpNetworkOptions = {}) {
    this.#options = options;
    this.#config = resolveNetworkOptions(options);
  }

  /** Takes over the timeouts and sizes of the node's configuration, where its own options name none. */
  async open(inbound: InboundHandler, settings: Partial<NetworkSettings> = {}): Promise<void> {
    this.#inbound = inbound;
    this.#config = resolveNetworkOptions(this.#options, settings);
  }

  connect(peer: Peer, events: PeerEvents): PeerConnection {
    const inbound = this.#opened();
    const line = { peer, events, config: this.#config, identity: () => inbound.identity() };
    const connection = new HttpConnection(line, () => this.#connections.delete(connection));
    this.#connections.add(connection);
    return connection;
  }

  addressProblem(address: string): string | null {
    return addressProblem(address);
  }

  async handshake(addr: string, options: HandshakeOptions): Promise<HandshakeResponse> {
    const signal = AbortSignal.any([options.signal, this.#closing.signal]);
    const { clusterName } = this.#opened().identity();
    const attempt = { config: this.#config, addr, expected: { clusterName, nodeId: null }, signal };
    const introduction = await greet(attempt, options.caller ?? null);
    // Streams must get there too, and from here on it is known who must prove to be there.
    const { socket } = await upgrade({ ...attempt, expected: { clusterName, nodeId: introduction.nodeId } }, null);
    socket.destroy();
    return introduction;
  }

  async close(): Promise<void> {
    this.#closing.abort(new UnreachableError('any peer', 'the network was closed'));
    for (const connection of this.#connections) {
      connection.close();
    }
  }

  #opened(): InboundHandler {
    if (this.#inbound === null) {
      throw new TypeError('the network is used before open()');
    }
    return this.#inbound;
  }
}
