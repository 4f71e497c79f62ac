/** How nodes reach each other. Delivery may fail, duplicate, delay and reorder: the core copes. */
import type { LogId, NodeId } from '../core/ids.ts';
import type { JsonValue } from '../core/membership/membership.ts';
import type { Message, SnapshotOffer } from '../core/message.ts';
import type { StoredSnapshot } from './snapshot-store.ts';
import type { ContentChecksum, RequestVersions } from './state-machine.ts';

/** Clients pick a random id at or above this. */
const CLIENT_IDS_FROM = 2 ** 52;

/** Does the id belong to a client rather than a node? */
export function isClientId(id: NodeId): boolean {
  return id >= CLIENT_IDS_FROM;
}

/** `fraction` is in [0, 1). */
export function clientId(fraction: number): NodeId {
  return CLIENT_IDS_FROM + Math.floor(fraction * CLIENT_IDS_FROM);
}

/** Sent with every message, or once for a connection that is bound to it. */
export interface Envelope {
  readonly protocolMin: number;
  readonly protocolMax: number;
  /** The sender's cluster; `null` while it has none. */
  readonly clusterId: string | null;
  readonly from: NodeId;
  readonly fromInstanceId: string;
  readonly to: NodeId;
  /** The receiver's store, according to the sender's membership. */
  readonly toInstanceId: string;
}

/** Who this node is, as it says in a handshake. */
export interface LocalIdentity {
  readonly nodeId: NodeId;
  readonly instanceId: string;
  readonly clusterId: string | null;
  readonly clusterName: string;
  /** New at each start, to tell apart two processes that run on copies of one store. */
  readonly startId: string;
}

/** What a node knows about the cluster that it is to form together with others. */
export interface BootstrapInfo {
  /** The addresses of all initial voters, as given to this node, sorted. */
  readonly peers: readonly string[];
  /** Those of them that this node has not reached. */
  readonly unreached: readonly string[];
  /** The application's data about this node. */
  readonly metadata: JsonValue | null;
}

/** What a node tells anybody who asks at its address. */
export interface HandshakeResponse extends LocalIdentity {
  /** The stores of the members of its cluster; none while it knows no membership. */
  readonly members: ReadonlyMap<NodeId, string>;
  /** The members' addresses. */
  readonly addresses: readonly string[];
  /** `null` unless it waits for its first membership with `bootstrapIfNeeded`. */
  readonly founding: BootstrapInfo | null;
  /** Which requests it can apply. */
  readonly versions: RequestVersions;
}

/** The target of a connection. It is refused if its store is not `instanceId`. */
export interface Peer {
  readonly nodeId: NodeId;
  readonly addr: string;
  readonly instanceId: string;
}

/** The checksum of a node's state after an entry. */
export interface StateChecksum extends ContentChecksum {
  readonly at: LogId;
}

/** What describes a snapshot that is sent. */
export interface SnapshotHeader {
  /**
   * - `install`: the receiver is too far behind, and replaces its state and its log (§7).
   * - `repair`: the receiver's state has diverged. It replaces its state and keeps its log.
   */
  readonly purpose: 'install' | 'repair';
  readonly offer: SnapshotOffer;
  readonly snapshot: StoredSnapshot;
}

/** Bytes of a snapshot, as many as fit. */
export interface SnapshotChunk {
  readonly header: SnapshotHeader;
  /** Where in the snapshot they begin. */
  readonly offsetBytes: number;
  /** Empty to ask how much the receiver has or, once it has everything, for the outcome. */
  readonly bytes: Uint8Array;
}

