/** The answering end of the stream between two nodes: one that a peer opened. */
import type { IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import { decodeEnvelope, encodeLocalIdentity, encodeRemoteFailure } from '../../codec/envelope-bytes.ts';
import { decodeMessage, encodeMessage } from '../../codec/message-bytes.ts';
import type { Frame, FrameType } from '../../codec/peer-frame.ts';
import { frameBytes } from '../../codec/peer-frame.ts';
import { toRemoteFailure } from '../../codec/remote-error.ts';
import type { NodeId } from '../../core/ids.ts';
import type { Message } from '../../core/message.ts';
import { ConsensusError, ProtocolError } from '../../errors.ts';
import type { Envelope, InboundHandler } from '../../ports/network.ts';
import { isRevoked } from './bearer-token.ts';
import { FrameIntake } from './frame-intake.ts';
import { FrameWriter } from './frame-writer.ts';
import type { PeerStream, PeerStreams } from './peer-streams.ts';
import { LOOK_INTERVAL_MS } from './peer-streams.ts';
import { toRefusal } from './refusal.ts';
import { IncomingRequests, LARGE_ANSWER_BYTES, NO_REQUEST } from './requests.ts';
import { maxFrameBytesOf } from './wire.ts';

/** How long the reason of a refusal may take to reach the peer. */
const LINGER_MS = 1000;

export interface ServerStreamOptions {
  readonly streams: PeerStreams;
  readonly inbound: InboundHandler;
  readonly from: NodeId;
  /** The upgrade that opened the stream. */
  readonly request: IncomingMessage;
  readonly socket: Duplex;
}

export class ServerStream implements PeerStream {
  readonly from: NodeId;
  readonly #options: ServerStreamOptions;
  readonly #intake: FrameIntake;
  readonly #writer: FrameWriter;
  readonly #requests: IncomingRequests;
  readonly #reply = (message: Message): void => this.#write('message-reply', encodeMessage(message));
  #isOpen = true;
  /** For how long nothing was taken although the peer has something to finish. */
  #stuckMs = 0;
  #takenFrames = 0;

  constructor(options: ServerStreamOptions) {
    const { request, socket, streams } = options;
    const { config } = streams;
    this.from = options.from;
    this.#options = options;
    this.#writer = new FrameWriter(socket, config);
    this.#requests = new IncomingRequests({
      ...options,
      maxSendBytes: maxFrameBytesOf(request.headers),
      roomBytes: () => streams.roomBytes(this),
      respond: (id, body) => this.#write('response', body, id),
    });
    this.#intake = new FrameIntake(socket, {
      maxFrameBytes: config.maxFrameBytes,
      timers: config.timers,
      shareBytes: () => streams.shareBytes,
      isAnswering: true,
      onFrame: (frame) => this.#onFrame(frame),
      onError: (error) => this.refuse(error),
    });
    socket.on('data', () => this.#limitKept());
    // What broke the stream matters to nobody here: the peer opens another.
    for (const event of ['error', 'close', 'end']) {
      socket.on(event, () => this.#end());
    }
    this.#greet();
  }

  get keptBytes(): number {
    return this.#intake.keptBytes + this.#writer.waitingBytes;
  }

  /** A token that is revoked takes the streams with it that it opened. A peer has to finish what it begins. */
  look(): void {
    const { request, streams } = this.#options;
    const { authToken, frameTimeoutMs } = streams.config;
    if (typeof authToken === 'function' && isRevoked(request.headers.authorization, authToken)) {
      this.refuse(new ConsensusError('UNREACHABLE', 'the token that opened this stream is not accepted any more'));
    }
    const { takenFrames, keptBytes, isHeldUp } = this.#intake;
    const isStuck = takenFrames === this.#takenFrames && (keptBytes > 0 || isHeldUp);
    this.#takenFrames = takenFrames;
    this.#stuckMs = isStuck ? this.#stuckMs + LOOK_INTERVAL_MS : 0;
    if (this.#stuckMs >= frameTimeoutMs) {
      const what = isHeldUp ? 'answers were not read' : 'a frame was not finished';
      this.refuse(new ConsensusError('UNREACHABLE', `${what} within ${frameTimeoutMs} ms (frameTimeoutMs)`));
    }
  }

  /** The peer does what it must not, or takes too much: it is told why, and the stream ends. */
  refuse(error: unknown): void {
    if (!this.#isOpen) {
      return;
    }
    const { streams, request, socket } = this.#options;
    streams.report.onRefused(toRefusal(error), request);
    const body = [encodeRemoteFailure(toRemoteFailure(error))];
    this.#writer.write('small', { type: 'error', id: NO_REQUEST, body });
    this.#writer.flush();
    // A peer that reads nothing is not waited for.
    const timer = streams.config.timers.setTimer(LINGER_MS, () => socket.destroy());
    socket.once('close', () => timer.cancel());
    this.#release();
    socket.end(() => socket.destroy());
  }

  /** At once: a server that is being closed waits for its sockets. */
  close(): void {
    this.#writer.flush();
    this.#end();
  }

  /** Says who answers. */
  #greet(): void {
    this.#write('hello-ack', [encodeLocalIdentity(this.#options.inbound.identity())]);
  }

  #onFrame(frame: Frame): void {
    const { streams, inbound, from } = this.#options;
    switch (frame.type) {
      case 'message': {
        const message = decodeMessage(frame.body);
        streams.report.messages += 1;
        inbound.receive(from, message, this.#reply);
        break;
      }
      case 'request':
        streams.report.requests += 1;
        this.#requests.onRequest(frame).catch((error: unknown) => this.refuse(error));
        break;
      case 'error':
        this.#requests.onAbandoned(frame);
        break;
      case 'hello':
        this.#onHello(decodeEnvelope(frame.body));
        break;
      default:
        throw new ProtocolError(`a ${frame.type} frame asks nothing`);
    }
  }

  /** The peer wants a sign of life, or says anew who it is. */
  #onHello(envelope: Envelope): void {
    const { from, inbound } = this.#options;
    if (envelope.from !== from) {
      throw new ProtocolError(`the stream of node ${from} says hello as node ${envelope.from}`);
    }
    inbound.admit(envelope);
    this.#greet();
  }

  /** An answer that finds no room is lost: a peer that reads nothing is not waited for. */
  #write(type: FrameType, body: readonly Uint8Array[], id: number = NO_REQUEST): void {
    this.#writer.write(frameBytes(body) > LARGE_ANSWER_BYTES ? 'large' : 'small', { type, id, body });
    this.#limitKept();
  }

  #limitKept(): void {
    if (this.#isOpen && this.keptBytes > LARGE_ANSWER_BYTES) {
      this.#options.streams.limitKept();
    }
  }

  #end(): void {
    this.#release();
    this.#options.socket.destroy();
  }

  #release(): void {
    if (!this.#isOpen) {
      return;
    }
    this.#isOpen = false;
    this.#intake.close();
    this.#writer.close();
    this.#requests.abortAll();
    this.#options.streams.delete(this);
  }
}
