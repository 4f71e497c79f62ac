/** The connections of a client to the nodes of its cluster. */

import { hasTakenOver, predecessorOf } from '../base/cluster-id.ts';
import { withTimeout } from '../base/deadline.ts';
import { ConsensusError, NoClusterError, PeerRefusedError, ProtocolError, UnreachableError } from '../base/errors.ts';
import {
  clientId,
  type HandshakeResponse,
  type InboundHandler,
  type LocalIdentity,
  type PeerConnection,
  type PeerEvents,
} from '../base/ports/network.ts';
import { withoutCaller } from '../base/system/async-context.ts';
import { encodeRequest, unwrapResponse } from '../codec/rpc/methods.ts';
import type { ClientDeps } from './options.ts';

export interface ConnectionPoolDeps
  extends Pick<ClientDeps, 'network' | 'random' | 'clock' | 'timers' | 'clusterName'> {
  /** Called with the known addresses of the members, after each new connection and after `refreshMembers`. */
  readonly onMembers: (from: string, addresses: readonly string[]) => void;
}

/** Connection events are ignored: a client sends no Raft messages, and each of its calls reports its own failure. */
const NO_EVENTS: PeerEvents = { onMessage: () => undefined, onUnreachable: () => undefined };

const HANDSHAKE_TIMEOUT_MS = 5000;

/** A node that stays silent for this long is considered stopped or partitioned. */
const IDLE_TIMEOUT_MS = 2000;

/** The shortest time between two requests for the members' addresses. */
const MEMBERS_INTERVAL_MS = 1000;

/**
 * The number of consecutive failed requests for the members' addresses after which the client warns. A few failures are
 * normal whenever a node stops.
 */
const MEMBERS_FAILURES_BEFORE_WARNING = 10;

export class ConnectionPool {
  /**
   * The last error from refusing a recovered cluster. A restore or a quorum recovery creates a cluster with a new ID,
   * and the client refuses that cluster unless it is a known successor of the client's own. The error is kept because
   * it may explain why no member is reachable. It is reset to `null` when the client accepts a node.
   */
  refusedRecovery: PeerRefusedError | null = null;
  readonly #deps: ConnectionPoolDeps;
  readonly #connections = new Map<string, Promise<PeerConnection>>();
  readonly #established = new WeakSet<Promise<PeerConnection>>();
  readonly #closing = new AbortController();
  #opening: Promise<void> | null = null;
  /** The identity that this client presents to nodes. Its `clusterId` comes from the first handshake. */
  #identity: LocalIdentity;
  /** The known addresses of the members. Empty if the nodes do not reveal them, or had no membership yet. */
  #members: readonly string[] = [];
  /** The time from which `refreshMembers` may ask again. Infinite if the nodes do not reveal their addresses. */
  #membersDueMs = Number.POSITIVE_INFINITY;
  #membersFailureCount = 0;

  constructor(deps: ConnectionPoolDeps) {
    const { random, clusterName } = deps;
    this.#deps = deps;
    const instanceId = `client-${random.uniqueId()}`;
    this.#identity = { nodeId: clientId(random.next()), instanceId, startId: instanceId, clusterId: null, clusterName };
  }

