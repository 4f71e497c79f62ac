/** How nodes reach each other. Delivery may fail, duplicate, delay and reorder: the core copes. */
import type { LogId, NodeId } from '../core/ids.ts';
import type { JsonValue } from '../core/membership/membership.ts';
import type { Message, SnapshotOffer } from '../core/message.ts';
import type { StoredSnapshot } from './snapshot-store.ts';
import type { ContentChecksum, RequestVersions } from './state-machine.ts';

/** From here on ids are those of clients, which take one at random. */
const CLIENT_IDS_FROM = 2 ** 52;

/** Is it a client, and no node? */
export function isClientId(id: NodeId): boolean {
  return id >= CLIENT_IDS_FROM;
}

/** For a client; `fraction` is at least 0 and less than 1. */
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
  /** The store that the sender means: its membership names it. */
  readonly toInstanceId: string;
}

/** Who this node is, as it says in a handshake. */
export interface LocalIdentity {
  readonly nodeId: NodeId;
  readonly instanceId: string;
  readonly clusterId: string | null;
  readonly clusterName: string;
  /** Made anew at each start: two processes with copies of one store differ in it. */
  readonly startId: string;
}

/** What a node knows about the cluster that it is to form together with others. */
export interface Founding {
  /** The addresses of all first voters, as this node was given them, in ascending order. */
  readonly peers: readonly string[];
  /** Those of them that this node has not reached. */
  readonly unreached: readonly string[];
  /** The application's data about this node. */
  readonly metadata: JsonValue | null;
}

/** What a node tells anybody who asks at its address. */
export interface Introduction extends LocalIdentity {
  /** The stores of the members of its cluster; none while it knows no membership. */
  readonly members: ReadonlyMap<NodeId, string>;
  /** Where it finds them. */
  readonly addresses: readonly string[];
  /** `null` unless it waits for its first membership with `bootstrapIfNeeded`. */
  readonly founding: Founding | null;
  /** Which requests it can apply. */
  readonly versions: RequestVersions;
}

/** Whom a connection leads to. Another store than `instanceId` under the address is refused. */
export interface Peer {
  readonly nodeId: NodeId;
  readonly addr: string;
  readonly instanceId: string;
}

/** What the state of a node is after an entry. */
export interface StateChecksum extends ContentChecksum {
  readonly at: LogId;
}

/** What describes a snapshot that is sent. */
export interface SnapshotHeader {
  readonly offer: SnapshotOffer;
  readonly snapshot: StoredSnapshot;
}

/** Bytes of a snapshot, as many as fit. */
export interface SnapshotPiece {
  readonly header: SnapshotHeader;
  /** Where in the snapshot they begin. */
  readonly offsetBytes: number;
  /** None to ask how far the receiver is, and once it has them all, what became of the snapshot. */
  readonly bytes: Uint8Array;
}

/** What nodes ask each other, for themselves or on behalf of their clients. */
export type PeerRequest =
  | { readonly type: 'propose'; readonly payload: Uint8Array; readonly timeoutMs: number }
  /** Requests of the sender's callers, up to `PLACED_MAX`: it learns the responses when it applies them itself. */
  | { readonly type: 'place'; readonly payloads: readonly Uint8Array[]; readonly timeoutMs: number }
  | { readonly type: 'read-index'; readonly timeoutMs: number }
  /** This is the sender's state: is it that of a majority? */
  | { readonly type: 'compare-state'; readonly checksum: StateChecksum; readonly timeoutMs: number }
  /** The sender's state is wrong, this is what the majority has: stream it a snapshot. */
  | { readonly type: 'want-state'; readonly checksum: StateChecksum; readonly timeoutMs: number }
  /** Has the sender room for further entries on its disk? Told again and again while it has none. */
  | { readonly type: 'disk-room'; readonly hasRoom: boolean; readonly timeoutMs: number }
  /** May the sender be stopped? Asked again and again until it is. */
  | { readonly type: 'drain'; readonly timeoutMs: number }
  /** From a leader whose log does not reach back far enough for the receiver. */
  | { readonly type: 'snapshot'; readonly piece: SnapshotPiece; readonly timeoutMs: number }
  /** From whoever uses the cluster: a client, which is no member, or a member that does not lead. */
  | { readonly type: 'call'; readonly call: JsonValue; readonly payload: Uint8Array; readonly timeoutMs: number };

/** Calls that change nothing; the rest may, also those that only a newer release knows. */
const READS: ReadonlySet<unknown> = new Set(['query', 'ask', 'status', 'changes']);

/** Does it leave nothing behind, so that nothing is open when its answer is lost? */
export function isRead(request: PeerRequest): boolean {
  // A cast: any value has fields by name, if it has fields.
  return request.type === 'call' && READS.has((request.call as { readonly type?: unknown } | null)?.type);
}