/** What nodes ask each other, for themselves or on behalf of their clients. */
export type PeerRequest =
  | { readonly type: 'propose'; readonly payload: Uint8Array; readonly timeoutMs: number }
  /** Up to `PLACED_MAX` forwarded requests. The sender gets the responses by applying them itself. */
  | { readonly type: 'place'; readonly payloads: readonly Uint8Array[]; readonly timeoutMs: number }
  /** Only to the leader of the sender's current term, for reads that have begun: the sender confirms it by asking. */
  | { readonly type: 'read-index'; readonly timeoutMs: number }
  /** Does the sender's state match that of a majority? */
  | { readonly type: 'compare-state'; readonly checksum: StateChecksum; readonly timeoutMs: number }
  /** The sender has diverged from the majority's `checksum`, and needs a snapshot. */
  | { readonly type: 'want-state'; readonly checksum: StateChecksum; readonly timeoutMs: number }
  /** Reports whether the sender has disk space; repeated while it has none. */
  | { readonly type: 'disk-room'; readonly hasRoom: boolean; readonly timeoutMs: number }
  /** May the sender stop? Repeated until it does. */
  | { readonly type: 'drain'; readonly timeoutMs: number }
  /** In place of `drain`, once a leader has said yes: no later one may count on the sender. */
  | { readonly type: 'drained'; readonly timeoutMs: number }
  /** From a leader whose log does not reach back far enough for the receiver. */
  | { readonly type: 'snapshot'; readonly piece: SnapshotChunk; readonly timeoutMs: number }
  /** From whoever uses the cluster: a client, which is no member, or a member that does not lead. */
  | { readonly type: 'call'; readonly call: JsonValue; readonly payload: Uint8Array; readonly timeoutMs: number };

/** Read-only calls. Any other may write, including those that only a newer release knows. */
const READS: ReadonlySet<unknown> = new Set(['query', 'ask', 'status', 'changes']);

/** Is it free of side effects, so that a lost answer leaves no doubt? */
export function isRead(request: PeerRequest): boolean {
  // A cast: reading a field is safe on any value but `null`.
  return request.type === 'call' && READS.has((request.call as { readonly type?: unknown } | null)?.type);
}

/** A larger count is treated as damage. */
export const PLACED_MAX = 1024;

/** What a node answers to a `PeerRequest`, by its type. */
export type PeerResponse =
  | { readonly type: 'proposed'; readonly logId: LogId; readonly response: Uint8Array }
  /** Each request's position in the log, or why it was refused. */
  | { readonly type: 'placed'; readonly places: readonly (LogId | RemoteFailure)[] }
  | { readonly type: 'read-index'; readonly readLogId: LogId }
  /** The majority's checksum there, or else the last that a majority was known to agree on, if any. */
  | { readonly type: 'state-compared'; readonly majority: StateChecksum | null }
  | { readonly type: 'noted' }
  | { readonly type: 'drain'; readonly isSafe: boolean }
  /** All bytes before this offset have arrived. Continue from there or, at the end, ask for the outcome. */
  | { readonly type: 'snapshot-arrived'; readonly offsetBytes: number }
  /** The snapshot is installed, or not wanted: this is the receiver's answer to its sender. */
  | { readonly type: 'snapshot-settled'; readonly message: Message }
  /** Answers a `call`. `leader` is the address to use next; `null` if it is this node or unknown. */
  | { readonly type: 'answered'; readonly leader: string | null; readonly logId: LogId; readonly payload: Uint8Array }
  | { readonly type: 'failed'; readonly error: RemoteFailure };

/** A typed error as it crosses the network. */
export interface RemoteFailure {
  readonly code: string;
  readonly message: string;
  readonly leaderId: NodeId | null;
  readonly leaderAddr: string | null;
  /** The typed details of the error, e.g. its limit, where it has any. */
  readonly details?: JsonValue;
}