  /**
   * Returns the connection to an address, opening it if necessary.
   * @throws UnreachableError, UnauthenticatedError, PeerRefusedError, NoClusterError
   */
  get(address: string): Promise<PeerConnection> {
    const known = this.#connections.get(address);
    if (known !== undefined) {
      return known;
    }
    // Connect outside the caller's async context, because the connection serves all later calls too.
    const connecting = withoutCaller(() => this.#connect(address));
    this.#connections.set(address, connecting);
    connecting.then(
      () => this.#established.add(connecting),
      () => this.drop(address, connecting),
    );
    return connecting;
  }

  /**
   * Resolves with true if a node responds at the address. A refusal counts as a response, so that a later call goes to
   * that node and reports the refusal.
   */
  probe(address: string): Promise<boolean> {
    return withoutCaller(() => this.#handshake(address)).then(
      () => true,
      (error: unknown) => ConsensusError.is(error) && error.code !== 'UNREACHABLE',
    );
  }

  /** Asks all addresses at once. Resolves with the first member of this cluster that accepts the credential, or `null`. */
  findMember(addresses: readonly string[]): Promise<string | null> {
    const ask = async (address: string): Promise<string> => {
      this.#checkCluster(address, await this.#handshake(address, IDLE_TIMEOUT_MS));
      return address;
    };
    return withoutCaller(() => Promise.any(addresses.map(ask))).catch(() => null);
  }

  /** True if a promise that `get` returned has resolved. */
  isEstablished(connecting: Promise<PeerConnection>): boolean {
    return this.#established.has(connecting);
  }

  /**
   * Fetches the members' addresses in the background, from a node that has just responded. Does nothing if the
   * addresses were requested recently.
   * @param isFormer Decides whether to forget a known address that the node does not list. The node may be lagging or
   * removed, so its list alone does not show that.
   */
  refreshMembers(address: string, connection: PeerConnection, isFormer: (unlisted: string) => boolean): void {
    const { clock, timers, onMembers } = this.#deps;
    if (clock.nowMs() < this.#membersDueMs) {
      return;
    }
    this.#membersDueMs = clock.nowMs() + MEMBERS_INTERVAL_MS;
    if (this.#members.length === 0) {
      // The node had no membership at its handshake. Only another handshake shows whether its listener hides the addresses.
      this.#learnFromHandshake(address).catch((error: unknown) => this.#onMembersFailure(address, error));
      return;
    }
    const limit = { signal: this.#closing.signal, timeoutMs: IDLE_TIMEOUT_MS };
    const request = encodeRequest('memberAddresses', {}, limit.timeoutMs);
    withTimeout(timers, limit, (signal) => connection.request(request, { signal }))
      .then((response) => {
        const { result } = unwrapResponse('memberAddresses', response, address);
        // The list is empty on a new node that has not received the membership yet.
        const kept = this.#members.filter((known) => result.length === 0 || result.includes(known) || !isFormer(known));
        this.#members = [...new Set([...kept, ...result])];
        onMembers(address, this.#members);
        this.#membersFailureCount = 0;
      })
      .catch((error: unknown) => this.#onMembersFailure(address, error));
  }

  /**
   * Counts a failed request for the members' addresses. The known addresses stay in use until a later request succeeds.
   * A client has no logger, so repeated failures cause a process warning.
   */
  #onMembersFailure(address: string, error: unknown): void {
    this.#membersFailureCount += 1;
    if (this.#membersFailureCount === MEMBERS_FAILURES_BEFORE_WARNING && !this.#closing.signal.aborted) {
      process.emitWarning(
        `the client cannot get the members' addresses from ${address} (${String(error)}), so it cannot fail over to new members`,
        { code: 'CONSENSUS_MEMBERS_UNKNOWN' },
      );
    }
  }

  /** Closes a connection that `get` returned, unless it has been replaced. Its pending calls fail. */
  drop(address: string, connecting: Promise<PeerConnection>): void {
    if (this.#connections.get(address) === connecting) {
      this.#connections.delete(address);
      connecting.then(
        (connection) => connection.close(),
        () => undefined,
      );
    }
  }

  async close(): Promise<void> {
    this.#closing.abort(new UnreachableError('the cluster', 'the client was closed'));
    for (const [address, connecting] of this.#connections) {
      this.drop(address, connecting);
    }
    await this.#deps.network.close();
  }

  async #handshake(address: string, timeoutMs = HANDSHAKE_TIMEOUT_MS): Promise<HandshakeResponse> {
    const { network, timers } = this.#deps;
    this.#opening ??= network.open(this.#inbound(), { rpcTimeoutMs: IDLE_TIMEOUT_MS });
    try {
      await this.#opening;
    } catch (error) {
      // The cause may pass, such as a token file that cannot be read.
      this.#opening = null;
      throw error;
    }
    const limit = { signal: this.#closing.signal, timeoutMs };
    return await withTimeout(timers, limit, (signal) =>
      network.handshake(address, { signal }).catch((error: unknown) => {
        const hasTimedOut = error === signal.reason && !limit.signal.aborted;
        throw hasTimedOut ? new UnreachableError(address, `no handshake response within ${limit.timeoutMs} ms`) : error;
      }),
    );
  }

  async #connect(address: string): Promise<PeerConnection> {
    const { nodeId, instanceId } = await this.#learnFromHandshake(address);
    return this.#deps.network.connect({ nodeId, instanceId, addr: address }, NO_EVENTS);
  }

  /** Makes a handshake, checks the node's cluster, and records the members' addresses. */
  async #learnFromHandshake(address: string): Promise<HandshakeResponse> {
    const { clock, onMembers } = this.#deps;
    const response = await this.#handshake(address);
    this.#checkCluster(address, response);
    // A `clientAddress` listener names the members without their addresses. The client must then use only its endpoints.
    const hidesMembers = response.members.size > 0 && response.addresses.length === 0;
    // Other handshakes only add addresses, because the node may be new, lagging or removed. `refreshMembers` removes them.
    this.#members = hidesMembers ? [] : [...new Set([...this.#members, ...response.addresses])];
    onMembers(address, this.#members);
    this.#membersDueMs = hidesMembers ? Number.POSITIVE_INFINITY : clock.nowMs() + MEMBERS_INTERVAL_MS;
    return response;
  }

  /**
   * Throws unless the node belongs to the first cluster that this client reached, or to a cluster that was recovered
   * from it. The check is needed because an unrelated cluster may reuse an address.
   */
  #checkCluster(address: string, { nodeId, clusterId }: HandshakeResponse): void {
    const own = this.#identity.clusterId;
    if (clusterId === null) {
      throw new NoClusterError(nodeId);
    }
    const isOtherCluster = own !== null && own !== clusterId;
    if (isOtherCluster && !hasTakenOver(clusterId, own)) {
      const problem = `${address} belongs to cluster ${clusterId}, but this client uses ${own}`;
      const isUnknownRecovery = predecessorOf(clusterId) !== null && !hasTakenOver(own, clusterId);
      if (isUnknownRecovery) {
        const remedy = 'that cluster was recovered from other data; restart the client to use it';
        this.refusedRecovery = new PeerRefusedError('cluster', `${problem}: ${remedy}`);
        throw this.refusedRecovery;
      }
      throw new PeerRefusedError('cluster', problem);
    }
    this.refusedRecovery = null;
    if (own !== clusterId) {
      this.#switchToCluster(clusterId);
    }
  }

  /**
   * Adopts a cluster, and forgets the nodes of its predecessor. Those may still run, and their cluster is checked only
   * when a connection opens.
   */
  #switchToCluster(clusterId: string): void {
    this.#identity = { ...this.#identity, clusterId };
    this.#members = [];
    for (const [address, connecting] of this.#connections) {
      if (this.isEstablished(connecting)) {
        this.drop(address, connecting);
      }
    }
  }

  /**
   * Returns the handler that `Network.open` requires. It provides the client's identity, and accepts no inbound
   * traffic.
   */
  #inbound(): InboundHandler {
    const reject = (): never => {
      throw new ProtocolError('this is a client, not a node');
    };
    return {
      identity: () => this.#identity,
      handshakeResponse: reject,
      callBack: async () => reject(),
      admit: reject,
      receive: () => undefined,
      request: async () => reject(),
      undeliverable: reject,
    };
  }
}