/** More are taken for damage. */
export const PLACED_MAX = 1024;

/** What a node answers to a `PeerRequest`, by its type. */
export type PeerResponse =
  | { readonly type: 'proposed'; readonly logId: LogId; readonly response: Uint8Array }
  /** Where each of them stands in the log, or why it does not. */
  | { readonly type: 'placed'; readonly places: readonly (LogId | RemoteFailure)[] }
  | { readonly type: 'read-index'; readonly readLogId: LogId }
  /** What a majority has there; `null` as long as none is known to agree. */
  | { readonly type: 'state-compared'; readonly majority: StateChecksum | null }
  | { readonly type: 'noted' }
  | { readonly type: 'drain'; readonly isSafe: boolean }
  /** All bytes before this offset are here: go on from there. When that is the end, ask again what became of it. */
  | { readonly type: 'snapshot-arrived'; readonly offsetBytes: number }
  /** The snapshot is installed, or not wanted: this is the receiver's answer to its sender. */
  | { readonly type: 'snapshot-settled'; readonly message: Message }
  /** To a `call`. `leader` is where the next one is answered sooner: `null` if here, or if nobody knows. */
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
  introduce(): Introduction;
  /**
   * Before the answer to a handshake that names its `caller`: resolves when this node reaches it at its address.
   * @throws PeerRefusedError (`address`) saying who can't reach whom, and why
   */
  callBack(caller: Peer, options: { readonly signal: AbortSignal }): Promise<void>;
  /**
   * Checks that a message is meant for this node. Before any other call with this envelope; for a connection once.
   * @throws PeerRefusedError (version, cluster, node or instance mismatch), which the sender must not retry
   */
  admit(envelope: Envelope): void;
  /** Takes one message. `reply` is called at most once, perhaps never, perhaps at once. */
  receive(from: NodeId, message: Message, reply: (message: Message) => void): void;
  /** Answers another node. Rejects with an error of the library, which the network carries back. */
  request(from: NodeId, request: PeerRequest, options: { readonly signal: AbortSignal }): Promise<PeerResponse>;
}

/** What happened on a connection that nobody asked for. */
export interface PeerEvents {
  /** An answer to a message that was sent. */
  onMessage(message: Message): void;
  /** Messages were or may have been lost. `error` says why; a `PeerRefusedError` is permanent until configured away. */
  onUnreachable(error: Error): void;
}

/** A line to one peer. Connects by itself, lazily, and again after a failure. */
export interface PeerConnection {
  /** The largest encoded message that gets there; `null` while that is not known. Without it there is no limit. */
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

/** What a node's configuration asks of its network, where the adapter's own options say nothing else. */
export interface NetworkSettings {
  /** How long a peer may be silent although it was asked something. */
  readonly rpcTimeoutMs: number;
  /** The largest request: it travels in one message, with `MESSAGE_OVERHEAD_BYTES` around it. */
  readonly maxRequestBytes: number;
  /** What the entries of one message may have together, if there are several. */
  readonly maxPayloadBytes: number;
}

/** No message has more than this besides a request, or several entries. */
export const MESSAGE_OVERHEAD_BYTES = 256;

/** Who asks, and for how long. */
export interface HandshakeOptions {
  readonly signal: AbortSignal;
  /** This node, if the other one shall answer only when it reaches it, too, at this address. */
  readonly caller?: Peer | undefined;
}

/** One per node. */
export interface Network {
  /** Why nobody could reach a node at this address: what it must be instead. `null` when its form is right. */
  addressProblem(address: string): string | null;
  /** Called once, before anything else: who sends, who answers what arrives, and what the node's configuration says. */
  open(inbound: InboundHandler, settings: NetworkSettings): Promise<void>;
  /** Makes the connection to a peer, which sends what it is given and connects again by itself. */
  connect(peer: Peer, events: PeerEvents): PeerConnection;
  /**
   * Asks who answers at an address.
   * @throws UnreachableError naming the address and the cause
   * @throws PeerRefusedError (`address`) when the other node does not reach the `caller`
   */
  handshake(addr: string, options: HandshakeOptions): Promise<Introduction>;
  /** Ends all connections, and takes nothing more. */
  close(): Promise<void>;
}

/**
 * The oldest version of the messages that this release speaks: the newest of the release before, so that the nodes of a
 * cluster can be updated one after the other.
 */
export const PROTOCOL_MIN = 1;
/**
 * The newest version of the messages that this release speaks. What it added is sent only to nodes that speak it, too:
 *
 * 2: the requests `call` and `drain`; `versions` of an introduction
 * 3: the request `place`
 */
export const PROTOCOL_MAX = 3;

/** What `own` says to a peer before anything else. */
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
