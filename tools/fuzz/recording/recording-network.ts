/** A network that writes down, as bytes, all that goes over another one. */

import { encodeMessage } from '../../../packages/consensus/src/codec/message-bytes.ts';
import {
  encodeEnvelope,
  encodeHandshakeResponse,
  encodeLocalIdentity,
  encodePeerRequest,
  encodePeerResponse,
} from '../../../packages/consensus/src/codec/peer-bytes.ts';
import type { Message } from '../../../packages/consensus/src/core/message.ts';
import type {
  HandshakeOptions,
  HandshakeResponse,
  InboundHandler,
  Network,
  NetworkSettings,
  Peer,
  PeerConnection,
  PeerEvents,
  PeerRequest,
  PeerResponse,
} from '../../../packages/consensus/src/ports/network.ts';
import type { Recording } from './recording.ts';

export class RecordingNetwork implements Network {
  readonly #inner: Network;
  readonly #recording: Recording;

  constructor(inner: Network, recording: Recording) {
    this.#inner = inner;
    this.#recording = recording;
  }

  addressProblem(address: string): string | null {
    return this.#inner.addressProblem(address);
  }

  open(inbound: InboundHandler, settings: NetworkSettings): Promise<void> {
    const heard: InboundHandler = {
      identity: () => inbound.identity(),
      handshakeResponse: () => inbound.handshakeResponse(),
      callBack: (caller, options) => inbound.callBack(caller, options),
      admit: (envelope) => {
        this.#recording.add('envelope', '', encodeEnvelope(envelope));
        this.#recording.add('local identity', '', encodeLocalIdentity(inbound.identity()));
        inbound.admit(envelope);
      },
      receive: (from, message, reply) => inbound.receive(from, message, reply),
      request: (from, request, options) => inbound.request(from, request, options),
      undeliverable: (request, response, cause) => inbound.undeliverable(request, response, cause),
    };
    return this.#inner.open(heard, settings);
  }

  connect(peer: Peer, events: PeerEvents): PeerConnection {
    const connection = this.#inner.connect(peer, {
      onMessage: (message) => {
        this.#onMessage(message);
        events.onMessage(message);
      },
      onUnreachable: (error) => events.onUnreachable(error),
    });
    return {
      get maxMessageBytes() {
        return connection.maxMessageBytes ?? null;
      },
      send: (message) => {
        this.#onMessage(message);
        return connection.send(message);
      },
      request: (request, options) => this.#request(connection, request, options),
      close: () => connection.close(),
    };
  }

  async handshake(addr: string, options: HandshakeOptions): Promise<HandshakeResponse> {
    const introduction = await this.#inner.handshake(addr, options);
    this.#recording.add('introduction', '', encodeHandshakeResponse(introduction));
    return introduction;
  }

  close(): Promise<void> {
    return this.#inner.close();
  }

  #onMessage(message: Message): void {
    const hasEntries = message.type === 'append-request' && message.entries.length > 0;
    this.#recording.add('message', `${message.type}${hasEntries ? '+' : ''}`, Buffer.concat(encodeMessage(message)));
  }

  async #request(
    connection: PeerConnection,
    request: PeerRequest,
    options: { readonly signal: AbortSignal },
  ): Promise<PeerResponse> {
    this.#recording.add('peer request', request.method, Buffer.concat(encodePeerRequest(request)));
    const response = await connection.request(request, options);
    this.#recording.add(
      'peer response',
      `${request.method} ${response.type}`,
      Buffer.concat(encodePeerResponse(response)),
    );
    return response;
  }
}