/** What a node offers to its peers. Implemented by the runtime, called by network adapters. */
export interface InboundHandler {
  /** Who this node is, for handshakes. */
  identity(): LocalIdentity;
  /** The answer to a handshake. */
  handshakeResponse(): HandshakeResponse;
  /**
   * Resolves once this node can reach a handshake's `caller` at its address. The answer waits for it.
   * @throws PeerRefusedError (`address`) saying who can't reach whom, and why
   */
  callBack(caller: Peer, options: { readonly signal: AbortSignal }): Promise<void>;
  /**
   * Checks that a message is meant for this node. Call it first for each envelope, or once per connection.
   * @throws PeerRefusedError (version, cluster, node or instance mismatch), which the sender must not retry
   */
  admit(envelope: Envelope): void;
  /** Takes one message. `reply` is called at most once, perhaps never, perhaps at once. */
  receive(from: NodeId, message: Message, reply: (message: Message) => void): void;
  /** Answers another node. Rejects with an error of the library, which the network carries back. */
  request(from: NodeId, request: PeerRequest, options: { readonly signal: AbortSignal }): Promise<PeerResponse>;
}

/** Events that a connection reports on its own. */
export interface PeerEvents {
  /** An answer to a message that was sent. */
  onMessage(message: Message): void;
  /** Messages may have been lost. A `PeerRefusedError` lasts until the configuration changes. */
  onUnreachable(error: Error): void;
}

/** A line to one peer. Connects by itself, lazily, and again after a failure. */
export interface PeerConnection {
  /** The largest encoded message that the peer accepts; `null` while unknown. Omit it if there is no limit. */
  readonly maxMessageBytes?: number | null;
  /**
   * Sends without waiting; in order, but small messages (anything but appends with entries) may overtake large ones.
   * `false` when the queue is full: the message is dropped.
   */
  send(message: Message): boolean;
  /**
   * @throws UnreachableError when the request certainly did not reach the peer
   * @throws IndeterminateError when it may have
   * @throws the signal's reason when that ended the call: then it may have, too
   */
  request(request: PeerRequest, options: { readonly signal: AbortSignal }): Promise<PeerResponse>;
  /** Never waits for a hanging peer. */
  close(): void;
}

/** Settings from the node's configuration; the adapter's own options override them. */
export interface NetworkSettings {
  /** How long to wait for a silent peer's answer. */
  readonly rpcTimeoutMs: number;
  /** The largest request: it travels in one message, with `MESSAGE_OVERHEAD_BYTES` around it. */
  readonly maxRequestBytes: number;
  /** The maximum total size of the entries in one message, if it has several. */
  readonly maxPayloadBytes: number;
}

/** The most that a message adds to its request or entries. */
export const MESSAGE_OVERHEAD_BYTES = 256;

/** Who asks, and for how long. */
export interface HandshakeOptions {
  readonly signal: AbortSignal;
  /** Set to this node if the other should answer only once it can reach back. */
  readonly caller?: Peer | undefined;
}

/** One per node. */
export interface Network {
  /** The rule that a malformed address breaks; `null` if it is well-formed. */
  addressProblem(address: string): string | null;
  /** Called once, before anything else. */
  open(inbound: InboundHandler, settings: NetworkSettings): Promise<void>;
  /** Makes the connection to a peer, which sends what it is given and connects again by itself. */
  connect(peer: Peer, events: PeerEvents): PeerConnection;
  /**
   * Asks who answers at an address.
   * @throws UnreachableError naming the address and the cause
   * @throws PeerRefusedError (`address`) when the other node does not reach the `caller`
   */
  handshake(addr: string, options: HandshakeOptions): Promise<HandshakeResponse>;
  /** Ends all connections, and takes nothing more. */
  close(): Promise<void>;
}

/** The oldest peer protocol version that this release supports. Nodes connect only if their version ranges overlap. */
export const PROTOCOL_MIN = 1;
/** The newest peer protocol version that this release supports. */
export const PROTOCOL_MAX = 1;

/** The envelope that `own` sends to a peer first. */
export function envelopeTo(peer: Peer, own: LocalIdentity): Envelope {
  return {
    protocolMin: PROTOCOL_MIN,
    protocolMax: PROTOCOL_MAX,
    clusterId: own.clusterId,
    from: own.nodeId,
    fromInstanceId: own.instanceId,
    to: peer.nodeId,
    toInstanceId: peer.instanceId,
  };
}
