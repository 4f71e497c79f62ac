/** A network port that records outgoing messages and returns scripted responses. */

import { UnreachableError } from '../../src/base/errors.ts';
import type {
  HandshakeResponse,
  InboundHandler,
  LocalIdentity,
  Network,
  Peer,
  PeerConnection,
  PeerEvents,
  PeerRequest,
  PeerResponse,
} from '../../src/base/ports/network.ts';
import {
  decodeRequest,
  encodeReply,
  type MethodName,
  type ResponseOf,
  type SnapshotChunk,
  type SnapshotResponse,
} from '../../src/codec/rpc/methods.ts';
import { toRemoteFailure } from '../../src/codec/rpc/remote-error.ts';
import type { Message } from '../../src/core/message.ts';

type Options = { readonly signal: AbortSignal };

/** The response of a peer whose handler returned `result`. */
export function ok<Name extends MethodName>(method: Name, result: ResponseOf<Name>): PeerResponse {
  return { type: 'ok', body: encodeReply(method, { result, leader: null }) };
}

/** The response of a peer whose handler threw `error`. */
export function failed(error: unknown): PeerResponse {
  return { type: 'failed', error: toRemoteFailure(error) };
}

/** A connection without a remote end. */
export class FakeConnection implements PeerConnection {
  readonly peer: Peer;
  readonly events: PeerEvents;
  readonly sent: Message[] = [];
  readonly requests: PeerRequest[] = [];
  isFull = false;
  isClosed = false;
  onSend: (message: Message) => void = () => undefined;
  onRequest: (request: PeerRequest, options: Options) => Promise<PeerResponse> = async () => {
    throw new UnreachableError(this.peer.addr, 'no request handler');
  };
  onSnapshot: (piece: SnapshotChunk, options: Options) => Promise<SnapshotResponse | PeerResponse> = async () => {
    throw new UnreachableError(this.peer.addr, 'no snapshot handler');
  };

  constructor(peer: Peer, events: PeerEvents) {
    this.peer = peer;
    this.events = events;
  }

  send(message: Message): boolean {
    if (this.isFull || this.isClosed) {
      return false;
    }
    this.sent.push(message);
    this.onSend(message);
    return true;
  }

  async request(request: PeerRequest, options: Options): Promise<PeerResponse> {
    if (request.method === 'snapshot') {
      const response = await this.onSnapshot(decodeRequest('snapshot', request.body), options);
      return response.type === 'ok' || response.type === 'failed' ? response : ok('snapshot', response);
    }
    // Members send reports periodically, whatever a test does.
    if (request.method === 'report') {
      return ok('report', { isDrainGranted: false, isStandby: false, majority: null, isSplit: false });
    }
    this.requests.push(request);
    return await this.onRequest(request, options);
  }

  close(): void {
    this.isClosed = true;
  }

  /** Returns the messages sent since the last call. */
  take(): Message[] {
    return this.sent.splice(0);
  }
}

export class FakeNetwork implements Network {
  /** All connections that were ever opened, in order. */
  readonly connections: FakeConnection[] = [];
  isClosed = false;
  onHandshake: (addr: string) => Promise<LocalIdentity> = async (addr) => {
    throw new UnreachableError(addr, 'connection refused');
  };
  #inbound: InboundHandler | null = null;

  async open(inbound: InboundHandler): Promise<void> {
    this.#inbound = inbound;
  }

  connect(peer: Peer, events: PeerEvents): FakeConnection {
    const connection = new FakeConnection(peer, events);
    this.connections.push(connection);
    return connection;
  }

  addressProblem(): null {
    return null;
  }

  async handshake(addr: string): Promise<HandshakeResponse> {
    const versions = { min: 1, max: 1 };
    return { members: new Map(), addresses: [], bootstrapInfo: null, versions, ...(await this.onHandshake(addr)) };
  }

  async close(): Promise<void> {
    this.isClosed = true;
  }

  get inbound(): InboundHandler {
    if (this.#inbound === null) {
      throw new Error('the network was not opened');
    }
    return this.#inbound;
  }

  /** Returns the newest connection to a node. */
  to(nodeId: number): FakeConnection {
    const connection = this.connections.findLast(({ peer }) => peer.nodeId === nodeId);
    if (connection === undefined) {
      throw new Error(`there is no connection to node ${nodeId}`);
    }
    return connection;
  }
}
