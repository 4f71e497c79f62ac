/** A node's inbound side for the network suite: checks and records everything, and answers as a case tells it. */
import { type ConsensusError, IndeterminateError, type NodeId, PeerRefusedError } from 'zlayer-consensus';
import {
  type Envelope,
  type HandshakeResponse,
  type InboundHandler,
  type LocalIdentity,
  type Message,
  type Peer,
  type PeerRequest,
  PROTOCOL_MAX,
  PROTOCOL_MIN,
} from 'zlayer-consensus/ports';
import { Journal } from './network-journal.ts';

/** A message that reached a node, and the way back. */
export interface ReceivedMessage {
  readonly from: NodeId;
  readonly message: Message;
  /** Sends a message back to the node that asked. */
  readonly reply: (message: Message) => void;
}

/** A request that reached a node; the test answers it, or lets it fail. */
export interface ReceivedRequest {
  readonly from: NodeId;
  readonly request: PeerRequest;
  readonly signal: AbortSignal;
  /** Answers the request. */
  readonly respond: (body: Uint8Array) => void;
  /** Lets the request fail. */
  readonly fail: (error: Error) => void;
}

/** What one node of a case has seen. */
export class RecordingHandler implements InboundHandler {
  readonly local: LocalIdentity;
  readonly admitted: Journal<Envelope> = new Journal();
  readonly refused: Journal<Envelope> = new Journal();
  readonly messages: Journal<ReceivedMessage> = new Journal();
  readonly requests: Journal<ReceivedRequest> = new Journal();
  readonly callers: Journal<Peer> = new Journal();
  /** Set to answer messages. */
  onMessage: ((received: ReceivedMessage) => void) | null = null;
  /** Set to answer requests. */
  onRequest: ((received: ReceivedRequest) => void) | null = null;
  /** Set to reach no caller. */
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
    const founding = { peers: ['a:1', 'ü b'], unreached: ['ü b'], metadata: { zone: 'é' } };
    const members = new Map([[nodeId, instanceId]]);
    return { ...this.local, members, addresses: ['ä:1'], founding, versions: { min: 2, max: 3 } };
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

  undeliverable({ method }: PeerRequest, _response: Uint8Array, cause: ConsensusError): ConsensusError {
    return method === 'read' ? cause : new IndeterminateError(cause.message);
  }

  #refusalOf(envelope: Envelope): PeerRefusedError | null {
    const { nodeId, instanceId, clusterId } = this.local;
    if (envelope.protocolMin > PROTOCOL_MAX || envelope.protocolMax < PROTOCOL_MIN) {
      return new PeerRefusedError(
        'version',
        `protocol version mismatch: supported are ${PROTOCOL_MIN}-${PROTOCOL_MAX}`,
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
