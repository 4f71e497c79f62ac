/** An inbound handler for network tests, which records everything and responds as the test directs. */
import { type ConsensusError, IndeterminateError, type NodeId, PeerRefusedError } from 'zlayer-consensus';
import {
  type Envelope,
  type HandshakeResponse,
  type InboundHandler,
  type LocalIdentity,
  type Message,
  type Peer,
  type PeerRequest,
  type PeerResponse,
  PROTOCOL_MAX,
  PROTOCOL_MIN,
} from 'zlayer-consensus/ports';

/** A list of recorded events that a test can wait on without polling. */
export class Journal<T> {
  readonly items: T[] = [];
  readonly #waiting: { readonly count: number; readonly resolve: () => void }[] = [];

  /** Appends an item, and resolves the waits that it satisfies. */
  add(item: T): void {
    this.items.push(item);
    for (const waiter of [...this.#waiting]) {
      if (this.items.length >= waiter.count) {
        this.#waiting.splice(this.#waiting.indexOf(waiter), 1);
        waiter.resolve();
      }
    }
  }

  /** Resolves with all items once there are at least `count`. */
  async reach(count: number): Promise<readonly T[]> {
    if (this.items.length < count) {
      await new Promise<void>((resolve) => this.#waiting.push({ count, resolve }));
    }
    return this.items;
  }

  /** Resolves with the first item once there is one. */
  async first(): Promise<T> {
    const [item] = await this.reach(1);
    return item as T;
  }
}

/** A message that a {@link RecordingHandler} received. */
export interface ReceivedMessage {
  readonly from: NodeId;
  readonly message: Message;
  /** Sends a reply over the connection on which the message arrived. */
  readonly reply: (message: Message) => void;
}

/** A request that a {@link RecordingHandler} received. It stays pending until the test calls `respond` or `fail`. */
export interface ReceivedRequest {
  readonly from: NodeId;
  readonly request: PeerRequest;
  readonly signal: AbortSignal;
  /** Completes the request with a response body. */
  readonly respond: (body: Uint8Array) => void;
  /** Completes the request with an error. */
  readonly fail: (error: Error) => void;
}

/** An `InboundHandler` that validates envelopes as a node would, and records everything that it receives. */
export class RecordingHandler implements InboundHandler {
  /** The identity that this handler reports. */
  readonly local: LocalIdentity;
  /** The envelopes that passed validation. */
  readonly admitted: Journal<Envelope> = new Journal();
  /** The envelopes that were rejected with a `PeerRefusedError`. */
  readonly refused: Journal<Envelope> = new Journal();
  readonly messages: Journal<ReceivedMessage> = new Journal();
  readonly requests: Journal<ReceivedRequest> = new Journal();
  /** The peers that have asked, in a handshake, to be called back by this node. */
  readonly callers: Journal<Peer> = new Journal();
  /** Called for each message, for example to reply to it. */
  onMessage: ((received: ReceivedMessage) => void) | null = null;
  /** Called for each request, for example to respond to it. */
  onRequest: ((received: ReceivedRequest) => void) | null = null;
  /** If set, `callBack` rejects with this error. */
  callBackRefusal: PeerRefusedError | null = null;

  constructor(nodeId: NodeId, overrides: Partial<LocalIdentity> = {}) {
    this.local = {
      nodeId,
      instanceId: `instance-${nodeId}`,
      clusterId: 'cluster-a',
      clusterName: 'suite',
      startId: `start-${nodeId}`,
      ...overrides,
    };
  }

  identity(): LocalIdentity {
    return this.local;
  }

  handshakeResponse(): HandshakeResponse {
    const { nodeId, instanceId } = this.local;
    const bootstrapInfo = { peers: ['a:1', 'ü b'], unreached: ['ü b'], metadata: { zone: 'é' } };
    const members = new Map([[nodeId, instanceId]]);
    return { ...this.local, members, addresses: ['ä:1'], bootstrapInfo, versions: { min: 2, max: 3 } };
  }

  async callBack(caller: Peer): Promise<void> {
    this.callers.add(caller);
    if (this.callBackRefusal !== null) {
      throw this.callBackRefusal;
    }
  }

  admit(envelope: Envelope): void {
    const refusal = this.#refusalOf(envelope);
    if (refusal !== null) {
      this.refused.add(envelope);
      throw refusal;
    }
    this.admitted.add(envelope);
  }

  receive(from: NodeId, message: Message, reply: (message: Message) => void): void {
    const received = { from, message, reply };
    this.messages.add(received);
    this.onMessage?.(received);
  }

  async request(from: NodeId, request: PeerRequest, options: { readonly signal: AbortSignal }): Promise<Uint8Array> {
    return await new Promise<Uint8Array>((respond, fail) => {
      const received = { from, request, signal: options.signal, respond, fail };
      this.requests.add(received);
      this.onRequest?.(received);
    });
  }

  undeliverable({ method }: PeerRequest, _response: PeerResponse, cause: ConsensusError): ConsensusError {
    return method === 'read' ? cause : new IndeterminateError(cause.message);
  }

  #refusalOf(envelope: Envelope): PeerRefusedError | null {
    const { nodeId, instanceId, clusterId } = this.local;
    if (envelope.protocolMin > PROTOCOL_MAX || envelope.protocolMax < PROTOCOL_MIN) {
      return new PeerRefusedError(
        'version',
        `protocol version mismatch: supported versions are ${PROTOCOL_MIN}-${PROTOCOL_MAX}`,
      );
    }
    if (envelope.clusterId !== null && clusterId !== null && envelope.clusterId !== clusterId) {
      return new PeerRefusedError('cluster', `this is cluster ${clusterId}, not ${envelope.clusterId}`);
    }
    if (envelope.to !== nodeId) {
      return new PeerRefusedError('node', `this is node ${nodeId}, not ${envelope.to}`);
    }
    if (envelope.toInstanceId !== instanceId) {
      return new PeerRefusedError('instance', `this is instance ${instanceId}, not ${envelope.toInstanceId}`);
    }
    return null;
  }
}
