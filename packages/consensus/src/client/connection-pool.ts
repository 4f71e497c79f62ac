/** The connections of a client to the nodes of its cluster. */

import { hasTakenOver } from '../base/cluster-id.ts';
import { NoClusterError, PeerRefusedError, ProtocolError, UnreachableError } from '../base/errors.ts';
import { DEFAULT_CONFIG } from '../config.ts';
import {
  clientId,
  type HandshakeResponse,
  type InboundHandler,
  type LocalIdentity,
  type PeerConnection,
  type PeerEvents,
} from '../ports/network.ts';
import type { ClientParts } from './options.ts';

type LinesParts = Pick<ClientParts, 'network' | 'random' | 'timers' | 'clusterName'>;

/** A client sends only requests, whose answers report any failure. */
const NO_EVENTS: PeerEvents = { onMessage: () => undefined, onUnreachable: () => undefined };

/** The timeout of a handshake. */
const GREETING_MS = 5000;

/** A node that is silent for this long is stopped or cut off, so another is asked. */
const SILENCE_MS = 2000;

export class Lines {
  readonly #parts: LinesParts;
  readonly #open = new Map<string, Promise<PeerConnection>>();
  readonly #closing = new AbortController();
  #isOpened: Promise<void> | null = null;
  /** The cluster is known once a member has named it. */
  #identity: LocalIdentity;

  constructor(parts: LinesParts) {
    const { random, clusterName } = parts;
    this.#parts = parts;
    const instanceId = `client-${random.uniqueId()}`;
    this.#identity = {
      nodeId: clientId(random.next()),
      instanceId,
      startId: instanceId,
      clusterId: null,
      clusterName,
    };
  }

  /**
   * Returns the line to an address, which stays open until dropped. `onMet` gets the node's introduction.
   * @throws UnreachableError, UnauthenticatedError, PeerRefusedError, NoClusterError
   */
  to(address: string, onMet: (introduction: HandshakeResponse) => void): Promise<PeerConnection> {
    const known = this.#open.get(address);
    if (known !== undefined) {
      return known;
    }
    const line = this.#connect(address, onMet);
    this.#open.set(address, line);
    line.catch(() => this.drop(address, line));
    return line;
  }

  /** Fails the line's pending calls. A new line is opened on demand. */
  drop(address: string, line: Promise<PeerConnection>): void {
    if (this.#open.get(address) === line) {
      this.#open.delete(address);
      line.then(
        (connection) => connection.close(),
        () => undefined,
      );
    }
  }

  async close(): Promise<void> {
    this.#closing.abort(new UnreachableError('the cluster', 'the client was closed'));
    for (const [address, line] of this.#open) {
      this.drop(address, line);
    }
    await this.#parts.network.close();
  }

  async #connect(address: string, onMet: (introduction: HandshakeResponse) => void): Promise<PeerConnection> {
    const { network, timers } = this.#parts;
    this.#isOpened ??= network.open(this.#inbound(), { ...DEFAULT_CONFIG, rpcTimeoutMs: SILENCE_MS });
    await this.#isOpened;
    const outOfTime = new AbortController();
    const onTimeout = (): void =>
      outOfTime.abort(new UnreachableError(address, `nobody said who is there within ${GREETING_MS} ms`));
    const timer = timers.setTimer(GREETING_MS, onTimeout);
    try {
      const signal = AbortSignal.any([this.#closing.signal, outOfTime.signal]);
      const introduction = await network.handshake(address, { signal });
      this.#join(address, introduction);
      onMet(introduction);
      const { nodeId, instanceId } = introduction;
      return network.connect({ nodeId, instanceId, addr: address }, NO_EVENTS);
    } finally {
      timer.cancel();
    }
  }

  /** The client sticks to the first cluster it meets, since an address may later lead to another. */
  #join(address: string, { nodeId, clusterId }: HandshakeResponse): void {
    const own = this.#identity.clusterId;
    if (clusterId === null) {
      throw new NoClusterError(nodeId);
    }
    if (own !== null && own !== clusterId && !hasTakenOver(clusterId, own)) {
      throw new PeerRefusedError('cluster', `${address} is part of another cluster (${clusterId}) than ${own}`);
    }
    this.#identity = own === clusterId ? this.#identity : { ...this.#identity, clusterId };
  }

  /** Nobody calls a client. */
  #inbound(): InboundHandler {
    const refuse = (): never => {
      throw new ProtocolError('this is a client, and no node');
    };
    return {
      identity: () => this.#identity,
      handshakeResponse: refuse,
      callBack: async () => refuse(),
      admit: refuse,
      receive: () => undefined,
      request: async () => refuse(),
      undeliverable: refuse,
    };
  }
}
